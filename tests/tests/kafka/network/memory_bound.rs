//! Ten busy links share a small `--memory-max`, beside a link that took the memory first and hardly moves, because
//! the network to its destination is slow.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::write_values;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::sides;
use tests::lockstep::mirror::{mirrored, wait_caught_up};
use tests::lockstep::network_fixture::{Backlog, NetworkFixture};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::support::shaped_proxy::Shape;
use tests::verify::compare;
use tests::verify::wire::RawReader;

const MIB: f64 = 1_048_576.0;
const MEMORY_MAX: f64 = 16.0 * MIB;
/// Without the bound, the links would hold about 400 MB.
const RESIDENT_GROWTH_MAX: f64 = 100.0 * MIB;
const BACKLOG: Backlog = Backlog { bytes: 40_000_000, partitions: 4, batch_bytes: 100_000 };
/// The stalled link needs more than ten minutes to append what fits into the node's memory.
const SLOW_NETWORK: Shape =
    Shape { bytes_per_second: Some(25_000), round_trip: Duration::ZERO, forgets_after: None };
const BUSY_CAP: &str = "throughput.max.bytes.per.second=4000000";
const LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);

#[test]
fn busy_links_stay_within_one_bound_and_none_starves() {
    Scenario::share("memory-bound", |scenario| {
        let fixture = NetworkFixture::start(scenario.directory())?;
        let (east, west) = (&fixture.east.cluster, &fixture.west.cluster);
        let north = KafkaCluster::start(KafkaConfig::single("north", scenario.directory()))?;
        BACKLOG.write(&east.bootstrap(), "orders")?;
        let mut node = Node::prepare(tests::lockstep::node::find_binary()?, "node-1", scenario.directory())?;
        node.set_variable("LOCKSTEP_MEMORY_MAX", "16MiB");
        node.start(&["--bootstrap"])?;
        let west_proxy = fixture.west.proxy.address().to_string();
        for (name, address) in
            [("east", east.bootstrap()), ("west", west_proxy), ("north", north.bootstrap())]
        {
            node.cli(&["cluster", "create", name, "--bootstrap-server", &address])?;
        }
        let resident_before = node.metric("process_resident_memory_bytes")?;
        let (in_use_peak, resident_peak) = (Cell::new(0.0), Cell::new(0.0));
        let sample = || -> Result<()> {
            in_use_peak.set(node.metric("lockstep_memory_bytes_in_use")?.max(in_use_peak.get()));
            resident_peak.set(node.metric("process_resident_memory_bytes")?.max(resident_peak.get()));
            Ok(())
        };

        fixture.west.proxy.set_shape(SLOW_NETWORK);
        mirror_over_new_link(&node, "stalled", &["--destination", "west"])?;
        poll_until(LIMIT, POLL, || sample().ok().filter(|()| in_use_peak.get() > MEMORY_MAX * 0.7))
            .context("the first link never took most of the memory")?;
        let links: Vec<String> = (0..10).map(|number| format!("busy-{number}")).collect();
        for link in &links {
            mirror_over_new_link(&node, link, &["--destination", "north", "--config", BUSY_CAP])?;
        }
        let records = mirrored(&mut RawReader::new(&east.bootstrap())?, "orders")?;
        let mut reader = RawReader::new(&north.bootstrap())?;
        for link in &links {
            poll_until(LIMIT, POLL, || {
                sample().and(mirrored(&mut reader, link)).ok().filter(|n| *n == records)
            })
            .with_context(|| format!("{link} has not caught up"))?;
        }
        let (in_use, growth) = (in_use_peak.get(), resident_peak.get() - resident_before);
        let summary =
            format!("{:.1} MiB in use, and {:.1} MiB more resident memory", in_use / MIB, growth / MIB);
        scenario.note(&summary);
        ensure!(in_use <= MEMORY_MAX && growth <= RESIDENT_GROWTH_MAX, "{summary}");
        ensure!(node.metric("lockstep_memory_max_bytes")? == MEMORY_MAX);
        let stalled = node.metric_with("lockstep_credit_bytes_in_use", "link=\"stalled\"")?;
        ensure!(stalled <= MEMORY_MAX / 4.0, "the stalled link still holds {stalled} bytes");
        let mut reader = RawReader::new(&west.bootstrap())?;
        ensure!(mirrored(&mut reader, "stalled")? < records / 2, "the slow network has not stalled the link");

        fixture.west.proxy.set_shape(Shape::default());
        poll_until(LIMIT, POLL, || mirrored(&mut reader, "stalled").ok().filter(|n| *n == records))
            .context("the stalled link has not caught up")?;
        compare::records(&sides(east, west, "orders").0, &sides(east, west, "stalled").1)?;

        // Each of these batches is larger than the node's whole bound.
        create_topic(&east.bootstrap(), "huge", 1, &[("max.message.bytes", "30000000")])?;
        write_values(&east.bootstrap(), "huge", 0, &[&vec![7; 20_000_000][..]; 2], now_ms())?;
        node.cli(&["mirror", "create", "huge", "--link", "stalled"])?;
        wait_caught_up(&mut node, east, west, ("stalled", "huge"), LIMIT)?;
        ensure!(mirrored(&mut reader, "huge")? == 2);
        node.sigterm()
    });
}

/// Creates a link from east with these arguments, and a mirror of `orders` that is named like the link.
fn mirror_over_new_link(node: &Node, name: &str, arguments: &[&str]) -> Result<()> {
    node.cli(&[&["link", "create", name, "--source", "east"], arguments].concat())?;
    node.cli(&["mirror", "create", name, "--link", name, "--source-topic", "orders"]).map(drop)
}
