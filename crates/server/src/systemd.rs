//! Reports the end of the startup to systemd, and gives log lines their priority in the journal.
//!
//! The manual pages `sd_notify(3)` and `systemd.exec(5)` describe both protocols. Without systemd, nothing changes.

use std::fs::File;
use std::io::{self, StderrLock, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::pin::pin;
use std::time::Duration;

use sd_notify::NotifyState;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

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

/// Writes the log to stderr. If that is the journal, each line begins with its priority, which the journal removes.
pub struct LogWriter {
    is_journal: bool,
}

impl LogWriter {
    pub fn detect() -> Self {
        // A process inherits the variable even if its stderr was redirected.
        let is_journal =
            std::env::var("JOURNAL_STREAM").is_ok_and(|journal| stderr_id().is_ok_and(|id| id == journal));
        Self { is_journal }
    }
}

fn stderr_id() -> io::Result<String> {
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()?;
    Ok(format!("{}:{}", stderr.dev(), stderr.ino()))
}

impl MakeWriter<'_> for LogWriter {
    type Writer = StderrLock<'static>;

    fn make_writer(&self) -> Self::Writer {
        io::stderr().lock()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        let mut stderr = self.make_writer();
        if self.is_journal {
            let priority = match *event.level() {
                Level::ERROR => b"<3>",
                Level::WARN => b"<4>",
                Level::INFO => b"<6>",
                _ => b"<7>",
            };
            // A failure of the log cannot be reported anywhere.
            let _ = stderr.write_all(priority);
        }
        stderr
    }
}
