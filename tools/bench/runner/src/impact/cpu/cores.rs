//! Pins processes and threads to CPU cores with `taskset` from util-linux.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::exec;

/// A JVM can start a thread while `taskset` moves the others, so pinning may need several attempts.
const ATTEMPTS_MAX: usize = 20;
const MISSING: &str = "start taskset; it comes with util-linux";

/// Pins all threads of a process to a core. Threads and processes that they start inherit the affinity.
pub fn pin(pid: u32, core: usize) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let mut taskset = Command::new("taskset");
        taskset.args(["-a", "-p", "-c", &core.to_string(), &pid.to_string()]);
        let (moved, text) = exec::capture(&mut taskset).context(MISSING)?;
        ensure!(moved, "process {pid} can't be moved to core {core}: {}", text.trim());
        if cores(pid)?.iter().all(|cores| *cores == core.to_string()) {
            return Ok(());
        }
    }
    anyhow::bail!("threads of process {pid} still run beside core {core} after {ATTEMPTS_MAX} moves")
}

/// Pins the process's threads whose names start with `named`. Threads that they start inherit the affinity.
pub fn pin_threads(pid: u32, named: &str, core: usize) -> Result<()> {
    let mut moved = 0;
    for (thread, name) in threads(pid, "comm")? {
        if name.starts_with(named) {
            pin_thread(&thread, core)?;
            moved += 1;
        }
    }
    ensure!(moved > 0, "process {pid} has no threads named {named}…");
    Ok(())
}

pub fn pin_current_thread(core: usize) -> Result<()> {
    let own = fs::read_link("/proc/thread-self").context("find this thread")?;
    pin_thread(&own.file_name().context("this thread has no id")?.to_string_lossy(), core)
}

fn pin_thread(thread: &str, core: usize) -> Result<()> {
    let mut taskset = Command::new("taskset");
    taskset.args(["-p", "-c", &core.to_string(), thread]);
    let (passed, text) = exec::capture(&mut taskset).context(MISSING)?;
    ensure!(passed, "thread {thread} can't be moved to core {core}: {}", text.trim());
    Ok(())
}

/// Returns a command that runs `program` pinned to `core`.
pub fn command(core: usize, program: &Path) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", &core.to_string()]).arg(program);
    command
}

/// Returns the allowed cores of each thread, such as `0` or `0-1`.
fn cores(pid: u32) -> Result<Vec<String>> {
    let cores = |(_, status): (String, String)| {
        let line = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        Ok(line.context("a thread's status has no cores")?.trim().to_owned())
    };
    threads(pid, "status")?.into_iter().map(cores).collect()
}

/// Returns each thread's id and the contents of its `file` in `/proc`.
fn threads(pid: u32, file: &str) -> Result<Vec<(String, String)>> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).context("list the threads")?;
    let mut found = Vec::new();
    for task in tasks {
        let task = task.context("list the threads")?;
        // A thread may have exited since it was listed.
        if let Ok(text) = fs::read_to_string(task.path().join(file)) {
            found.push((task.file_name().to_string_lossy().into_owned(), text));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinning_a_thread_does_not_affect_other_threads() {
        let own = || {
            let status = fs::read_to_string("/proc/thread-self/status").unwrap();
            status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned()
        };
        let before = own();
        let core = before.split([',', '-']).next().unwrap().parse().unwrap();
        let there =
            std::thread::spawn(move || pin_current_thread(core).map(|()| own())).join().unwrap().unwrap();
        assert_eq!((there, own()), (core.to_string(), before));
    }

    #[test]
    fn a_pinned_process_stays_on_its_core() {
        let mut sleeper = Command::new("sleep").arg("60").spawn().unwrap();
        pin(sleeper.id(), 0).unwrap();
        assert_eq!(cores(sleeper.id()).unwrap(), ["0"]);
        pin_threads(sleeper.id(), "slee", 1).unwrap();
        assert_eq!(cores(sleeper.id()).unwrap(), ["1"]);
        let no_thread = pin_threads(sleeper.id(), "leep", 1).unwrap_err().to_string();
        assert!(no_thread.contains("has no threads"), "{no_thread}");
        let no_core = pin(sleeper.id(), 100_000);
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
        assert!(no_core.unwrap_err().to_string().contains("can't be moved"));
    }
}
