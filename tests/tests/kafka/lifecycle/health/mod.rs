//! Tests that the API, the CLI and the metrics show the same health, and that none of them shows an unhealthy
//! mirror as healthy.

mod fleet;
mod views;

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use broker::{Fault, Settings, Stop, TcpCluster, TopicConfigs, system_clock};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use tests::kafka::client::{Batching, write_records, write_values};
use tests::load::PROFILES;
use tests::load::transactions::TransactionalProducer;
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tokio::runtime::Runtime;

use views::{LIMIT, Mirror, POLL};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// Each case has its own link, so that the link's health is that of the case.
const PARKED: Mirror = Mirror { link: "parked", destination: "west" };
const STALLED: Mirror = Mirror { link: "stalled", destination: "west" };
const OPEN: Mirror = Mirror { link: "open", destination: "west" };
const CAPPED: Mirror = Mirror { link: "capped", destination: "west" };
const QUIET: Mirror = Mirror { link: "quiet", destination: "west" };
const THROTTLED: Mirror = Mirror { link: "throttled", destination: "west" };
const DOWN: Mirror = Mirror { link: "down", destination: "south" };

fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?)
}

fn embedded(runtime: &Runtime, name: &str) -> Result<TcpCluster> {
    let settings = |endpoints| Settings::new(name, endpoints, 1);
    Ok(runtime.block_on(TcpCluster::listen(Ipv4Addr::LOCALHOST.into(), &[0], settings, system_clock()))?)
}

#[test]
fn parked_stalled_and_waiting_mirrors_and_a_destination_outage_show_in_every_view() {
    Scenario::share("health", |scenario| {
        let runtime = runtime()?;
        let node = Node::bootstrap("node-1", scenario.directory())?;
        let start = |name: &str| {
            let cluster = embedded(&runtime, name)?;
            node.cli(&["cluster", "create", name, "--bootstrap-server", &cluster.bootstrap])?;
            anyhow::Ok(cluster)
        };
        let (east, west, south) = (start("east")?, start("west")?, start("south")?);
        let (starving, throttling) = (start("starving")?, start("throttling")?);
        let fast_checks = "availability.check.ms=500,topic.config.sync.ms=1000";
        let cases = [
            (PARKED, "east", &east, fast_checks),
            (OPEN, "east", &east, fast_checks),
            (QUIET, "east", &east, fast_checks),
            (DOWN, "east", &east, fast_checks),
            (CAPPED, "east", &east, "throughput.max.bytes.per.second=1024"),
            (STALLED, "starving", &starving, fast_checks),
            (THROTTLED, "throttling", &throttling, fast_checks),
        ];
        for (Mirror { link, destination }, name, source, config) in cases {
            source.cluster.with(|state| state.create_topic(link, 2, 1, TopicConfigs::default()));
            node.cli(&[
                "link",
                "create",
                link,
                "--source",
                name,
                "--destination",
                destination,
                "--config",
                config,
            ])?;
            node.cli(&["mirror", "create", link, "--link", link])?;
        }
        for (mirror, ..) in cases {
            tests::verify::settled::wait_no_lag(&node, mirror.destination, mirror.link, mirror.link)?;
        }

        // The cases that take a minute start first. The others run meanwhile.
        withhold_records(&starving)?;
        write_records(&starving.bootstrap, STALLED.link, 1, 5, Batching::Large)?;
        let mut transactor = TransactionalProducer::new(&east.bootstrap, OPEN.link, "open", PROFILES[0])?;
        transactor.begin()?;
        transactor.write(1, &mut scenario.rng())?;
        transactor.flush()?;
        let now_ms = east.cluster.with(|state| state.now_ms());
        // The first batch uses up the cap for several minutes, and the second one waits.
        for _ in 0..2 {
            write_values(&east.bootstrap, CAPPED.link, 1, &[&vec![7; 900_000]], now_ms)?;
        }
        let results = [
            ("throttled lag", throttled_lag_is_never_zero(&node, &throttling)),
            ("parked", a_parked_partition_shows(&node, &east, &west)),
            ("destination outage", a_destination_outage_shows(&node, &south)),
            ("stalled", STALLED.wait(&node, "STALLED", "partition 1: no progress since")),
            ("open transaction", OPEN.wait(&node, "WAITING", "open from offset 0")),
            ("cap", CAPPED.wait(&node, "WAITING", "throughput.max.bytes.per.second")),
            ("source quota", THROTTLED.wait(&node, "WAITING", "a quota at the source")),
            ("quiet source", QUIET.check(&node, "OK", "")),
        ];
        let failures =
            results.into_iter().filter_map(|(case, result)| Some(format!("{case}: {:#}", result.err()?)));
        let failures: Vec<String> = failures.collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    });
}

/// Makes the source report its log ends without records, as a broker with slow tiered storage does.
fn withhold_records(source: &TcpCluster) -> Result<()> {
    let (intercepted, first_fetch) = std::sync::mpsc::channel();
    source.cluster.interceptors().add(move |_, _: &FetchRequest| {
        _ = intercepted.send(());
        let strip = |mut response: FetchResponse| {
            let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.records = Some(Default::default()));
            response
        };
        // The pause keeps the fetch loop from spinning. The response reports no throttle time.
        Fault::Throttle(Duration::from_millis(300), Box::new(strip))
    });
    // A fetch that was already waiting would still deliver records.
    Ok(first_fetch.recv_timeout(LIMIT)?)
}

fn throttled_lag_is_never_zero(node: &Node, source: &TcpCluster) -> Result<()> {
    let (seen, fetches) = std::sync::mpsc::channel();
    source.cluster.interceptors().add(move |_, _: &FetchRequest| {
        let _ = seen.send(());
        let empty = |response: FetchResponse| response.with_responses(Vec::new()).with_throttle_time_ms(500);
        Fault::Throttle(Duration::from_millis(500), Box::new(empty))
    });
    // The second request proves that the node has read the first throttled response.
    (0..2).try_for_each(|_| fetches.recv_timeout(LIMIT))?;
    write_records(&source.bootstrap, THROTTLED.link, 1, 5, Batching::Large)?;
    fetches.try_iter().count();
    (0..2).try_for_each(|_| fetches.recv_timeout(LIMIT))?;
    let lag = poll_until(LIMIT, POLL, || THROTTLED.json(node).ok()?["mirror_lags"][1]["lag"].as_i64());
    ensure!(lag == Some(5), "the first known lag is {lag:?}, but the mirror lacks 5 records");
    Ok(())
}

fn a_parked_partition_shows(node: &Node, source: &TcpCluster, destination: &TcpCluster) -> Result<()> {
    let refusal = destination.cluster.interceptors().add(|_, request: &ProduceRequest| {
        let Some(topic) = request.topic_data.iter().find(|topic| topic.name.as_str() == PARKED.link) else {
            return Fault::Pass;
        };
        let refused =
            PartitionProduceResponse::default().with_index(1).with_error_code(TOPIC_AUTHORIZATION_FAILED);
        let topic = TopicProduceResponse::default()
            .with_name(topic.name.clone())
            .with_partition_responses(vec![refused]);
        Fault::Answer(ProduceResponse::default().with_responses(vec![topic]))
    });
    write_records(&source.bootstrap, PARKED.link, 1, 5, Batching::Large)?;
    PARKED.wait(node, "PARKED", "partition 1: AUTHORIZATION_ERROR")?;
    // The partition retries after 5 s. Its health must not improve during the retry.
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(6) {
        let mirror = PARKED.json(node)?;
        ensure!(mirror["health"] == "PARKED" && mirror["mirror_status"] == "ACTIVE", "{mirror}");
        std::thread::sleep(Duration::from_millis(20));
    }
    destination.cluster.interceptors().remove(refusal);
    PARKED.wait(node, "OK", "")
}

fn a_destination_outage_shows(node: &Node, destination: &TcpCluster) -> Result<()> {
    let count = |words: &[&str]| {
        anyhow::Ok(
            node.log_text()?.lines().filter(|line| words.iter().all(|word| line.contains(word))).count(),
        )
    };
    let began = ["WARN", "is unavailable", "link=down", "cluster=destination"];
    // A restarted link that keeps a record says once that it cannot read its claims.
    node.set_link_configs(DOWN.link, &[("recovery.record.enable", "false")])?;
    destination.cluster.stop_broker(1, Stop::Clean);
    poll_until(LIMIT, POLL, || DOWN.link_json(node).ok().filter(|link| link["link_state"] == "UNAVAILABLE"))
        .context("the link does not become UNAVAILABLE")?;
    ensure!(count(&began)? == 1, "the outage is logged at WARN {} times", count(&began)?);
    DOWN.wait(node, "DESTINATION_UNAVAILABLE", "cannot use the link: destination")?;
    let warnings = count(&["WARN"])?;
    // A config change restarts the link's supervisor. Several checks and sync rounds follow.
    node.cli(&["link", "update", DOWN.link, "--config", "replica.fetch.wait.max.ms=400"])?;
    wait_rounds(node, DOWN.link, Task::TopicConfigs, 4)?;
    ensure!(count(&["WARN"])? == warnings, "the node keeps logging warnings during the outage");
    destination.cluster.start_broker(1);
    DOWN.wait(node, "OK", "")?;
    let ended = count(&["INFO", "is available again", "link=down", "cluster=destination"])?;
    ensure!(
        (count(&began)?, ended) == (1, 1),
        "the outage began {} times and ended {ended} times",
        count(&began)?
    );
    Ok(())
}
