//! Keeps SIGHUP from ending a node or a relay.
//!
//! Operators and log rotation send it to make a service reload. systemd counts it as a clean exit, and restarts nothing.

use tokio::signal::unix::{SignalKind, signal};

/// Logs each SIGHUP for as long as the current runtime runs.
///
/// # Errors
/// Fails if the signal handler cannot be installed.
pub fn ignore() -> std::io::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP is ignored; restart the process to change its settings");
        }
    });
    Ok(())
}
