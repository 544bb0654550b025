//! Runs embedded clusters as processes. The benchmark creates many topics in them, writes one record to every
//! partition, and reads all records back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use harness::poll_until;
use harness::support::ports::PortLease;
use harness::support::process::{Process, log_tail, signal_pid};
use harness::verify::wire::{Api, Connection, Cursor, Metadata, put_string};
use rustix::process::Signal;
use test_client::batch::{self, BatchIdentity, HEADER_BYTES, Record};

use crate::client::Client;

const PRODUCE: Api = Api { name: "Produce", key: 0, version: 7 };
const FETCH: Api = Api { name: "Fetch", key: 1, version: 4 };
const LIST_OFFSETS: Api = Api { name: "ListOffsets", key: 2, version: 2 };

const BROKERS: u16 = 3;
const READY_LIMIT: Duration = Duration::from_secs(10);
const READY_POLL: Duration = Duration::from_millis(20);
/// Requests name thousands of partitions, and the machine is busy.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT_MS: i32 = 60_000;
const PORT_TRIES_MAX: usize = 100;
const LATEST: i64 = -1;
/// The fetch limits for a response and, below, for a partition. A partition holds a few hundred bytes.
const RESPONSE_BYTES_MAX: i32 = 50 << 20;
const PARTITION_BYTES_MAX: i32 = 64 << 10;

/// A topic name and a partition index.
pub type PartitionName = (String, i32);

/// The process of one cluster. Dropping the value stops the process.
pub struct ClusterProcess {
    process: Process,
    _ports: Vec<PortLease>,
    pub bootstrap: String,
    brokers: BTreeMap<i32, Connection>,
    /// The partitions, grouped by leader and then by topic.
    partitions_by_leader: BTreeMap<i32, BTreeMap<String, Vec<i32>>>,
}

impl ClusterProcess {
    pub fn start(name: &str, serve: &Path, directory: &Path) -> Result<ClusterProcess> {
        Self::start_with(name, serve, directory, BROKERS, false)
    }

    pub fn start_with(
        name: &str,
        serve: &Path,
        directory: &Path,
        brokers: u16,
        has_acls: bool,
    ) -> Result<ClusterProcess> {
        let ports = consecutive_ports(brokers)?;
        let mut command = Command::new(serve);
        command.args([&ports[0].port().to_string(), name, &brokers.to_string()]).env("RUST_LOG", "warn");
        command.args(has_acls.then_some("--acls"));
        let mut process = Process::spawn(name, command, &directory.join(format!("{name}.log")))?;
        let bootstrap = ports.iter().map(|port| port.address().to_string()).collect::<Vec<_>>().join(",");
        let mut opened = None;
        poll_until(READY_LIMIT, READY_POLL, || {
            opened = Some(Connection::open(ports[0].address(), REQUEST_TIMEOUT));
            opened.as_ref().is_some_and(Result::is_ok).then_some(())
        });
        process.check_running()?;
        let mut first = opened.context("never tried")?.with_context(|| log_tail(process.log()))?;
        let found = Metadata::fetch(&mut first, &[])?;
        let open = |broker: &harness::verify::wire::Broker| {
            Ok((broker.id, Connection::open(broker.address, REQUEST_TIMEOUT)?))
        };
        let brokers = found.brokers.iter().map(open).collect::<Result<_>>()?;
        Ok(ClusterProcess {
            process,
            _ports: ports,
            bootstrap,
            brokers,
            partitions_by_leader: BTreeMap::new(),
        })
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Asks the process for its count of requests, which it writes to its log.
    pub fn requests(&self) -> Result<u64> {
        let counts = || -> Option<Vec<u64>> {
            let log = std::fs::read_to_string(self.process.log()).ok()?;
            Some(
                log.lines().filter_map(|line| line.strip_suffix(" control requests")?.parse().ok()).collect(),
            )
        };
        let earlier = counts().context("read the cluster's log")?.len();
        signal_pid(self.pid(), Signal::USR1)?;
        poll_until(REQUEST_TIMEOUT, READY_POLL, || counts()?.get(earlier).copied())
            .context("the cluster prints no count")
    }

    pub fn create_topics(&self, topics: &[(String, i32)]) -> Result<()> {
        let first = self.bootstrap.split(',').next().unwrap_or_default();
        let mut client = Client::open(first)?;
        topics.iter().try_for_each(|(topic, partitions)| client.create_topic(topic, *partitions))
    }

    /// Reads the partition leaders. Returns false if a topic or partition does not exist yet.
    pub fn refresh_leaders(&mut self, topics: &[(String, i32)]) -> Result<bool> {
        let names: Vec<&str> = topics.iter().map(|(name, _)| name.as_str()).collect();
        let connection = self.brokers.values_mut().next().context("no broker")?;
        let found = Metadata::fetch(connection, &names)?;
        self.partitions_by_leader.clear();
        for (topic, partitions) in topics {
            let Some(found) = found.topics.get(topic).filter(|found| found.error_code == 0) else {
                return Ok(false);
            };
            if found.partitions.len() != usize::try_from(*partitions)? {
                return Ok(false);
            }
            for (partition, led) in &found.partitions {
                let topics = self.partitions_by_leader.entry(led.leader).or_default();
                topics.entry(topic.clone()).or_default().push(*partition);
            }
        }
        Ok(true)
    }

    /// Appends a record of this age to every partition, with one request per broker. Returns the new log end offset.
    pub fn append_everywhere(&mut self, round: u32, age: Duration) -> Result<i64> {
        let mut end = 0;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).context("read the clock")?;
        let then_ms = i64::try_from(now.saturating_sub(age).as_millis()).context("beyond all time")?;
        self.request_all_leaders(
            PRODUCE,
            |_| true,
            |body| {
                put_string(body, None); // transactional_id
                body.extend((-1i16).to_be_bytes()); // acks: all
                body.extend(REQUEST_TIMEOUT_MS.to_be_bytes());
            },
            |body, topic, partition| {
                let batch = batch(&format!("{topic}/{partition}/{round}"), then_ms);
                body.extend((batch.len() as i32).to_be_bytes());
                body.extend(batch);
            },
            |response, _| {
                each_partition(&mut Cursor::new(response), |cursor, topic, partition| {
                    let code = cursor.i16()?;
                    end = end.max(cursor.i64()? + 1);
                    cursor.take(2 * size_of::<i64>())?; // append time, log start
                    ensure!(code == 0, "{topic}-{partition}: Produce answers error {code}");
                    Ok(())
                })
            },
        )?;
        Ok(end)
    }

    /// Log ends of all partitions.
    pub fn ends(&mut self) -> Result<BTreeMap<PartitionName, i64>> {
        let mut ends = Vec::new();
        self.each_end(|_| true, |topic, partition, end| ends.push(((topic.to_owned(), partition), end)))?;
        Ok(ends.into_iter().collect())
    }

    /// Returns the selected topics that have a partition whose log end offset is below `end`.
    pub fn lagging_topics(
        &mut self,
        end: i64,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<BTreeSet<String>> {
        let mut behind = BTreeSet::new();
        self.each_end(is_selected, |topic, _, found| {
            if found < end && !behind.contains(topic) {
                behind.insert(topic.to_owned());
            }
        })?;
        Ok(behind)
    }

    fn each_end(
        &mut self,
        is_selected: impl Fn(&str) -> bool,
        mut each: impl FnMut(&str, i32, i64),
    ) -> Result<()> {
        self.request_all_leaders(
            LIST_OFFSETS,
            is_selected,
            |body| {
                body.extend((-1i32).to_be_bytes()); // replica_id: a client
                body.push(0); // read uncommitted
            },
            |body, _, _| body.extend(LATEST.to_be_bytes()),
            |response, _| {
                let mut cursor = Cursor::new(response);
                cursor.i32()?; // throttle_time_ms
                each_partition(&mut cursor, |cursor, topic, partition| {
                    let code = cursor.i16()?;
                    cursor.i64()?; // timestamp
                    let end = cursor.i64()?;
                    ensure!(code == 0, "{topic}-{partition}: ListOffsets answers error {code}");
                    each(topic, partition, end);
                    Ok(())
                })
            },
        )
    }

    /// Returns the records of every partition, without the batch headers that a mirror rewrites.
    pub fn contents(&mut self) -> Result<BTreeMap<PartitionName, Vec<u8>>> {
        let mut contents = BTreeMap::new();
        self.request_all_leaders(
            FETCH,
            |_| true,
            |body| {
                body.extend((-1i32).to_be_bytes()); // replica_id: a client
                body.extend(0i32.to_be_bytes()); // max_wait_ms
                body.extend(0i32.to_be_bytes()); // min_bytes
                body.extend(RESPONSE_BYTES_MAX.to_be_bytes());
                body.push(0); // read uncommitted
            },
            |body, _, _| {
                body.extend(0i64.to_be_bytes()); // fetch_offset
                body.extend(PARTITION_BYTES_MAX.to_be_bytes());
            },
            |response, _| {
                let mut cursor = Cursor::new(response);
                cursor.i32()?; // throttle_time_ms
                each_partition(&mut cursor, |cursor, topic, partition| {
                    let code = cursor.i16()?;
                    cursor.take(2 * size_of::<i64>())?; // high watermark, last stable offset
                    cursor.list(|cursor| cursor.take(2 * size_of::<i64>()).map(drop))?; // aborted
                    ensure!(code == 0, "{topic}-{partition}: Fetch answers error {code}");
                    let records = records_of(cursor.bytes()?.unwrap_or_default())?;
                    contents.insert((topic.to_owned(), partition), records);
                    Ok(())
                })
            },
        )?;
        Ok(contents)
    }

    /// Sends each broker one request for all partitions of the selected topics that it leads.
    fn request_all_leaders(
        &mut self,
        api: Api,
        is_selected: impl Fn(&str) -> bool,
        head: impl Fn(&mut Vec<u8>),
        part: impl Fn(&mut Vec<u8>, &str, i32),
        mut take: impl FnMut(&[u8], i32) -> Result<()>,
    ) -> Result<()> {
        for (broker, topics) in &self.partitions_by_leader {
            let connection =
                self.brokers.get_mut(broker).with_context(|| format!("{broker} leads and isn't there"))?;
            let mut body = Vec::new();
            head(&mut body);
            let topics: Vec<_> = topics.iter().filter(|(topic, _)| is_selected(topic)).collect();
            body.extend((topics.len() as i32).to_be_bytes());
            for (topic, partitions) in topics {
                put_string(&mut body, Some(topic));
                body.extend((partitions.len() as i32).to_be_bytes());
                for partition in partitions {
                    body.extend(partition.to_be_bytes());
                    part(&mut body, topic, *partition);
                }
            }
            let response = connection.call(api, &body)?;
            take(&response, *broker).with_context(|| format!("{} of broker {broker}", api.name))?;
        }
        Ok(())
    }
}

/// Calls `each` for every partition in a response's nested lists of topics and partitions.
fn each_partition<'a>(
    cursor: &mut Cursor<'a>,
    mut each: impl FnMut(&mut Cursor<'a>, &str, i32) -> Result<()>,
) -> Result<()> {
    cursor.list(|cursor| {
        let topic = cursor.string()?.context("a topic without a name")?;
        cursor.list(|cursor| {
            let partition = cursor.i32()?;
            each(cursor, &topic, partition)
        })
    })?;
    Ok(())
}

/// Leases the consecutive ports that `serve` needs.
fn consecutive_ports(count: u16) -> Result<Vec<PortLease>> {
    for _ in 0..PORT_TRIES_MAX {
        let first = PortLease::take()?;
        let others = (1..count).map(|index| PortLease::fixed(first.port() + index));
        if let Ok(others) = others.collect::<Result<Vec<_>>>() {
            return Ok(std::iter::once(first).chain(others).collect());
        }
    }
    bail!("no {count} free ports in a row found")
}

/// A batch of one record without a key.
fn batch(value: &str, now_ms: i64) -> Vec<u8> {
    batch::write(&[Record::new(now_ms, value)], BatchIdentity::NONE).into()
}

/// Returns the base offset and the encoded records of each batch, concatenated.
fn records_of(mut batches: &[u8]) -> Result<Vec<u8>> {
    let mut records = Vec::new();
    while !batches.is_empty() {
        let mut cursor = Cursor::new(batches);
        let offset = cursor.i64()?;
        let length = usize::try_from(cursor.i32()?).context("a batch of a negative length")? + 12;
        let batch = batches.get(HEADER_BYTES..length).context("a batch that isn't whole")?;
        records.extend(offset.to_be_bytes());
        records.extend(batch);
        batches = &batches[length..];
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_comparison_ignores_batch_headers() {
        let (mut one, two) = (batch("a/0/1", 7), batch("a/0/2", 8));
        let records = records_of(&[one.clone(), two].concat()).unwrap();
        assert_eq!(records.iter().filter(|byte| **byte == b'a').count(), 2);
        one[43..57].fill(3);
        assert_eq!(records_of(&one).unwrap(), records_of(&batch("a/0/1", 9)).unwrap());
        assert_ne!(records_of(&one).unwrap(), records_of(&batch("a/0/3", 7)).unwrap());
        one.pop();
        assert!(records_of(&one).is_err());
    }
}
