//! A link without any setting meets its first transaction.

use std::time::Instant;

use anyhow::ensure;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups::committed_offsets;
use tests::load::transactions::TransactionalProducer;
use tests::load::{PROFILES, create_topics};
use tests::lockstep::fleet::Fleet;
use tests::support::scenario::Scenario;
use tests::verify::wire::Marker;
use tests::wait_until;

use super::interleaved::read_log;
use super::operator::{LIMIT, Operator, TRANSACTIONAL, wait_staging_topics};

const LINK: &str = "bank";

#[test]
fn it_arrives_whole_and_keeps_its_topics_in_one_wave() {
    Scenario::share("first-transaction", |scenario| {
        let parent = scenario.directory();
        let operator = Operator { fleet: Fleet::bootstrap(parent, 1, false)? };
        let (mut source, destination) = KafkaCluster::start_both(
            KafkaConfig::single("east", parent),
            KafkaConfig::single("west", parent),
        )?;
        let (east, west) = (source.bootstrap(), destination.bootstrap());
        operator.run(&format!("cluster create east --bootstrap-server {east}"))?;
        operator.run(&format!("cluster create west --bootstrap-server {west}"))?;
        let topics = ["orders", "debits", "credits", "mail"].map(|name| format!("{LINK}-{name}"));
        let [orders, debits, credits, _] = &topics;
        create_topics(&east, &topics, 1, &[])?;
        write_records(&east, orders, 0, 10, Batching::Large)?;
        operator.create_link(LINK, TRANSACTIONAL)?;
        operator.wait_active(LINK, &topics)?;
        wait_until("the link has caught up", LIMIT, || {
            let protection = operator.protection(LINK)?;
            ensure!(
                protection["cut"].is_null() && !protection.to_string().contains("OFFSETS_NOT_ORDERED"),
                "{protection:#}"
            );
            Ok(())
        })?;
        wait_staging_topics(&west, 0)?;

        let mut producer = TransactionalProducer::new(&east, orders, LINK, PROFILES[1])?;
        let mut book = |order: i64| {
            producer.begin()?;
            [debits, credits].into_iter().try_for_each(|topic| producer.write_text(topic, "account", "1"))?;
            producer.send_offset(LINK, orders, order)?;
            producer.end(Marker::Commit)
        };
        book(1)?;
        let committed_at = Instant::now();
        wait_until("the transaction arrives", LIMIT, || {
            ensure!(!read_log(&west, debits)?.records.is_empty(), "not yet");
            Ok(())
        })?;
        scenario.note(&format!("the first transaction has arrived after {:?}", committed_at.elapsed()));
        // The input has joined the cut before any part was mirrored, although the application is idle.
        let staged = tests::kafka::client::topic_names(&west)?;
        ensure!(staged.iter().filter(|topic| topic.contains("staging")).count() == 3, "{staged:?}");
        book(2)?;
        operator.wait_cut_since(LINK, Instant::now())?;

        let wave = |topic: &str| {
            operator.run(&format!("link promote {LINK} --topics {topic} --block-writes=false --yes"))
        };
        let refusal = format!("{:#}", wave(debits).expect_err("the wave is refused"));
        ensure!(
            refusal.contains(&format!("belong together: '{credits}', '{debits}', '{orders}'")),
            "{refusal}"
        );
        wave(&topics[3])?;
        operator.wait_done(LINK)?;
        operator.wait_cut_since(LINK, Instant::now())?;

        source.kill(1)?;
        let result = operator.operate(LINK, "failover")?;
        ensure!(result["cut"]["consistent"] == true, "{result:#}");
        let counts = [read_log(&west, debits)?.records.len(), read_log(&west, credits)?.records.len()];
        let offset = committed_offsets(&west, LINK, orders, 1)?.remove(&0);
        ensure!((counts, offset) == ([2, 2], Some(2)), "{counts:?} records, and the offset {offset:?}");
        wait_staging_topics(&west, 0)
    });
}
