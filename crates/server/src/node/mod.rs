//! Runs a node: opens consensus, records the start, runs the data plane, serves the API and shuts everything
//! down in order.
//!
//! Consensus, the API and the data plane each have their own runtime, so that neither a saturated data plane nor
//! a flood of TLS handshakes can cause a Raft election. The catalog decides what the node runs.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actors::supervisor::engine::Engine;
use anyhow::Context as _;
use catalog::command::NodeDescription;
use consensus::{Consensus, Options};
use data_path::clusters::link_clients::LinkClients;
use data_path::pipeline::credit::CreditLimits;
use data_path::support::clock::Clocks;
use kafka::LoginContext;
use kafka::client::{Dial, NodeDial};
use operations::api::Api;
use operations::api::audit::AuditLog;
use operations::caller::Caller;
use operations::secrets::SecretStore;
use operations::status::{StatusCollector, history, protection_log};
use peers::DeferredTransport;
use peers::dial::TcpListen;
use peers::{Call, Security, Tls, Transport};
use runtime::clock::WallClock;
use runtime::entropy::Entropy;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::api::auth::AccessControl;
use crate::config::{PeeringConfig, Settings, host_name};
use crate::https::{self, Limits, Server, ServerTls};
use crate::metrics::{Exporter, Recorder, telemetry, upkeep};
use crate::peering::dial::RacingDial;
use crate::peering::join_handler::JoinHandler;
use crate::peering::membership::Membership;
use crate::peering::search::{SearchOutcome, search};
use crate::peering::{conflicts, trust};
use crate::wiring::Wiring;
use crate::{api, hangup, relays, resources, systemd};

/// Two threads are enough, because consensus mostly waits for the disk.
const CONTROL_THREADS: usize = 2;
/// Two threads are enough, because the API mostly waits for consensus.
const API_THREADS: usize = 2;

/// The time that each runtime gets to stop after the graceful shutdown.
const RUNTIME_STOP_MAX: Duration = Duration::from_millis(200);

/// Runs a node until it is asked to stop.
///
/// # Errors
/// Fails if the node cannot start, is removed from its fleet, or loses consensus or a critical task.
pub fn run(settings: &Settings) -> anyhow::Result<()> {
    resources::check_memory_limits()?;
    let _log = telemetry::start_log(settings.log_format, &settings.log)?;
    resources::raise_file_limit();
    let metrics = telemetry::install_metrics()?;
    data_path::support::supervision::report_panics();
    let runtime = |name: &str| Builder::new_multi_thread().enable_all().thread_name(name).build();
    let small_runtime = |name: &str, threads: usize| {
        Builder::new_multi_thread().enable_all().worker_threads(threads).thread_name(name).build()
    };
    let control = small_runtime("control", CONTROL_THREADS).context("cannot start the control runtime")?;
    let http = small_runtime("api", API_THREADS).context("cannot start the API runtime")?;
    let data: Runtime = runtime("data").context("cannot start the data plane runtime")?;
    let runtimes = Runtimes { data: data.handle().clone(), http: http.handle().clone() };
    let result = control.block_on(node(settings, metrics, runtimes, Clocks::system()));
    // The listeners have had their time to complete requests.
    http.shutdown_background();
    data.shutdown_timeout(RUNTIME_STOP_MAX);
    control.shutdown_timeout(RUNTIME_STOP_MAX);
    result
}

/// The runtimes other than the control runtime.
struct Runtimes {
    data: Handle,
    http: Handle,
}

async fn node(
    settings: &Settings,
    metrics: Recorder,
    runtimes: Runtimes,
    clocks: Clocks,
) -> anyhow::Result<()> {
    let Runtimes { data, http } = runtimes;
    let api_tls =
        settings.tls.as_ref().map(|files| ServerTls::load(files, WallClock::system())).transpose()?;
    let access = AccessControl::from_settings(settings)?;
    let secrets =
        SecretStore::open(&settings.data_dir, settings.secret_key_file.as_deref(), settings.restrictions())?;
    // Bind the ports and install the signal handlers before anything is written. A busy port or a signal then
    // cannot leave a partly initialized data directory.
    let listener = bind_on("--listen", settings.listen, &http)?;
    let peer_listener = bind("--peer-listen", settings.peer_listen).await?;
    let probes = match settings.metrics_listen {
        Some(address) => Some(bind_on("--metrics-listen", address, &http)?),
        None => None,
    };
    let relay_listener =
        settings.relay_listen.map(|address| bind_on("--relay-listen", address, &data)).transpose()?;
    let mut signals =
        Signals::listen(settings.until_stdin_ends).context("cannot install the signal handlers")?;
    let setup = settings.peering(peer_listener.local_addr()?)?;

    let name = settings.node_name.clone().unwrap_or_else(host_name);
    let peers = DeferredTransport::default();
    let consensus = open(settings, name, &peers).await?;
    secrets.rewrap()?;
    let node_id = consensus.node_id();
    let name = consensus.status().node_name;
    tracing::info!(%node_id, name, data_dir = %settings.data_dir.display(), "opened the data directory");

    let (stop, stopping) = watch::channel(false);
    let fleet = StatusCollector::new(node_id, Arc::new(peers.clone()));
    // The API's clients and the data plane share one token cache.
    let dial = fleet.relays.dial(Arc::new(NodeDial(LoginContext::new(secrets.access()))));
    let api = Api {
        consensus: consensus.clone(),
        clients: LinkClients::of_node(dial.clone(), Arc::new(consensus.clone())),
        planner: Arc::default(),
        fleet: fleet.clone(),
        clock: WallClock::system(),
        entropy: Entropy::system(),
        caller: Caller::unrestricted(),
        secrets: secrets.clone(),
        audit: AuditLog::default(),
    };
    let mut wiring = Wiring::new(consensus, peers, fleet, clocks.wall.now_ms());
    wiring.secrets = secrets;
    wiring.dial = Some(dial.clone());
    relays::start(settings, &wiring, relay_listener, &data)?;
    let serve = |task: &'static str, listener: TcpListener, server: Server| {
        let _runtime = http.enter();
        wiring.critical.spawn(task, server.serve(listener))
    };
    let exporter = Exporter {
        recorder: metrics.clone(),
        partition_metrics: settings.partition_metrics,
        fleet_metrics: settings.fleet_metrics,
    };
    let router = api::router(api.clone(), access.clone(), exporter.clone());
    let tls = api_tls.clone();
    let (limits, finds_owners) = (Limits::api(), access.needs_owners());
    let server = Server { name: "api", router, tls, limits, finds_owners, stopping: stopping.clone() };
    let mut servers = vec![serve("ApiListener", listener, server)];
    if let Some(listener) = probes {
        let router = api::probes(api, &access, exporter);
        let limits = Limits::probes();
        let server = Server { name: "metrics", router, tls: None, limits, finds_owners: false, stopping };
        servers.push(serve("MetricsListener", listener, server));
    }
    let tls_reload = api_tls.map(|tls| wiring.critical.spawn("ApiTlsReload", tls.follow_files()));
    let issuer_keys = access.follow_issuer().map(|following| {
        let _runtime = http.enter();
        wiring.critical.spawn("IssuerKeys", following)
    });
    log_listening(settings);

    let upkeep = {
        let _runtime = http.enter();
        wiring
            .critical
            .spawn("MetricsUpkeep", upkeep::run(metrics, wiring.consensus.clone(), wiring.fleet.clone()))
    };
    let credit = CreditLimits { node_bytes_max: settings.memory_bytes_max, ..CreditLimits::default() };
    let start = Startup { setup, wiring: wiring.clone(), data: data.clone(), clocks, dial, credit };
    let starting = systemd::report_startup(Box::pin(start.run(TcpListen(peer_listener))));
    let running = tokio::select! {
        started = tokio::spawn(starting) => started.context("cannot start the data plane")?,
        reason = wiring.task_failed() => {
            tracing::error!("{reason}");
            Err(anyhow::anyhow!(reason))
        }
        () = signals.next() => {
            tracing::info!("shutdown requested before the data plane started");
            wiring.shut_down(&stop, servers).await;
            return Ok(());
        }
    };
    let running = match running {
        Ok(running) => running,
        Err(error) => {
            wiring.shut_down(&stop, servers).await;
            return Err(error);
        }
    };
    running.engine.memory.charge_decompression();
    let member = wiring.spawn_member(&running.engine);
    let sampler = {
        let _runtime = http.enter();
        wiring.spawn_watchdog(&running.engine, &data);
        let registry = running.engine.status_registry().clone();
        wiring.critical.spawn("Resources", resources::watch(node_id, settings.data_dir.clone(), registry));
        let sampling = history::keep(wiring.fleet.clone(), wiring.consensus.clone(), WallClock::system());
        let logging = protection_log::keep(wiring.fleet.clone(), wiring.consensus.clone());
        wiring.critical.spawn("LinkHistory", async {
            tokio::join!(sampling, logging);
        })
    };
    tracing::info!("data plane started");

    let ended = tokio::select! {
        () = signals.next() => None,
        why = wiring.removed(&running.transport) => Some(why),
        why = wiring.stopped() => Some(why),
    };
    match &ended {
        None => tracing::info!("shutdown requested"),
        Some(why) => tracing::error!("{why}"),
    }
    upkeep.abort();
    sampler.abort();
    running.fleet_keys.abort();
    tls_reload.iter().chain(&issuer_keys).for_each(JoinHandle::abort);
    tokio::select! {
        () = wiring.shut_down(&stop, servers) => tracing::info!("stopped"),
        () = signals.next() => tracing::warn!("second shutdown request: exiting immediately"),
    }
    member.abort();
    running.certificate_renewal.abort();
    running.transport.stop();
    ended.map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))
}

/// Opens the node's state in the data directory. If the directory is empty, initializes it for `--bootstrap`
/// or `--join`.
async fn open(settings: &Settings, name: String, peers: &DeferredTransport) -> anyhow::Result<Consensus> {
    let options = Options {
        renames: settings.node_name.is_some(),
        peers: Arc::new(peers.clone()),
        ..Options::new(&settings.data_dir, name)
    };
    Ok(match (settings.bootstrap, settings.peers().is_empty()) {
        (true, false) => Consensus::undecided(options).await?,
        (true, true) => Consensus::bootstrap(options).await?,
        (false, false) => Consensus::join(options).await?,
        (false, true) => Consensus::open(options).await?,
    })
}

/// The startup of a node whose store is open and whose data plane is not running yet.
struct Startup {
    setup: PeeringConfig,
    wiring: Wiring,
    data: Handle,
    clocks: Clocks,
    dial: Arc<dyn Dial>,
    credit: CreditLimits,
}

struct RunningNode {
    engine: Engine,
    transport: Transport,
    certificate_renewal: JoinHandle<()>,
    fleet_keys: JoinHandle<()>,
}

impl Startup {
    async fn run(self, mut listener: TcpListen) -> anyhow::Result<RunningNode> {
        let Self { setup, wiring, data, clocks, dial, credit } = &self;
        let consensus = &wiring.consensus;
        let description = setup.description(&consensus.status().node_name);
        let mut held = Membership::load(setup, consensus)?;
        if held.is_none() && consensus.status().voters != [consensus.node_id()] {
            match search(setup, consensus, &mut listener).await? {
                SearchOutcome::Admitted(admitted) => {
                    held = Some(Membership::admitted(setup, consensus.node_id(), admitted)?);
                }
                SearchOutcome::NoFleet => {
                    tracing::info!("creating a fleet, because no peer has one");
                    consensus.create_group().await?;
                }
            }
        }
        let (membership, recorded) = match held {
            Some(held) => (held, false),
            // This is the first node of a new fleet, or its data directory predates multi-node fleets.
            None => {
                wiring.record_start(&description).await?;
                (Membership::create_fleet(setup, consensus).await?, true)
            }
        };
        let applied = consensus.watch().borrow().clone();
        conflicts::check_address(&applied.catalog, &membership.members, consensus.node_id(), &setup.address)
            .await?;
        if setup.own.is_none() {
            for address in &setup.join {
                tokio::spawn(conflicts::warn_of_other_fleet(membership.fleet.clone(), address.clone()));
            }
        }
        let (transport, tls) = self.connect(membership, &description, listener)?;
        let fleet = wiring.fleet.clone();
        let renewal = trust::maintain_certificates(
            tls,
            consensus.clone(),
            fleet,
            setup.data_dir.clone(),
            setup.own.clone(),
        );
        let keeper = wiring.critical.spawn("CertificateRenewal", renewal);
        if !recorded {
            wiring.record_restart(&transport, &description).await?;
        }
        wiring.wait_for_upgrade(&transport).await?;
        let fleet_keys = wiring.critical.spawn("FleetKeys", wiring.fleet_keys().keep());
        let peers: Arc<dyn Call> = Arc::new(wiring.peers.clone());
        let started = Engine::start(consensus.clone(), clocks.clone(), dial.clone(), peers, *credit);
        let engine = data
            .spawn(started)
            .await
            .context("cannot start the actors")?
            .context("cannot start the actors")?;
        wiring.attach_engine(&engine);
        Ok(RunningNode { engine, transport, certificate_renewal: keeper, fleet_keys })
    }

    /// Starts the peer transport, which connects this node to the other members.
    fn connect(
        &self,
        membership: Membership,
        description: &NodeDescription,
        listener: TcpListen,
    ) -> anyhow::Result<(Transport, Tls)> {
        let Self { setup, wiring, .. } = self;
        let consensus = wiring.consensus.clone();
        let node = wiring.consensus.node_id();
        let tls = Tls::new(membership.material)?;
        // This is the only place that sets the value.
        let _ = wiring.fleet.tls.set(tls.clone());
        let options = peers::transport::Options {
            node,
            fleet: membership.fleet,
            address: setup.address.clone(),
            level: description.level,
            version: description.version.clone(),
            security: Security::Tls(tls.clone()),
            dial: Arc::new(RacingDial),
            book: trust::address_book(&consensus, membership.members, setup.data_dir.clone()),
        };
        let address = setup.address.clone();
        let shared = setup.shared.clone();
        let join_handler =
            JoinHandler { consensus, node, address, shared, own_certificates: setup.own.is_some() };
        let transport = wiring.connect(options, Box::new(listener), join_handler);
        tracing::info!(address = %setup.address, "accepting peer connections");
        Ok((transport, tls))
    }
}

async fn bind(flag: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} ({flag})"))
}

/// Opens a listening socket that belongs to another runtime.
fn bind_on(flag: &str, address: SocketAddr, runtime: &Handle) -> anyhow::Result<TcpListener> {
    let _runtime = runtime.enter();
    https::bind(address).with_context(|| format!("cannot listen on {address} ({flag})"))
}

fn log_listening(settings: &Settings) {
    let tls = settings.tls.is_some();
    let keys = settings.api_keys_file.is_some();
    tracing::info!(address = %settings.listen, tls, keys, "API is listening");
    if settings.admits_only_own_user() {
        tracing::info!("the API has no keys, so it admits only this user and root");
    } else if !settings.identifies_callers() {
        tracing::warn!("running with --insecure: anyone who can reach the API address has full control");
    } else if settings.insecure && !tls {
        tracing::warn!("running with --insecure: API keys and secrets reach the API unencrypted");
    }
}

/// The events that make a node shut down.
struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    /// Fires once, when standard input closes.
    stdin_end: Option<oneshot::Receiver<()>>,
}

impl Signals {
    fn listen(until_stdin_ends: bool) -> std::io::Result<Self> {
        hangup::ignore()?;
        let terminate = signal(SignalKind::terminate())?;
        let interrupt = signal(SignalKind::interrupt())?;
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

/// Returns a receiver that fires when standard input closes. The read runs on its own thread, because it
/// cannot be cancelled and would block the runtime's shutdown.
fn stdin_end() -> std::io::Result<oneshot::Receiver<()>> {
    let (ended, end) = oneshot::channel();
    std::thread::Builder::new().name("stdin".into()).spawn(move || {
        let read = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        // A read error counts as the end of the input.
        drop(read);
        let _ = ended.send(());
    })?;
    Ok(end)
}
