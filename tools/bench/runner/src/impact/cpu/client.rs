//! Runs the client whose latency is measured, `raw-path pace`, and reads its output second by second.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

/// The way the client sends its records to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ProducerKind {
    /// Send one request per 16 KiB immediately, so that no batching hides the broker's latency
    Bare,
    /// Send through librdkafka with default settings, as an application does
    Librdkafka,
}

impl ProducerKind {
    pub fn label(self) -> &'static str {
        match self {
            ProducerKind::Bare => "a request for each batch, at once",
            ProducerKind::Librdkafka => "librdkafka at its default settings, which gathers records for 5 ms",
        }
    }
}

/// The client's summary of one second. Seconds of the warm-up have negative numbers.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub struct SecondSummary {
    pub second: i64,
    pub p99_ms: f64,
}

/// The client's summary of all seconds after the warm-up.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub struct TotalSummary {
    pub bytes: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(untagged)]
enum OutputLine {
    Second(SecondSummary),
    Whole(TotalSummary),
}

/// Runs the client to its end. Calls `on_second` after each second, including those of the warm-up.
pub fn run(
    command: &mut Command,
    on_second: &mut impl FnMut(SecondSummary) -> Result<()>,
) -> Result<TotalSummary> {
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("start the client")?;
    let result = follow(&mut child, on_second);
    if result.is_err() {
        child.kill().context("end the client")?;
    }
    let status = child.wait().context("wait for the client")?;
    ensure!(result.is_err() || status.success(), "the client ended with {status}");
    result?.context("the client ended without a word on all seconds")
}

fn follow(
    child: &mut Child,
    on_second: &mut impl FnMut(SecondSummary) -> Result<()>,
) -> Result<Option<TotalSummary>> {
    let output = child.stdout.take().context("the client has no output")?;
    let mut total = None;
    for line in BufReader::new(output).lines() {
        match parse(&line.context("read what the client says")?)? {
            OutputLine::Second(second) => on_second(second)?,
            OutputLine::Whole(found) => total = Some(found),
        }
    }
    Ok(total)
}

fn parse(line: &str) -> Result<OutputLine> {
    serde_json::from_str(line).with_context(|| format!("the client says {line:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_with_output(lines: &str) -> (Vec<i64>, Result<TotalSummary>) {
        let mut seconds = Vec::new();
        let total = run(Command::new("printf").arg(lines), &mut |second| {
            seconds.push(second.second);
            Ok(())
        });
        (seconds, total)
    }

    #[test]
    fn client_output_is_read_to_the_end() {
        let second =
            |number| format!(r#"{{"second":{number},"batches":9,"p50_ms":1,"p99_ms":2,"max_ms":3}}\n"#);
        let total = r#"{"batches":18,"bytes":900,"p50_ms":1,"p99_ms":2,"p999_ms":3,"max_ms":4}\n"#;
        let (seconds, result) = run_with_output(&format!("{}{}{total}", second(-1), second(0)));
        assert_eq!(seconds, [-1, 0]);
        assert_eq!(
            result.unwrap(),
            TotalSummary { bytes: 900.0, p50_ms: 1.0, p99_ms: 2.0, p999_ms: 3.0, max_ms: 4.0 }
        );
        assert!(run_with_output(&second(0)).1.is_err(), "without the whole");
        assert!(run_with_output("nonsense").1.is_err());
    }
}
