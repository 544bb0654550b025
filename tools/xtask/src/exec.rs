//! Runs other programs. Each command is printed before it starts, and a failure names the command.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use harness::workspace_root;

/// A process with this niceness gets a tenth of a contended core. See sched(7).
const NICE: i32 = 10;
/// The standard library cannot wait for a process with a time limit.
const EXIT_POLL: Duration = Duration::from_millis(20);

/// Returns a command for the cargo that started xtask, in the workspace's root.
pub fn cargo(arguments: &[&str]) -> Command {
    let mut command = in_workspace(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments);
    command
}

/// Returns a command for cargo or one of its plug-ins, in the workspace's root.
pub fn in_workspace(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(workspace_root());
    // `cargo run` sets these variables for xtask. Some build scripts (ring's) watch them, so passing them on
    // would rebuild half of the workspace.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command to its end. A failure of the command is an error.
pub fn run(command: &mut Command) -> Result<()> {
    run_within(command, Duration::MAX)
}

/// Works like [`run`], and kills a command that exceeds `limit`.
pub fn run_within(command: &mut Command, limit: Duration) -> Result<()> {
    let shown = show(command);
    eprintln!("\n> {shown}");
    let started = Instant::now();
    let mut child = command.spawn().with_context(|| format!("start `{shown}`"))?;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if started.elapsed() > limit {
            child.kill().and_then(|()| child.wait()).with_context(|| format!("kill `{shown}`"))?;
            bail!("`{shown}` exceeded its time limit of {limit:?}");
        }
        thread::sleep(EXIT_POLL);
    };
    if !status.success() {
        bail!("`{shown}` failed ({status})");
    }
    eprintln!("> {:.0} s", started.elapsed().as_secs_f32());
    Ok(())
}

/// Runs `work`, and the processes that it starts, at a low CPU priority.
pub fn at_low_priority<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let worker = scope.spawn(|| {
            // On Linux each thread has its own niceness, which its child processes inherit. See setpriority(2).
            rustix::process::nice(NICE).context("lower the CPU priority")?;
            work()
        });
        worker.join().expect("the worker does not panic")
    })
}

/// Runs a command and returns its stdout. A failure of the command is an error.
pub fn output(command: &mut Command) -> Result<String> {
    let shown = show(command);
    eprintln!("\n> {shown}");
    let output = command.output().with_context(|| format!("start `{shown}`"))?;
    if !output.status.success() {
        bail!("`{shown}` failed ({}) {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command and returns whether it succeeded, and its stdout followed by its stderr.
pub fn capture(command: &mut Command) -> Result<(bool, String)> {
    let output = command.output().with_context(|| format!("start `{}`", show(command)))?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    Ok((output.status.success(), text))
}

/// Runs a command and returns whether it succeeded. Each line of its stderr is printed and passed to `on_line`.
pub fn follow(command: &mut Command, mut on_line: impl FnMut(&str) -> Result<()>) -> Result<bool> {
    let mut child =
        command.stderr(Stdio::piped()).spawn().with_context(|| format!("start `{}`", show(command)))?;
    let mut handled = Ok(());
    // A read error ends the output. The exit status still decides the result.
    for line in BufReader::new(child.stderr.take().context("stderr")?).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        eprintln!("{line}");
        handled = handled.and_then(|()| on_line(&line));
    }
    let status = child.wait().with_context(|| format!("wait for `{}`", show(command)))?;
    handled.map(|()| status.success())
}

/// Formats a command as a user would type it.
fn show(command: &Command) -> String {
    let program = PathBuf::from(command.get_program());
    let program = program.file_name().unwrap_or_default().to_string_lossy();
    let arguments = command.get_args().map(|argument| argument.to_string_lossy());
    std::iter::once(program).chain(arguments).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_exceeds_its_limit_fails() {
        let error = run_within(Command::new("sleep").arg("60"), Duration::from_millis(50)).unwrap_err();
        assert!(error.to_string().contains("exceeded its time limit"), "{error}");
    }
}
