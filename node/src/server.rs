//! A node's life: open consensus, record the start, run the data plane, serve the API, and stop
//! all of it in order.
//!
//! Consensus and API have a runtime of their own, so that a saturated data plane never costs an
//! election. Nothing here decides what runs; that is the catalog's.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actors::clock::{Clocks, WallClock};
use actors::credit::CreditLimits;
use actors::engine::Engine;
use anyhow::Context as _;
use catalog::command::NodeDescription;
use consensus::{Consensus, Options};
use kafka::client::TcpDial;
use metrics_exporter_prometheus::PrometheusHandle;
use peers::{Call, Security, Tls, Transport};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::api::entropy::Entropy;
use crate::api::preflight::LivePreflight;
use crate::api::{self, Api};
use crate::config::{Settings, host_name};
use crate::peering::door::Door;
use crate::peering::membership::Membership;
use crate::peering::{Setup, trust};
use crate::status::Fleet;
use crate::telemetry;
use crate::wiring::Wiring;
use peers::LatePeers;

/// Consensus waits for the disk, the API for consensus: neither needs more.
const CONTROL_THREADS: usize = 2;

/// After all that stops in order.
const RUNTIME_STOP_MAX: Duration = Duration::from_millis(200);

/// Histograms are folded at this pace; they hold every sample until then.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// Runs a node until it is told to stop.
///
/// # Errors
/// When it can't start.
pub fn run(settings: &Settings) -> anyhow::Result<()> {
    telemetry::start_log(settings.log_format, &settings.log)?;
    let metrics = telemetry::install_metrics()?;
    actors::supervision::report_panics();
    let runtime = |name: &str| Builder::new_multi_thread().enable_all().thread_name(name).build();
    let control = Builder::new_multi_thread()
        .enable_all()
        .worker_threads(CONTROL_THREADS)
        .thread_name("control")
        .build()
        .context("start the control runtime")?;
    let data: Runtime = runtime("data").context("start the data plane's runtime")?;
    let result = control.block_on(node(settings, metrics, data.handle().clone(), Clocks::system()));
    data.shutdown_timeout(RUNTIME_STOP_MAX);
    control.shutdown_timeout(RUNTIME_STOP_MAX);
    result
}

async fn node(
    settings: &Settings,
    metrics: PrometheusHandle,
    data: Handle,
    clocks: Clocks,
) -> anyhow::Result<()> {
    // Before anything is written: a taken port or a signal must not leave half a start behind.
    let listener = bind("--listen", settings.listen).await?;
    let peer_listener = bind("--peer-listen", settings.peer_listen).await?;
    let probes = match settings.metrics_listen {
        Some(address) => Some(bind("--metrics-listen", address).await?),
        None => None,
    };
    let mut signals = Signals::listen(settings.until_stdin_ends).context("listen for signals")?;
    let setup = settings.peering(peer_listener.local_addr()?)?;

    let name = settings.node_name.clone().unwrap_or_else(host_name);
    let peers = LatePeers::default();
    let consensus = open(settings, name, &peers).await?;
    let node_id = consensus.node_id();
    let name = consensus.status().node_name;
    tracing::info!(%node_id, name, data_dir = %settings.data_dir.display(), "node is open");

    let (stop, stopping) = watch::channel(false);
    let fleet = Fleet {
        me: node_id,
        peers: Arc::new(peers.clone()),
        observatory: Arc::default(),
        tls: Arc::default(),
    };
    let api = Api {
        consensus: consensus.clone(),
        preflight: Arc::new(LivePreflight(Arc::new(TcpDial))),
        metrics: metrics.clone(),
        fleet: fleet.clone(),
        clock: WallClock::system(),
        entropy: Entropy::system(),
    };
    let wiring = Wiring::new(consensus, peers, fleet);
    let serve =
        |task, listener, router| wiring.critical.spawn(task, api::serve(listener, router, stopping.clone()));
    let mut servers = vec![serve("ApiListener", listener, api::router(api.clone()))];
    servers.extend(probes.map(|listener| serve("MetricsListener", listener, api::probes(api))));
    tracing::info!(address = %settings.listen, "API listens");
    if settings.insecure {
        tracing::warn!("insecure: whoever reaches this address can change everything");
    }

    let upkeep = wiring.critical.spawn("MetricsUpkeep", upkeep(metrics));
    let start = Start { setup, wiring: wiring.clone(), data, clocks };
    let running = tokio::select! {
        started = tokio::spawn(start.run(peer_listener)) => started.context("start the data plane")?,
        why = wiring.task_failed() => {
            tracing::error!("{why}");
            Err(anyhow::anyhow!(why))
        }
        () = signals.next() => {
            tracing::info!("told to stop before the data plane started");
            wiring.finish(&stop, servers).await;
            return Ok(());
        }
    };
    let running = match running {
        Ok(running) => running,
        Err(error) => {
            wiring.finish(&stop, servers).await;
            return Err(error);
        }
    };
    let member = wiring.spawn_member(&running.engine);
    tracing::info!("data plane runs");

    let ended = tokio::select! {
        () = signals.next() => None,
        why = wiring.removed(&running.transport) => Some(why),
        why = wiring.stopped() => Some(why),
    };
    match &ended {
        None => tracing::info!("told to stop"),
        Some(why) => tracing::error!("{why}"),
    }
    upkeep.abort();
    tokio::select! {
        () = wiring.finish(&stop, servers) => tracing::info!("stopped"),
        () = signals.next() => tracing::warn!("told to stop again: not waiting any longer"),
    }
    member.abort();
    running.keeper.abort();
    running.transport.stop();
    ended.map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))
}

/// Opens the node that the data directory holds; in an empty one founds what was asked for.
async fn open(settings: &Settings, name: String, peers: &LatePeers) -> anyhow::Result<Consensus> {
    let options = Options {
        renames: settings.node_name.is_some(),
        peers: Arc::new(peers.clone()),
        ..Options::new(&settings.data_dir, name)
    };
    Ok(match (settings.bootstrap, settings.join.is_empty()) {
        (true, _) => Consensus::bootstrap(options).await?,
        (false, false) => Consensus::enter(options).await?,
        (false, true) => Consensus::open(options).await?,
    })
}

/// A node between its opened store and its running data plane.
struct Start {
    setup: Setup,
    wiring: Wiring,
    data: Handle,
    clocks: Clocks,
}

struct Running {
    engine: Engine,
    transport: Transport,
    keeper: JoinHandle<()>,
}

impl Start {
    async fn run(self, listener: TcpListener) -> anyhow::Result<Running> {
        let Self { setup, wiring, data, clocks } = &self;
        let consensus = &wiring.consensus;
        let description = setup.description(&consensus.status().node_name);
        let (membership, recorded) = match Membership::held(setup, consensus)? {
            Some(held) => (held, false),
            // It may know of a group that it was added to, and not of its fleet yet.
            None if consensus.status().voters != [consensus.node_id()] => {
                if setup.join.is_empty() {
                    anyhow::bail!(
                        "this node hasn't joined a fleet yet: start it with --join and --join-token"
                    );
                }
                (Membership::join(setup, consensus).await?, false)
            }
            // The first of its fleet; or it is from before fleets had several nodes.
            None => {
                wiring.record_start(&description).await?;
                (Membership::found(setup, consensus).await?, true)
            }
        };
        let (transport, tls) = self.connect(membership, &description, listener)?;
        let fleet = wiring.fleet.clone();
        let kept = trust::keep(tls, consensus.clone(), fleet, setup.data_dir.clone(), setup.own.clone());
        let keeper = wiring.critical.spawn("CertificateRenewal", kept);
        if !recorded {
            wiring.record_return(&transport, &description).await?;
        }
        let peers: Arc<dyn Call> = Arc::new(wiring.peers.clone());
        let started = Engine::start(
            consensus.clone(),
            clocks.clone(),
            Arc::new(TcpDial),
            peers,
            CreditLimits::default(),
        );
        let engine = data.spawn(started).await.context("start the actors")?.context("start the actors")?;
        wiring.runs(&engine);
        Ok(Running { engine, transport, keeper })
    }

    /// From now on members reach this node, and it reaches them.
    fn connect(
        &self,
        membership: Membership,
        description: &NodeDescription,
        listener: TcpListener,
    ) -> anyhow::Result<(Transport, Tls)> {
        let Self { setup, wiring, .. } = self;
        let (consensus, node) = (wiring.consensus.clone(), wiring.consensus.node_id());
        let tls = Tls::new(membership.material)?;
        // Set once, here.
        let _ = wiring.fleet.tls.set(tls.clone());
        let options = peers::transport::Options {
            node,
            fleet: membership.fleet,
            address: setup.address.clone(),
            level: description.level,
            version: description.version.clone(),
            security: Security::Tls(tls.clone()),
            dial: Arc::new(peers::dial::TcpDial),
            book: trust::book(&consensus, membership.members, setup.data_dir.clone()),
        };
        let (address, shared) = (setup.address.clone(), setup.shared.clone());
        let door = Door { consensus, node, address, shared, own_certificates: setup.own.is_some() };
        let transport = wiring.connect(options, Box::new(peers::dial::TcpListen(listener)), door);
        tracing::info!(address = %setup.address, "peers reach this node");
        Ok((transport, tls))
    }
}

async fn bind(flag: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("can't listen on {address} ({flag})"))
}

async fn upkeep(metrics: PrometheusHandle) {
    loop {
        tokio::time::sleep(METRICS_UPKEEP).await;
        metrics.run_upkeep();
    }
}

/// What tells a node to stop.
struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    /// Told once.
    stdin_end: Option<oneshot::Receiver<()>>,
}

impl Signals {
    fn listen(until_stdin_ends: bool) -> std::io::Result<Self> {
        let (terminate, interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        Ok(Self { terminate, interrupt, stdin_end: until_stdin_ends.then(stdin_end).transpose()? })
    }

    async fn next(&mut self) {
        let stdin_end = async {
            match &mut self.stdin_end {
                Some(end) => drop(end.await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            () = stdin_end => self.stdin_end = None,
        }
    }
}

/// A thread of its own: a read of standard input can't be given up, and a runtime would wait for it.
fn stdin_end() -> std::io::Result<oneshot::Receiver<()>> {
    let (ended, end) = oneshot::channel();
    std::thread::Builder::new().name("stdin".into()).spawn(move || {
        let read = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        // An input that can't be read has ended as well.
        drop(read);
        let _ = ended.send(());
    })?;
    Ok(end)
}
