//! Runs Kafka's command-line tools, which use the Java clients.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::{Artifacts, KAFKA_DEFAULT};

/// Runs a tool and returns its output. `class` is relative to `org.apache.kafka.tools`.
pub fn run(class: &str, arguments: &[&str], input: &str) -> Result<String> {
    let jars = Artifacts::ensure_tools(KAFKA_DEFAULT)?;
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-cp", &jars.class_path(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
    command.arg(format!("org.apache.kafka.tools.{class}")).args(arguments);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("start java")?;
    // The pipe is closed immediately, because the tool reads until the end of its input.
    child.stdin.take().context("a pipe")?.write_all(input.as_bytes()).context("write its input")?;
    let output = child.wait_with_output().context("read its output")?;
    let text = String::from_utf8(output.stdout).context("its output is text")?;
    ensure!(output.status.success(), "{class}: {}: {text}", output.status);
    Ok(text)
}
