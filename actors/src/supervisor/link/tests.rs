use super::*;
use data_path::support::clock::Uptime;
use data_path::support::fixture::{self, FakeCatalog, HERE};
use kafka::client::DialFuture;
use std::io::ErrorKind;

const STOP_LIMIT: Duration = Duration::from_secs(10);

/// A network that refuses every connection.
struct NoNetwork;

impl Dial for NoNetwork {
    fn dial(&self, _: Arc<str>) -> DialFuture {
        Box::pin(async { Err(ErrorKind::ConnectionRefused.into()) })
    }
}

struct Supervised {
    supervisor: ActorRef<LinkMessage>,
    ended: tokio::task::JoinHandle<()>,
    dial: std::sync::Weak<NoNetwork>,
}

/// Starts a supervisor for `link`, and waits until its partitions appear in the status registry.
async fn start_supervisor(link: Link, inherited: InDoubtPartitions) -> Supervised {
    let client = || {
        let configs = BTreeMap::from([("bootstrap.servers".to_owned(), "a:1".to_owned())]);
        ClientConfig::from_configs(&configs).expect("a client")
    };
    let clock = WallClock::new(|| 0);
    let lease = NodeLease::alone(Uptime::new(|| Duration::ZERO));
    let status_registry = Arc::new(StatusRegistry::new(clock.clone(), lease.clone()));
    let dial = Arc::new(NoNetwork);
    let dialled = Arc::downgrade(&dial);
    let node_context = NodeContext {
        node: HERE,
        catalog: Arc::new(FakeCatalog(tokio::sync::watch::Sender::default())),
        status_registry: status_registry.clone(),
        clock,
        dial,
        lease,
        releases: Arc::default(),
        credit: NodeMemory::new(Default::default()),
        governors: Arc::default(),
        reports: Default::default(),
        stamps: Default::default(),
        started_at: Instant::now(),
    };
    let link = Arc::new(link);
    let arguments = LinkArguments {
        locks: SyncLocks::new(),
        link: link.clone(),
        source: client(),
        destination: client(),
        node_context,
        leaving: LeavingPartitions::new(),
        in_doubt: inherited,
    };
    let (supervisor, ended) = Actor::spawn(None, LinkSupervisor, arguments).await.expect("a supervisor");
    let running = |topic: &Arc<str>| !status_registry.partitions(&link.key(topic)).is_empty();
    while !link.mirrors.keys().all(running) {
        tokio::task::yield_now().await;
    }
    Supervised { supervisor, ended, dial: dialled }
}

/// Starts a supervisor for `link`, stops it cleanly, and returns the partitions that remain in doubt.
async fn in_doubt_after_stop(link: Link, inherited: InDoubtPartitions) -> InDoubtPartitions {
    let Supervised { supervisor, ended, .. } = start_supervisor(link, inherited).await;
    let (reply, stopped) = oneshot::channel();
    supervisor.cast(LinkMessage::Stop(reply)).expect("the supervisor is running");
    let left = tokio::time::timeout(STOP_LIMIT, stopped).await.expect("in time").expect("a reply");
    ended.await.expect("the supervisor ends");
    left
}

/// A kill is like a panic, because no shutdown code runs.
#[tokio::test]
async fn a_killed_supervisor_leaves_nothing_that_could_append() {
    let link = fixture::link(&[("orders", vec![fixture::owned_by(HERE, false)])]);
    let Supervised { supervisor, ended, dial } = start_supervisor(link, InDoubtPartitions::default()).await;
    assert!(dial.strong_count() > 0, "the clients hold the dialer");
    supervisor.kill();
    ended.await.expect("the supervisor ends");
    let gone = async {
        while dial.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(STOP_LIMIT, gone).await.expect("the clients are dropped with the supervisor");
}

/// Returns, for each topic, whether the next link's manager must wait for earlier requests.
fn in_doubt(mut left: InDoubtPartitions, topics: &[&str], unclean: bool) -> Vec<bool> {
    let start = |topic: &&str| AssignedPartition { key: ((*topic).into(), 0), assignment_epoch: 1, unclean };
    topics.iter().map(|topic| left.take(&start(topic))).collect()
}

#[tokio::test]
async fn a_clean_stop_leaves_no_partition_in_doubt() {
    let link = fixture::link(&[("orders", vec![fixture::owned_by(HERE, false)])]);
    let left = in_doubt_after_stop(link, InDoubtPartitions::default()).await;
    assert_eq!(in_doubt(left, &["orders"], true), [false]);
}

#[tokio::test]
async fn partitions_still_in_doubt_pass_to_the_next_supervisor() {
    // `orders` is in doubt from the previous process, and `clicks` from the previous supervisor. `elsewhere`
    // is in doubt and never starts.
    let link = fixture::link(&[
        ("clicks", vec![fixture::owned_by(HERE, false)]),
        ("orders", vec![fixture::owned_by(HERE, true)]),
        ("payments", vec![fixture::owned_by(HERE, false)]),
    ]);
    let mut inherited = InDoubtPartitions::default();
    inherited.add(("clicks".into(), 0));
    inherited.add(("elsewhere".into(), 0));
    let left = in_doubt_after_stop(link, inherited).await;
    let topics = ["clicks", "elsewhere", "orders", "payments"];
    assert_eq!(in_doubt(left, &topics, false), [true, true, true, false]);
}
