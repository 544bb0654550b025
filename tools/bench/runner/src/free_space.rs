//! Checks that a benchmark's logs will fit.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::exec;

/// Fails unless `directory` has `needed_gb` free. On tmpfs, the available memory also limits the free space.
pub fn ensure_free_space(directory: &Path, needed_gb: f64) -> Result<()> {
    let query = |command: &mut Command| -> Result<String> {
        let (passed, text) = exec::capture(command.arg(directory))?;
        ensure!(passed, "{}: {}", directory.display(), text.trim());
        Ok(text.split_whitespace().last().unwrap_or_default().to_owned())
    };
    let free = query(Command::new("df").args(["--output=avail", "-B1"]))?;
    let mut free: f64 = free.parse().with_context(|| format!("df says {free:?}"))?;
    if query(Command::new("stat").args(["-f", "-c", "%T"]))? == "tmpfs" {
        let memory = fs::read_to_string("/proc/meminfo").context("read /proc/meminfo")?;
        free = free.min(available_bytes(&memory).context("/proc/meminfo tells no available memory")?);
    }
    ensure!(
        free / 1e9 >= needed_gb,
        "{} has {:.1} GB free, {needed_gb:.1} are needed: give --megabytes less, or --logs another place",
        directory.display(),
        free / 1e9
    );
    Ok(())
}

fn available_bytes(meminfo: &str) -> Option<f64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<f64>().ok()? * 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_that_does_not_fit_is_refused() {
        let refused = ensure_free_space(Path::new("/dev/shm"), 1e9).unwrap_err().to_string();
        assert!(refused.contains("give --megabytes less"), "{refused}");
        let nowhere = ensure_free_space(Path::new("/nowhere"), 1.0).unwrap_err().to_string();
        assert!(nowhere.contains("/nowhere"), "{nowhere}");
        assert_eq!(available_bytes("MemFree: 1 kB\nMemAvailable:    2048 kB\n"), Some(2_097_152.0));
    }
}
