//! A small Kafka client for the benchmarks. It creates and deletes topics and reads log end offsets. Only the
//! mirrors and `raw-path` read or write records.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::verify::wire::{Api, Connection, Cursor, put_string};

const LIST_OFFSETS: Api = Api { name: "ListOffsets", key: 2, version: 2 };
const CREATE_TOPICS: Api = Api { name: "CreateTopics", key: 19, version: 4 };
const DELETE_TOPICS: Api = Api { name: "DeleteTopics", key: 20, version: 1 };

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const BROKER_TIMEOUT_MS: i32 = 20_000;
/// A deleted topic's name is free again within a moment.
const RECREATE_TIMEOUT: Duration = Duration::from_secs(10);
const RECREATE_INTERVAL: Duration = Duration::from_millis(100);

const LATEST: i64 = -1;
const UNKNOWN_TOPIC: i16 = 3;
const TOPIC_ALREADY_EXISTS: i16 = 36;

/// A connection to a cluster's only broker.
pub struct Client(Connection);

impl Client {
    pub fn open(address: &str) -> Result<Client> {
        let address: SocketAddr =
            address.parse().with_context(|| format!("{address:?} is not an address"))?;
        Ok(Client(Connection::open(address, REQUEST_TIMEOUT)?))
    }

    pub fn create_topic(&mut self, topic: &str, partitions: i32) -> Result<()> {
        self.create_topic_with(topic, partitions, &[])
    }

    pub fn create_topic_with(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let mut body = 1i32.to_be_bytes().to_vec();
        put_string(&mut body, Some(topic));
        body.extend(partitions.to_be_bytes());
        body.extend(1i16.to_be_bytes()); // replication_factor
        body.extend(0i32.to_be_bytes()); // assignments
        body.extend((configs.len() as i32).to_be_bytes());
        for (key, value) in configs {
            put_string(&mut body, Some(key));
            put_string(&mut body, Some(value));
        }
        body.extend(BROKER_TIMEOUT_MS.to_be_bytes());
        body.push(0); // validate_only
        let deadline = Instant::now() + RECREATE_TIMEOUT;
        loop {
            let response = self.0.call(CREATE_TOPICS, &body)?;
            let mut cursor = Cursor::new(&response);
            cursor.i32()?; // throttle_time_ms
            let results = cursor.list(|cursor| Ok((cursor.string()?, cursor.i16()?, cursor.string()?)))?;
            let (_, code, message) = results.into_iter().next().context("an empty answer")?;
            match code {
                0 => return Ok(()),
                TOPIC_ALREADY_EXISTS if Instant::now() < deadline => std::thread::sleep(RECREATE_INTERVAL),
                code => bail!("create topic {topic}: error {code}: {}", message.unwrap_or_default()),
            }
        }
    }

    /// Deletes topics; one that isn't there is as good as deleted.
    pub fn delete_topics(&mut self, topics: &[String]) -> Result<()> {
        let mut body = i32::try_from(topics.len()).context("too many topics")?.to_be_bytes().to_vec();
        for topic in topics {
            put_string(&mut body, Some(topic));
        }
        body.extend(BROKER_TIMEOUT_MS.to_be_bytes());
        let response = self.0.call(DELETE_TOPICS, &body)?;
        let mut cursor = Cursor::new(&response);
        cursor.i32()?; // throttle_time_ms
        for (topic, code) in cursor.list(|cursor| Ok((cursor.string()?, cursor.i16()?)))? {
            ensure!(code == 0 || code == UNKNOWN_TOPIC, "delete topic {topic:?}: error {code}");
        }
        Ok(())
    }

    /// The log ends of all partitions added up; a partition that isn't there yet counts nothing.
    pub fn end_offset_sum(&mut self, topic: &str, partitions: i32) -> Result<i64> {
        let mut body = (-1i32).to_be_bytes().to_vec(); // replica_id: a client
        body.push(0); // read uncommitted
        body.extend(1i32.to_be_bytes());
        put_string(&mut body, Some(topic));
        body.extend(partitions.to_be_bytes());
        for partition in 0..partitions {
            body.extend(partition.to_be_bytes());
            body.extend(LATEST.to_be_bytes());
        }
        let response = self.0.call(LIST_OFFSETS, &body)?;
        let mut cursor = Cursor::new(&response);
        cursor.i32()?; // throttle_time_ms
        let topics = cursor.list(|cursor| {
            cursor.string()?;
            cursor.list(|cursor| {
                cursor.i32()?; // partition
                let code = cursor.i16()?;
                cursor.i64()?; // timestamp
                let end = cursor.i64()?;
                Ok(if code == 0 { end } else { 0 })
            })
        })?;
        Ok(topics.into_iter().flatten().sum())
    }
}
