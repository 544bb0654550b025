//! Runs other programs. Each command is printed before it starts, and a failure names the command.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use harness::workspace_root;

/// A process with this niceness gets a tenth of a contended core. See sched(7).
const NICE: i32 = 10;

/// Returns a command for the cargo that started xtask, in the workspace's root.
pub fn cargo(arguments: &[&str]) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(arguments).current_dir(workspace_root());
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
    let shown = show(command);
    eprintln!("\n> {shown}");
    let started = Instant::now();
    let status = command.status().with_context(|| format!("start `{shown}`"))?;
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

/// Works like [`capture`], and also prints each line as it arrives.
pub fn follow(command: &mut Command) -> Result<(bool, String)> {
    let shown = show(command);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("start `{shown}`"))?;
    let text = Mutex::new(String::new());
    let pass_on = |from: &mut dyn Read| {
        // A read error ends the output. The exit status still decides the result.
        for line in BufReader::new(from).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            eprintln!("{line}");
            let mut text = text.lock().unwrap_or_else(PoisonError::into_inner);
            text.push_str(&line);
            text.push('\n');
        }
    };
    let (mut out, mut err) = (child.stdout.take().context("stdout")?, child.stderr.take().context("stderr")?);
    thread::scope(|scope| {
        scope.spawn(|| pass_on(&mut err));
        pass_on(&mut out);
    });
    let passed = child.wait().context("wait for it")?.success();
    Ok((passed, text.into_inner().unwrap_or_else(PoisonError::into_inner)))
}

/// Formats a command as a user would type it.
fn show(command: &Command) -> String {
    let program = PathBuf::from(command.get_program());
    let program = program.file_name().unwrap_or_default().to_string_lossy();
    let arguments = command.get_args().map(|argument| argument.to_string_lossy());
    std::iter::once(program).chain(arguments).collect::<Vec<_>>().join(" ")
}
