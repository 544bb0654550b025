//! The handle through which the rest of the node creates, opens, uses and stops consensus.
//!
//! Every wait is bounded. [`Options::submit_timeout`] bounds submits and reads, and the constants below bound
//! opening and stopping.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use catalog::{Action, NodeId, Outcome};
use openraft::error::{InitializeError, RaftError};
use openraft::{BasicNode, RaftMetrics, ServerState};
use parking_lot::Mutex;
use redb::{Database, StorageBackend};
use runtime::batch::Batcher;
use runtime::clock::WallClock;
use runtime::critical::CriticalTasks;
use runtime::entropy::Entropy;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;

use crate::data_dir::DataDir;
use crate::election;
use crate::error::{OpenError, SubmitError};
use crate::network::{AppendAssembler, RaftClientFactory, Rpc};
use crate::options::Options;
use crate::raft::{Membership, Raft, RaftState};
use crate::restart;
use crate::runtime::with_entropy;
use crate::status::LeaderState;
use crate::store::{self, Applied, CatalogStateMachine, CreateMode, Store, StoreFailure, StoreIdentity};

/// How long opening a single-voter group waits for this node to become leader, which normally takes
/// milliseconds. After the timeout the node starts anyway, and commands wait for the leader.
const READY_WAIT: Duration = Duration::from_secs(5);

/// How long shutdown waits for the last write to finish and the database to close.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(10);

/// The maximum number of commands in flight. Further commands wait. openraft's own queue is unbounded.
const SUBMITS_IN_FLIGHT_MAX: usize = 1_024;

/// A handle to this node's member of the Raft group. It is cheap to clone.
///
/// Dropping the last handle stops the member without waiting. [`Consensus::shutdown`] also waits until the
/// data directory is unlocked.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) raft: Raft,
    pub(crate) identity: StoreIdentity,
    pub(crate) applied: watch::Receiver<Arc<Applied>>,
    /// The last committed membership that this node knows.
    pub(crate) membership: watch::Receiver<Membership>,
    /// This channel closes when the store is closed.
    closed: watch::Receiver<()>,
    /// The path of the store, for error messages.
    pub(crate) path: PathBuf,
    pub(crate) failure: StoreFailure,
    /// Consensus counts as stopped when one of these tasks has panicked.
    pub(crate) critical: CriticalTasks,
    pub(crate) clock: WallClock,
    pub(crate) entropy: Entropy,
    pub(crate) submit_timeout: Duration,
    pub(crate) append_timeout: Duration,
    pub(crate) heartbeat: Duration,
    /// How long voters reject other candidates after a message from their leader.
    pub(crate) lease: Duration,
    /// How long a candidate has to collect its votes.
    pub(crate) vote_timeout: Duration,
    pub(crate) submits: Semaphore,
    pub(crate) batcher: Batcher,
    /// Allows one membership change at a time.
    pub(crate) membership_changes: Semaphore,
    pub(crate) rpc: Rpc,
    pub(crate) append_assembler: Mutex<AppendAssembler>,
    /// Ensures that a snapshot from a newer build is logged only once.
    pub(crate) newer_snapshot_logged: Once,
    pub(crate) leader_state: Mutex<LeaderState>,
    /// Becomes true when shutdown is requested.
    pub(crate) closing: watch::Sender<bool>,
}

/// Determines how a start treats a store that contains no Raft group.
#[derive(Clone, Copy)]
enum StartMode {
    Bootstrap,
    Open,
    Join,
}

impl Consensus {
    /// Creates a single-node fleet in an empty data directory, or opens the existing node.
    pub async fn bootstrap(options: Options) -> Result<Self, OpenError> {
        let dir =
            DataDir::open_or_create(&options.data_dir, CreateMode::NewGroup, || fresh_identity(&options))?;
        Self::start_in(dir, options, StartMode::Bootstrap).await
    }

    /// Creates a node without a Raft group in an empty data directory, or opens the existing node.
    ///
    /// The node serves its peers and waits until a Raft leader adds it ([`Consensus::add_learner`]). It keeps
    /// its identity if it is restarted in the meantime.
    pub async fn join(options: Options) -> Result<Self, OpenError> {
        let dir =
            DataDir::open_or_create(&options.data_dir, CreateMode::JoinGroup, || fresh_identity(&options))?;
        Self::start_in(dir, options, StartMode::Join).await
    }

    /// Works like [`Consensus::join`] for a node that may instead call [`Consensus::create_group`]. Its store is
    /// that of an interrupted bootstrap, so a later start may use either mode.
    pub async fn undecided(options: Options) -> Result<Self, OpenError> {
        let dir =
            DataDir::open_or_create(&options.data_dir, CreateMode::NewGroup, || fresh_identity(&options))?;
        Self::start_in(dir, options, StartMode::Join).await
    }

    /// Returns true if this node has a vote or a log entry of any Raft group.
    pub async fn has_group(&self) -> Result<bool, OpenError> {
        self.inner.raft.is_initialized().await.map_err(|e| start_failed(&self.inner.path, e))
    }

    /// Creates a Raft group with this node as its only voter, unless the node has a group.
    pub async fn create_group(&self) -> Result<(), OpenError> {
        let path = &self.inner.path;
        self.initialize_group(StartMode::Bootstrap, false, path, path).await
    }

    /// Opens the existing node in the data directory.
    pub async fn open(options: Options) -> Result<Self, OpenError> {
        let dir = DataDir::open(&options.data_dir)?;
        Self::start_in(dir, options, StartMode::Open).await
    }

    /// Works like [`Consensus::bootstrap`] on a storage backend that the simulation supplies.
    ///
    /// The data directory is not accessed, and its path only names the storage in errors. A power failure
    /// while the first call creates the database leaves storage that is rejected as damaged, so the caller
    /// must start again with empty storage. In a real directory, an atomic rename prevents this.
    pub async fn bootstrap_on(backend: impl StorageBackend, options: Options) -> Result<Self, OpenError> {
        Self::start_on(backend, options, StartMode::Bootstrap).await
    }

    /// Creates a Raft group of one node that stores nothing on disk.
    pub async fn in_memory(node_name: &str) -> Result<Self, OpenError> {
        Self::bootstrap_on(redb::backends::InMemoryBackend::new(), Options::new("memory", node_name)).await
    }

    /// Works like [`Consensus::join`] on a storage backend that the simulation supplies.
    pub async fn join_on(backend: impl StorageBackend, options: Options) -> Result<Self, OpenError> {
        Self::start_on(backend, options, StartMode::Join).await
    }

    /// Works like [`Consensus::open`] on a storage backend that the simulation supplies.
    pub async fn open_on(backend: impl StorageBackend, options: Options) -> Result<Self, OpenError> {
        Self::start_on(backend, options, StartMode::Open).await
    }

    async fn start_on(
        backend: impl StorageBackend,
        options: Options,
        start: StartMode,
    ) -> Result<Self, OpenError> {
        let path = options.data_dir.clone();
        let failed = |e| OpenError::store(&path, e);
        let db = store::database(backend).map_err(failed)?;
        if store::identity(&db).map_err(failed)?.is_none() {
            let mode = match start {
                StartMode::Bootstrap => CreateMode::NewGroup,
                StartMode::Join => CreateMode::JoinGroup,
                StartMode::Open => return Err(OpenError::NotBootstrapped { data_dir: path }),
            };
            store::initialize(&db, &fresh_identity(&options), mode).map_err(failed)?;
        }
        Self::start(db, None, path, options, start).await
    }

    async fn start_in(dir: DataDir, options: Options, start: StartMode) -> Result<Self, OpenError> {
        let db = dir.database()?;
        let path = dir.store_path();
        Self::start(db, Some(dir), path, options, start).await
    }

    async fn start(
        db: Database,
        dir: Option<DataDir>,
        path: PathBuf,
        options: Options,
        start: StartMode,
    ) -> Result<Self, OpenError> {
        let config = options.raft_config().map_err(|e| OpenError::Options { source: e })?;
        let store_failed = |e| OpenError::store(&path, e);
        let identity = current_identity(&db, &options, &path)?;
        let waiting = store::was_created_to_join(&db).map_err(store_failed)?;
        // A store also has no members after an interrupted bootstrap, so an empty membership alone does not
        // mean that the node is joining.
        let is_joining = waiting || matches!(start, StartMode::Join);
        let (mut store, closed) =
            Store::new(db, dir, &path, options.disk_delay.clone()).map_err(store_failed)?;
        let failure = store.failure();
        let snapshot = store.load().map_err(store_failed)?;
        let purges = store.watch_size(options.log_window_bytes).map_err(store_failed)?;
        let mut machine = CatalogStateMachine::new(store.clone(), snapshot);
        restart::give_up_leadership(identity.node_id, &mut store, &mut machine)
            .await
            .map_err(|e| start_failed(&path, e))?;
        let (applied, membership) = (machine.watch(), machine.membership());
        let calls = Rpc::new(options.peers.clone());
        let raft =
            Raft::new(identity.node_id, Arc::new(config), RaftClientFactory(calls.clone()), store, machine);
        let critical = CriticalTasks::default();
        let raft = with_entropy(options.entropy.clone(), critical.clone(), raft)
            .await
            .map_err(|e| start_failed(&path, e))?;
        let consensus = Self {
            inner: Arc::new(Inner {
                raft,
                identity,
                applied,
                membership,
                closed,
                path: path.clone(),
                failure,
                critical,
                append_timeout: options.append_timeout(),
                heartbeat: options.heartbeat,
                lease: options.election_timeout_max,
                vote_timeout: options.election_timeout_min,
                clock: options.clock,
                entropy: options.entropy,
                submit_timeout: options.submit_timeout,
                submits: Semaphore::new(SUBMITS_IN_FLIGHT_MAX),
                batcher: Batcher::default(),
                membership_changes: Semaphore::new(1),
                rpc: calls,
                append_assembler: Mutex::default(),
                newer_snapshot_logged: Once::new(),
                leader_state: Mutex::default(),
                closing: watch::Sender::default(),
            }),
        };
        if let Err(e) = consensus.initialize_group(start, is_joining, &options.data_dir, &path).await {
            // Unlock the directory for the next attempt.
            consensus.shutdown().await;
            return Err(e);
        }
        consensus.inner.critical.spawn("RaftElections", election::run(Arc::downgrade(&consensus.inner)));
        consensus
            .inner
            .critical
            .spawn("RaftLogSize", crate::log_size::run(Arc::downgrade(&consensus.inner), purges));
        Ok(consensus)
    }

    /// Initializes the Raft group if necessary. A sole voter then elects itself immediately.
    async fn initialize_group(
        &self,
        start: StartMode,
        is_joining: bool,
        data_dir: &Path,
        path: &Path,
    ) -> Result<(), OpenError> {
        let raft = &self.inner.raft;
        let me = self.inner.identity.node_id;
        if !raft.is_initialized().await.map_err(|e| start_failed(path, e))? {
            if is_joining && matches!(start, StartMode::Bootstrap) {
                return Err(OpenError::Waiting { data_dir: data_dir.to_owned() });
            }
            if is_joining {
                return Ok(());
            }
            if !matches!(start, StartMode::Bootstrap) {
                // The store exists but the group does not, so bootstrap was interrupted.
                return Err(OpenError::NotBootstrapped { data_dir: data_dir.to_owned() });
            }
            match raft.initialize(BTreeMap::from([(me, BasicNode::default())])).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(e) => return Err(start_failed(path, e)),
            }
        }
        // Query the Raft core directly, because the metrics may lag behind it.
        let (is_sole_voter, is_leader) = raft
            .with_raft_state(move |state| {
                let members = state.membership_state.effective().membership();
                (members.voter_ids().eq([me]), state.server_state == ServerState::Leader)
            })
            .await
            .map_err(|e| start_failed(path, e))?;
        if !is_sole_voter {
            return Ok(());
        }
        if !is_leader {
            raft.trigger().elect().await.map_err(|e| start_failed(path, e))?;
        }
        let ready = |m: &RaftMetrics<u64, BasicNode>| {
            let applied = m.last_applied.map(|id| id.index);
            m.state == ServerState::Leader && applied >= m.last_log_index
        };
        if let Err(e) = raft.wait(Some(READY_WAIT)).metrics(ready, "leader of a single-voter group").await {
            tracing::warn!(error = %e, "consensus: this node is the only voter but is not the leader yet");
        }
        Ok(())
    }

    pub fn node_id(&self) -> NodeId {
        NodeId(self.inner.identity.node_id)
    }

    /// Proposes a change through the Raft leader, and waits until this node has applied it.
    ///
    /// The change may be applied even if the future is dropped.
    pub async fn submit(&self, action: Action) -> Result<Outcome, SubmitError> {
        self.submit_together(vec![action]).await.pop().expect("each action has a result")
    }

    /// Works like [`Consensus::submit`] for each action, but packs them into few Raft entries. The results have the
    /// order of the actions, although the catalog may apply them in another order.
    pub async fn submit_together(&self, actions: Vec<Action>) -> Vec<Result<Outcome, SubmitError>> {
        self.inner.submit_together(actions).await
    }

    /// Returns a receiver of the applied catalog, which is updated after each applied batch.
    ///
    /// Clone the `Arc` out of `borrow()` immediately, because the borrow keeps the next catalog from being published.
    pub fn watch(&self) -> watch::Receiver<Arc<Applied>> {
        self.inner.applied.clone()
    }

    /// Returns a catalog that includes every command acknowledged on any node before this call.
    pub async fn read(&self) -> Result<Arc<Applied>, SubmitError> {
        self.inner.read().await
    }

    /// Serves a call from another member to [`peers::Service::Raft`].
    pub async fn serve(&self, from: NodeId, request: Bytes) -> Bytes {
        self.inner.clone().serve(from, request).await
    }

    /// Stops consensus on this node and waits until the data directory is unlocked. Commands in flight fail
    /// with `Stopped`. This method is idempotent.
    pub async fn shutdown(&self) {
        self.inner.closing.send_replace(true);
        let mut closed = self.inner.closed.clone();
        let stop = async {
            if let Err(e) = self.inner.raft.shutdown().await {
                tracing::warn!(error = %e, "consensus: did not stop cleanly");
            }
            while closed.changed().await.is_ok() {}
        };
        if timeout(SHUTDOWN_WAIT, stop).await.is_err() {
            tracing::warn!(
                "consensus: the store is still open {SHUTDOWN_WAIT:?} after shutdown was requested"
            );
        }
    }
}

impl Inner {
    /// Reads the state of the Raft core, and fails if the core has stopped. Unlike openraft's `with_raft_state`, this
    /// logs no error when the caller stops waiting, as it does in a shutdown.
    pub(crate) async fn read_raft_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState) -> T + Send + 'static,
    ) -> Result<T, oneshot::error::RecvError> {
        let (sender, receiver) = oneshot::channel();
        self.raft.external_request(move |state| drop(sender.send(read(state))));
        receiver.await
    }

    /// Awaits a call to openraft, or returns `None` once shutdown is requested. The call is then not started
    /// or is abandoned, because openraft logs an error for each call that it cannot complete.
    pub(crate) async fn unless_closing<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut closing = self.closing.subscribe();
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => None,
            output = call => Some(output),
        }
    }
}

fn fresh_identity(options: &Options) -> StoreIdentity {
    // The id 0 is reserved to mean "unset".
    let node_id = options.entropy.number().max(1);
    StoreIdentity { node_id, node_name: options.node_name.clone() }
}

/// Returns the stored identity, after updating its name if the options request that.
fn current_identity(db: &Database, options: &Options, path: &Path) -> Result<StoreIdentity, OpenError> {
    let name = &options.node_name;
    let store_failed = |e| OpenError::store(path, e);
    let mut identity = store::identity(db)
        .map_err(store_failed)?
        .ok_or_else(|| OpenError::corrupt(path, "the store contains no node identity"))?;
    if options.renames && identity.node_name != *name {
        name.clone_into(&mut identity.node_name);
        store::rename(db, &identity).map_err(store_failed)?;
    }
    Ok(identity)
}

fn start_failed(path: &Path, error: impl std::error::Error + Send + Sync + 'static) -> OpenError {
    OpenError::Start { path: path.to_owned(), source: Box::new(error) }
}
