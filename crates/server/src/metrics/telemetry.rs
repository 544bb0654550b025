//! Sets up logging and the metrics recorder, once at process start.

use std::io::IsTerminal as _;

use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::EnvFilter;

use super::Recorder;
use super::log_escape::{PrintableFields, PrintableJson};
use super::log_filter::LogFilter;
use super::log_writer::LogWriter;
use crate::config::LogFormat;
use crate::systemd;

/// Log directives that precede the user's filter. openraft logs every heartbeat at `info`, late messages at
/// `warn`, and every attempt to reach an unreachable member at `error`. Lockstep logs the relevant events
/// itself, once each.
const BASE_FILTER: &str = "openraft=error,openraft::replication=off";

/// Starts logging to stderr. The log ends when the result is dropped.
///
/// # Errors
/// Fails if a logger is already installed. A mistake in the filter gets only a warning.
pub fn start_log(format: LogFormat, filter: &str) -> anyhow::Result<WorkerGuard> {
    let given = LogFilter::parse(filter);
    // The warnings below must appear at every level.
    let own = concat!(module_path!(), "=warn");
    // The last directive for a target wins, so the user's filter takes precedence.
    let filter = EnvFilter::try_new(format!("{BASE_FILTER},{},{own}", given.to_env_filter()))?;
    let (writer, guard) = LogWriter::new(std::io::stderr(), systemd::logs_to_journal());
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(writer)
        // Otherwise a failed write to stderr would be reported on stderr, which panics.
        .log_internal_errors(false);
    let result = match format {
        LogFormat::Text => builder.fmt_fields(PrintableFields).try_init(),
        LogFormat::Json => builder.json().map_event_format(PrintableJson).try_init(),
    };
    result.map_err(|e| anyhow::anyhow!("cannot initialize logging: {e}"))?;
    for problem in given.warnings {
        tracing::warn!(%problem, "the log filter (--log) has a mistake");
    }
    Ok(guard)
}

/// Installs the process-wide metrics recorder.
///
/// # Errors
/// Fails if another recorder is already installed.
pub fn install_metrics() -> anyhow::Result<Recorder> {
    let recorder = Recorder::default();
    metrics::set_global_recorder(recorder.clone())
        .map_err(|e| anyhow::anyhow!("cannot record metrics: {e}"))?;
    Ok(recorder)
}
