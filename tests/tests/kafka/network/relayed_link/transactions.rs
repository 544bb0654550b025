//! The step that checks that a link keeps transactions whole through a relay.

use std::time::Instant;

use anyhow::{Result, ensure};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::groups::committed_offsets;
use tests::load::transactions::TransactionalProducer;
use tests::load::{PROFILES, create_topic};
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::verify::image::LogImage;
use tests::verify::wire::Marker;
use tests::wait_until;

use super::fixture::{Fixture, LIMIT};

const INPUT: &str = "orders";
const OUTPUTS: [&str; 2] = ["debits", "credits"];
const GROUP: &str = "bank";
const BOOKED: i64 = 3;

/// The last transaction has only its debit when the relay is lost.
pub fn fail_over_to_a_cut(fixture: &mut Fixture) -> Result<()> {
    let source = fixture.east.bootstrap();
    for topic in [INPUT].into_iter().chain(OUTPUTS) {
        create_topic(&source, topic, 1, &[])?;
        fixture.wait_status(topic, "ACTIVE")?;
    }
    write_records(&source, INPUT, 0, 10, Batching::Large)?;
    let mut producer = TransactionalProducer::new(&source, INPUT, GROUP, PROFILES[1])?;
    for order in 1..=BOOKED {
        producer.begin()?;
        OUTPUTS.into_iter().try_for_each(|topic| producer.write_text(topic, "account", "1"))?;
        producer.send_offset(GROUP, INPUT, order)?;
        producer.end(Marker::Commit)?;
    }
    let committed_at = Instant::now();
    wait_until("the link has a cut after the last commit", LIMIT, || {
        let elapsed_ms = committed_at.elapsed().as_millis();
        let link = fixture.node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/{LINK}"))?;
        let cut = &link["protection"]["cut"];
        let is_newer = cut["age_ms"].as_u64().is_some_and(|age| u128::from(age) < elapsed_ms);
        ensure!(cut["consistent"] == true && is_newer, "{link:#}");
        Ok(())
    })?;
    producer.begin()?;
    producer.write_text(OUTPUTS[0], "account", "1")?;
    producer.flush()?;

    fixture.process = None;
    fixture.node.cli(&["link", "failover", LINK, "--yes"])?;
    wait_until("the failover has landed on the cut", LIMIT, || {
        let row = fixture.node.get_json(&format!("/lockstep/v1/clusters/{WEST}/links/{LINK}/operation"))?;
        ensure!(
            row["operation"]["state"] == "DONE" && row["protection"]["cut"]["consistent"] == true,
            "{row:#}"
        );
        Ok(())
    })?;
    for topic in OUTPUTS {
        let (_, mirror) = sides(&fixture.east, &fixture.west, topic);
        let records = LogImage::read_all(&mirror)?.remove(0).records.len();
        ensure!(records == BOOKED as usize, "'{topic}' has {records} records");
    }
    let offset = committed_offsets(&fixture.west.bootstrap(), GROUP, INPUT, 1)?.remove(&0);
    ensure!(offset == Some(BOOKED), "the group is at {offset:?}");
    Ok(())
}
