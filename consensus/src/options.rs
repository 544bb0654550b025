//! The consensus options of a node: the data directory, timeouts and the dependencies that the simulation
//! injects.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use peers::Call;
use runtime::clock::WallClock;
use runtime::entropy::Entropy;

use crate::network::NoTransport;

/// The heartbeat interval. It is well above the time of a durable commit (under a millisecond when idle, tens
/// of milliseconds under load), so that a busy member is not considered lost.
const HEARTBEAT: Duration = Duration::from_millis(150);

/// How long one round of voting may take. A round trip between the most distant regions takes 300 ms.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// How long voters reject other candidates after a message from their leader: just over four heartbeats. It
/// keeps an election under 2 s, within the 5 s in which a lost node's partitions must run elsewhere.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(700);

/// The timeout of a submit or read. It is longer than an election and short enough for interactive use.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of entries between snapshots. At 4,000 durable commits per second, this gives at most one
/// snapshot per second. A start replays at most this many entries, which takes a few milliseconds.
const SNAPSHOT_AFTER_ENTRIES: u64 = 5_000;

/// The number of entries kept in the log after a snapshot includes them, so that a briefly absent member
/// receives entries instead of the whole catalog.
const LOG_KEPT_ENTRIES: u64 = 1_000;

/// The log is purged each time that it has grown by this much, and so holds at most about twice as much. That is
/// several times the size of a large snapshot.
const LOG_WINDOW_BYTES: u64 = 32 * 1024 * 1024;

/// The maximum number of entries in one call, far more than arrive within a round trip. `CALL_BYTES_MAX`
/// limits their size.
const ENTRIES_IN_CALL_MAX: u64 = 512;

/// The size of a snapshot chunk. Even at 1 Mbit/s, a chunk arrives before its connection is considered dead.
const SNAPSHOT_CHUNK_BYTES: u64 = 256 * 1024;

/// The timeout of a snapshot chunk. The receiver responds to the last chunk only when the whole snapshot is
/// on its disk.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(15);

/// A delay before each durable commit, with which the simulation models a slow disk. The default is no delay.
#[derive(Clone, Default)]
pub struct DiskDelay(Option<Arc<dyn Fn() -> DelayFuture + Send + Sync>>);

type DelayFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

impl DiskDelay {
    pub fn new<F>(wait: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self(Some(Arc::new(move || Box::pin(wait()))))
    }

    pub(crate) async fn wait(&self) {
        if let Some(wait) = &self.0 {
            wait().await;
        }
    }
}

impl fmt::Debug for DiskDelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DiskDelay")
    }
}

#[derive(Clone)]
pub struct Options {
    /// The directory that contains `raft.redb` and the lock file. Only one process can use it at a time.
    pub data_dir: PathBuf,
    /// A label for the node, which is identified by its id. An existing node takes this name only if
    /// [`renames`](Self::renames) is set.
    pub node_name: String,
    /// If true, `node_name` replaces the stored name of an existing node.
    pub renames: bool,
    pub heartbeat: Duration,
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    /// The timeout of [`Consensus::submit`](crate::Consensus::submit) and
    /// [`Consensus::read`](crate::Consensus::read).
    pub submit_timeout: Duration,
    pub snapshot_after_entries: u64,
    pub log_kept_entries: u64,
    pub log_window_bytes: u64,
    /// The clock that timestamps commands. It is never used for timeouts.
    pub clock: WallClock,
    /// The source of new node ids and election timeouts.
    pub entropy: Entropy,
    pub disk_delay: DiskDelay,
    /// The transport to the other members. The default reaches no other node.
    pub peers: Arc<dyn Call>,
}

impl Options {
    pub fn new(data_dir: impl Into<PathBuf>, node_name: impl Into<String>) -> Self {
        Self {
            data_dir: data_dir.into(),
            node_name: node_name.into(),
            renames: true,
            heartbeat: HEARTBEAT,
            election_timeout_min: ELECTION_TIMEOUT_MIN,
            election_timeout_max: ELECTION_TIMEOUT_MAX,
            submit_timeout: SUBMIT_TIMEOUT,
            snapshot_after_entries: SNAPSHOT_AFTER_ENTRIES,
            log_kept_entries: LOG_KEPT_ENTRIES,
            log_window_bytes: LOG_WINDOW_BYTES,
            clock: WallClock::system(),
            entropy: Entropy::system(),
            disk_delay: DiskDelay::default(),
            peers: Arc::new(NoTransport),
        }
    }

    /// Returns the timeout of an append request. openraft takes this timeout from its heartbeat interval
    /// setting. The election task sends the actual heartbeats, at a shorter interval.
    pub(crate) fn append_timeout(&self) -> Duration {
        (self.election_timeout_min * 4 / 5).max(self.heartbeat)
    }

    pub(crate) fn raft_config(&self) -> Result<openraft::Config, Box<openraft::ConfigError>> {
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: "lockstep".to_owned(),
            heartbeat_interval: ms(self.append_timeout()),
            election_timeout_min: ms(self.election_timeout_min),
            election_timeout_max: ms(self.election_timeout_max),
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_after_entries),
            max_in_snapshot_log_to_keep: self.log_kept_entries,
            max_payload_entries: ENTRIES_IN_CALL_MAX,
            snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
            install_snapshot_timeout: ms(SNAPSHOT_CHUNK_TIMEOUT),
            // The election task starts elections. It enables this setting only for a sole voter.
            enable_elect: false,
            // A member that lags by more than this receives a snapshot. With a threshold below the snapshot
            // interval, the snapshot could be too old to help.
            replication_lag_threshold: self.snapshot_after_entries.saturating_add(self.log_kept_entries),
            ..openraft::Config::default()
        }
        .validate()
        .map_err(Box::new)
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("data_dir", &self.data_dir)
            .field("node_name", &self.node_name)
            .finish_non_exhaustive()
    }
}
