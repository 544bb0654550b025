//! A load balancer before each cluster silently forgets idle connections.

use std::time::Duration;

use anyhow::ensure;
use tests::kafka::client::write_values;
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::network_fixture::NetworkFixture;
use tests::support::scenario::Scenario;
use tests::support::shaped_proxy::Shape;

const TOPIC: &str = "quiet";
const FORGETS_AFTER: Duration = Duration::from_secs(8);

#[test]
fn no_request_is_sent_on_a_forgotten_connection() {
    Scenario::share("idle-connections", |scenario| {
        let fixture = NetworkFixture::start(scenario.directory())?;
        let (east, proxies) = (fixture.east.cluster.bootstrap(), [&fixture.east.proxy, &fixture.west.proxy]);
        create_topic(&east, TOPIC, 1, &[])?;
        let mut node = fixture.start_node("node-1", &["--config", "connections.max.idle.ms=3000"])?;
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        write_values(&east, TOPIC, 0, &[b"before"], now_ms())?;
        fixture.wait_caught_up(&mut node, TOPIC)?;

        for proxy in proxies {
            proxy.set_shape(Shape { forgets_after: Some(FORGETS_AFTER), ..Shape::default() });
        }
        std::thread::sleep(FORGETS_AFTER * 3 / 2);
        write_values(&east, TOPIC, 0, &[b"after"], now_ms())?;
        fixture.wait_caught_up(&mut node, TOPIC)?;
        let (dropped, log) = (proxies.map(|proxy| proxy.traffic().dropped_bytes), node.log_text()?);
        ensure!(dropped == [0, 0] && !log.contains("in doubt"), "{dropped:?} bytes were dropped:\n{log}");
        fixture.compare(TOPIC)
    });
}
