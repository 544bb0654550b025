//! Tests messages of the formats 0 and 1. The oldest supported source writes them, and librdkafka reads both clusters.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use tests::kafka::admin::set_topic_config;
use tests::kafka::artifacts::KAFKA_OLDEST_SOURCE;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::wait_until;

use crate::lifecycle::way_back::{has, run};

const FORMAT: &str = "message.format.version";
const CODECS: [&str; 4] = ["none", "gzip", "snappy", "lz4"];
const LIMIT: Duration = Duration::from_secs(120);
const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];

type Record = (i64, Option<i64>, Option<Vec<u8>>, Option<Vec<u8>>);

/// Writes ten records with each codec. Every other key repeats, and some values are null.
fn write(bootstrap: &str, topic: &str, round: usize) -> Result<()> {
    for codec in CODECS {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("compression.type", codec).set("linger.ms", "50");
        let producer: BaseProducer = config.create()?;
        for number in 0..10 {
            let key = if number % 2 == 0 {
                format!("shared-{number}")
            } else {
                format!("{round}-{codec}-{number}")
            };
            let value = key.repeat(20);
            let record = BaseRecord::<str, str>::to(topic).key(&key);
            producer
                .send(if number == 5 { record } else { record.payload(&value) })
                .map_err(|(error, _)| error)?;
        }
        producer.flush(LIMIT)?;
    }
    Ok(())
}

fn read(bootstrap: &str, topic: &str) -> Result<Vec<Record>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "reader")
        .set("enable.auto.commit", "false")
        .create()?;
    let (_, end) = consumer.fetch_watermarks(topic, 0, Duration::from_secs(10))?;
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&assignment)?;
    let mut records: Vec<Record> = Vec::new();
    while records.last().map_or(0, |last| last.0 + 1) < end {
        let message = consumer.poll(Duration::from_secs(10)).context("no record")??;
        let [key, value] = [message.key(), message.payload()].map(|bytes| bytes.map(<[u8]>::to_vec));
        records.push((message.offset(), message.timestamp().to_millis().filter(|ms| *ms > 0), key, value));
    }
    Ok(records)
}

#[test]
fn old_messages_keep_their_offsets_timestamps_keys_and_values() {
    Scenario::share("old-formats", |scenario| {
        let directory = scenario.directory();
        let old = KafkaConfig::single("east", directory).version(KAFKA_OLDEST_SOURCE);
        let source = KafkaCluster::start(old.property("log.cleaner.backoff.ms", "200"))?;
        let destination = KafkaCluster::start(KafkaConfig::single("west", directory))?;
        let (east, west) = (source.bootstrap(), destination.bootstrap());
        let topics: [(&str, &str, &[_]); 5] = [
            ("zero", "0.9.0", &[]),
            ("one", "0.10.2", &[]),
            ("appended", "0.10.2", &[("message.timestamp.type", "LogAppendTime")]),
            ("compacted-zero", "0.9.0", &COMPACTED),
            ("compacted-one", "0.10.2", &COMPACTED),
        ];
        for (topic, format, configs) in topics {
            create_topic(&east, topic, 1, &[&[(FORMAT, format)], configs].concat())?;
            (0..3).try_for_each(|round| write(&east, topic, round))?;
        }
        wait_until("a compaction", LIMIT, || {
            ensure!(read(&east, "compacted-one")?.len() < 100);
            Ok(())
        })?;
        for (topic, ..) in topics {
            set_topic_config(&east, topic, "min.compaction.lag.ms", "9000000000000")?;
        }
        ensure!(read(&east, "zero")?.iter().all(|record| record.1.is_none()), "the source has timestamps");

        let mut node = Node::bootstrap("node-1", directory)?;
        for cluster in [&source, &destination] {
            run(
                &node,
                &format!("cluster create {} --bootstrap-server {}", cluster.name(), cluster.bootstrap()),
            )?;
        }
        run(&node, "link create east-west --source east --destination west --all")?;
        let compare = |node: &Node| {
            for (topic, ..) in topics {
                wait_until(topic, LIMIT, || {
                    let shown = run(node, &format!("mirror describe {topic} --link east-west"))?;
                    has(&shown, &["ACTIVE"])?;
                    let [mirrored, expected] = [read(&west, topic)?, read(&east, topic)?];
                    ensure!(
                        mirrored == expected,
                        "{} of {} records: {shown}",
                        mirrored.len(),
                        expected.len()
                    );
                    Ok(())
                })?;
            }
            anyhow::Ok(())
        };
        compare(&node)?;

        // The restart compares the mirrors' last batches with old messages, and current batches follow them.
        node.sigterm()?;
        for (topic, ..) in topics {
            set_topic_config(&east, topic, FORMAT, "2.4")?;
            write(&east, topic, 3)?;
        }
        node.restart()?;
        compare(&node)?;
        run(&node, "verify --link east-west").map(drop)
    });
}
