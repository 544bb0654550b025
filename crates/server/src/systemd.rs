//! Reports the end of the startup to systemd, and recognises its journal.
//!
//! The manual pages `sd_notify(3)` and `systemd.exec(5)` describe both protocols. Without systemd, nothing changes.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::pin::pin;
use std::time::Duration;

use sd_notify::NotifyState;

/// The time after which a node that waits for its peers counts as started. An operator may start them only when
/// `systemctl start` has returned. A join is normally rejected much sooner.
const STARTUP_WAIT: Duration = Duration::from_secs(5);

/// Awaits the last part of a node's startup. Unless that fails early, `systemctl start` succeeds.
pub async fn report_startup<T>(startup: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut startup = pin!(startup);
    let started = match tokio::time::timeout(STARTUP_WAIT, &mut startup).await {
        Ok(started) => started?,
        Err(_) => {
            notify_ready("Waiting for other nodes. The log gives the reason.");
            startup.await?
        }
    };
    notify_ready("Started as a member of its fleet.");
    Ok(started)
}

fn notify_ready(status: &str) {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(status)]) {
        tracing::warn!(%error, "cannot report the start to systemd (NOTIFY_SOCKET)");
    }
}

/// Returns true if stderr is the journal. A process inherits the variable even if its stderr was redirected.
pub fn logs_to_journal() -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|journal| stderr_id().is_ok_and(|id| id == journal))
}

fn stderr_id() -> io::Result<String> {
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()?;
    Ok(format!("{}:{}", stderr.dev(), stderr.ino()))
}
