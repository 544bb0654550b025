//! Reads the destination JVM's pauses, mostly for garbage collection, from its safepoint log. The broker
//! serves no client during a pause, however much the mirror throttles itself.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

/// Returns the option that makes each JVM log its pauses to its own file.
pub fn jvm_option(directory: &Path) -> String {
    format!("-Xlog:safepoint:file={}:tm:filecount=0", file(directory, "%p").display())
}

fn file(directory: &Path, pid: impl Display) -> PathBuf {
    directory.join(format!("pauses-{pid}.log"))
}

/// Returns the durations in milliseconds of the process's pauses that ended between `from` and `to`.
pub fn between(directory: &Path, pid: u32, from: Instant, to: Instant) -> Result<Vec<f64>> {
    let file = file(directory, pid);
    let log = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("a clock before 1970")?;
    let ms = |at: Instant| now.saturating_sub(at.elapsed()).as_millis();
    let within = ms(from)..=ms(to);
    Ok(log.lines().filter_map(pause).filter(|(at_ms, _)| within.contains(at_ms)).map(|(_, ms)| ms).collect())
}

/// Parses a pause's end time since the Unix epoch and its duration, both in milliseconds.
fn pause(line: &str) -> Option<(u128, f64)> {
    let (at_ms, message) = line.strip_prefix('[')?.split_once("ms]")?;
    let (_, total) = message.split_once("Total: ")?;
    let ns: f64 = total.split(' ').next()?.parse().ok()?;
    Some((at_ms.parse().ok()?, ns / 1e6))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_read_from_javas_log() {
        let line = "[1798076059687ms] Safepoint \"G1CollectForAllocation\", Time since last: 879969882 ns, Reaching safepoint: \
                    81422 ns, Cleanup: 100829 ns, At safepoint: 15821492 ns, Total: 16003743 ns";
        assert_eq!(pause(line), Some((1_798_076_059_687, 16.003743)));
        assert_eq!(pause("[1798076059687ms] something else"), None);
    }
}
