//! The company's past, and the events that happen without regard to Lockstep.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{add_partitions, delete_records};
use tests::kafka::groups;
use tests::load::now_ms;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::clients::{self, Record, Writer};
use super::ledger::Partition;
use super::names::*;
use super::read_only::STANDBY_GRANT;
use super::script::{Authorizer, Role};
use super::shop::Shop;
use super::site::{Site, repeat_request};
use super::{CALL_LIMIT, Company, EAST, LIMIT, WEST};

/// A write puts this many records into each partition. Most share a key, so that compaction leaves gaps.
pub const BATCH_RECORDS: i64 = 4;
const ARCHIVE_AGE_MS: i64 = 90 * 24 * 3_600_000;
const HIGH_OFFSET: i64 = 1_000_000_000_000;
pub const PARTITIONS_MAX: usize = 5;

impl Company {
    pub fn create_past(&mut self) -> Result<()> {
        let [east, west] = &self.sites;
        east.grant(&[&SOURCE_GRANTS[..], &LASTING_GRANTS, &EAST_GRANTS, &self.past.grants].concat())?;
        self.granted[EAST].extend(&self.past.grants);
        if self.past.authorizers[WEST] != Authorizer::WithoutAcls {
            west.grant(&[&DESTINATION_GRANTS[..], &WEST_GRANTS, &[STANDBY_GRANT]].concat())?;
        }
        for (index, site) in self.sites.iter().enumerate() {
            let mut topics = if self.past.has_infrastructure { INFRASTRUCTURE.to_vec() } else { Vec::new() };
            topics.push(TWIN_TOPIC);
            if index == WEST {
                topics.push(LOCAL_TOPIC);
            }
            for topic in topics {
                site.create_topic(topic, 1)?;
                let written = self.write_batch(site, topic, now_ms())?;
                self.local_records[index].extend(written);
            }
        }
        // The first group makes a cluster create its offsets topic.
        wait_until("west has a group", LIMIT, || {
            groups::commit_offsets(&west.bootstrap(), "west-reader", LOCAL_TOPIC, &[(0, 1)])
        })?;
        for topic in [&LASTING_TOPICS[..], &self.past.topics].concat() {
            match topic {
                ARCHIVE => self.create_topic(topic, 1)?,
                _ if self.past.has_high_offsets && LASTING_TOPICS.contains(&topic) => {
                    self.create_old_topic(topic)?
                }
                _ => self.create_topic(topic, 2)?,
            }
        }
        self.ledger.add(self.write_batch(self.active(), ARCHIVE, now_ms() - ARCHIVE_AGE_MS)?);
        self.work()?;
        for topic in [ORDERS, "pay.ledger"] {
            self.purge(topic, Partition::end)?;
        }
        self.consume(GROUPS[0], &Vec::from_iter(self.ledger.topics.keys().copied()))?;
        self.consume(GROUPS[1], &[ORDERS])?;
        self.work()?;
        self.start_shop()
    }

    /// Creates a topic whose first partition starts at a high offset.
    fn create_old_topic(&mut self, topic: Name) -> Result<()> {
        self.active().kafka.prepare_directory(topic, 0, HIGH_OFFSET)?;
        self.create_topic(topic, 2)?;
        self.ledger.partition(topic, 0).start = HIGH_OFFSET;
        Ok(())
    }

    pub fn start_shop(&mut self) -> Result<()> {
        self.shop = Some(Shop::start(self.active(), self.next_serial())?);
        Ok(())
    }

    pub fn stop_shop(&mut self) -> Result<()> {
        if let Some(shop) = self.shop.take() {
            self.ledger.add_report(shop.stop()?);
        }
        Ok(())
    }

    pub fn next_serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }

    fn send_batch(&self, writer: &Writer, topic: &str, partition: i32, time_ms: i64) -> Result<()> {
        (0..BATCH_RECORDS).try_for_each(|number| {
            let value = format!("record-{}", self.next_serial());
            let key = if number == 0 { &value } else { "latest" };
            writer
                .send(BaseRecord::to(topic).partition(partition).key(key).payload(&*value).timestamp(time_ms))
        })
    }

    fn write_batch(&self, site: &Site, topic: &str, time_ms: i64) -> Result<Vec<Record>> {
        let writer = Writer::new(site.super_user())?;
        self.send_batch(&writer, topic, 0, time_ms)?;
        writer.acknowledged()
    }

    fn write_partitions(&self, writer: &Writer, topics: &[Name]) -> Result<Vec<Record>> {
        for topic in topics {
            for (partition, _) in (0..).zip(&self.ledger.topics[topic].partitions) {
                self.send_batch(writer, topic, partition, now_ms())?;
            }
        }
        writer.acknowledged()
    }

    /// Writes to every partition. A transactional topic gets an aborted and a committed transaction.
    pub fn write(&mut self, topics: &[Name]) -> Result<()> {
        let (transactional, plain): (Vec<Name>, Vec<Name>) =
            topics.iter().partition(|topic| is_transactional(topic));
        self.ledger.add(self.write_partitions(&Writer::new(self.active().super_user())?, &plain)?);
        if transactional.is_empty() {
            return Ok(());
        }
        let mut config = self.active().user(CASHIER);
        config.set("transactional.id", "pay.writer");
        let writer = Writer::new(config)?;
        wait_until("the cashier signs in", LIMIT, || {
            Ok(writer.0.client().fetch_metadata(None, CALL_LIMIT)?)
        })?;
        writer.0.init_transactions(LIMIT).context("the cashier starts")?;
        writer.0.begin_transaction()?;
        self.write_partitions(&writer, &transactional)?;
        writer.0.abort_transaction(LIMIT)?;
        writer.0.begin_transaction()?;
        let written = self.write_partitions(&writer, &transactional)?;
        writer.0.commit_transaction(LIMIT)?;
        // No group can read the records before their markers are written.
        let mut reader = RawReader::new(&self.active().bootstrap())?;
        for record in written.iter().step_by(BATCH_RECORDS as usize) {
            wait_until("the transaction has ended", LIMIT, || {
                anyhow::ensure!(reader.last_stable_offset(&record.topic, record.partition)? > record.offset);
                Ok(())
            })?;
        }
        self.ledger.add(written);
        Ok(())
    }

    /// A topic that was created empty stays empty.
    pub fn work(&mut self) -> Result<()> {
        let topics = self.ledger.topics.keys().copied().filter(|topic| !self.empty_topics.contains(topic));
        self.write(&Vec::from_iter(topics))?;
        // The last group is used once and then lies idle.
        GROUPS[..2].iter().try_for_each(|group| self.consume(group, &self.topics_of(group)))
    }

    pub fn write_stray(&mut self, topic: Name) -> Result<()> {
        self.ledger.single_copies.extend(self.write_batch(self.standby(), topic, now_ms())?);
        Ok(())
    }

    pub fn create_topic(&mut self, topic: Name, partitions: i32) -> Result<()> {
        self.delete_topic(topic)?;
        self.ledger.create(topic, partitions);
        self.active().create_topic(topic, partitions)
    }

    pub fn delete_topic(&mut self, topic: Name) -> Result<()> {
        self.empty_topics.remove(topic);
        self.ledger.delete(topic, !self.is_stopped);
        self.active().delete_topic(topic)
    }

    pub fn grow(&mut self, topic: Name) -> Result<()> {
        let partitions = &mut self.ledger.topics.get_mut(topic).context(topic)?.partitions;
        partitions.push(Partition::default());
        let count = partitions.len();
        repeat_request("the topic has grown", "InvalidPartitions", || {
            add_partitions(&self.active().bootstrap(), topic, count)
        })?;
        self.active().wait_partitions(topic, count.try_into()?)
    }

    pub fn purge(&mut self, topic: Name, new_start: fn(&Partition) -> i64) -> Result<()> {
        let mut starts = Vec::new();
        for (number, partition) in
            (0..).zip(&mut self.ledger.topics.get_mut(topic).context(topic)?.partitions)
        {
            partition.start = partition.start.max(new_start(partition));
            partition.last_left_behind = None;
            starts.push((number, partition.start));
            self.ledger.single_copies.retain(|record| {
                record.topic != topic || record.partition != number || record.offset >= partition.start
            });
        }
        wait_until("the records are deleted", LIMIT, || {
            delete_records(&self.active().bootstrap(), topic, &starts)
        })
    }

    pub fn configure(&self, topic: Name, config: Name) -> Result<()> {
        let (key, value) = config.split_once('=').context(config)?;
        wait_until("the config is set", LIMIT, || {
            set_topic_config(&self.active().bootstrap(), topic, key, value)
        })
    }

    pub fn topics_of(&self, group: Name) -> Vec<Name> {
        let has_offset =
            |partition: &Partition| partition.positions.get(group).is_some_and(|at| at.committed.is_some());
        let topics = self.ledger.topics.iter().filter(|(_, topic)| topic.partitions.iter().any(has_offset));
        topics.map(|(name, _)| *name).collect()
    }

    /// Lets the group read half of its backlog, so that both a skip and a repetition would show.
    pub fn consume(&mut self, group: Name, topics: &[Name]) -> Result<()> {
        self.commit(group, topics, |partition, committed| {
            let from = committed.unwrap_or(0).max(partition.start);
            from + (partition.end() - from).max(0) / 2
        })
    }

    pub fn reset_group(&mut self, group: Name) -> Result<()> {
        self.commit(group, &self.topics_of(group), |partition, _| partition.start)
    }

    fn commit(
        &mut self,
        group: Name,
        topics: &[Name],
        next: fn(&Partition, Option<i64>) -> i64,
    ) -> Result<()> {
        let mut offsets = TopicPartitionList::new();
        for topic in topics {
            for (number, partition) in
                (0..).zip(&mut self.ledger.topics.get_mut(topic).context(*topic)?.partitions)
            {
                let mut position = partition.positions.get(group).copied().unwrap_or_default();
                let offset = next(partition, position.committed);
                if position.committed.is_some_and(|committed| offset < committed) {
                    position.unread = offset;
                }
                position.read_to(offset);
                position.committed = Some(offset);
                position.leftover = None;
                partition.positions.insert(group, position);
                offsets.add_partition_offset(topic, number, Offset::Offset(offset))?;
            }
        }
        if topics.is_empty() { Ok(()) } else { clients::commit(self.active(), group, &offsets) }
    }

    pub fn delete_group(&mut self, group: Name) -> Result<()> {
        let partitions = self.ledger.topics.values_mut().flat_map(|topic| &mut topic.partitions);
        for position in partitions.filter_map(|partition| partition.positions.get_mut(group)) {
            position.committed = None;
            position.leftover = None;
            position.unread = 0;
            position.is_confirmed = false;
        }
        if self.is_stopped {
            self.ledger.deleted_without_link.insert(group);
        }
        repeat_request("the group is deleted", "GroupIdNotFound", || {
            groups::delete(&self.active().bootstrap(), group)
        })
    }

    pub fn toggle_grant(&mut self, grant: Name) -> Result<()> {
        let exists = self.active().acls()?.contains(&acls_of(grant)[0]);
        eprintln!("    {} {} it", self.active().name, if exists { "revokes" } else { "grants" });
        self.ledger.changed_grants.insert(grant);
        if exists {
            self.ledger.revoked_grants.insert(grant);
        } else {
            self.granted[self.active].insert(grant);
        }
        self.active().set_grants(&[grant], !exists)
    }

    pub fn add_user(&mut self, user: Name) -> Result<()> {
        self.ledger.new_users.insert(user);
        self.active().add_user(user)?;
        self.active().grant(&[&format!("ALLOW User:{user} READ TOPIC LITERAL {ORDERS}")])
    }

    pub fn stall_broker(&mut self, role: Role, time: Duration) -> Result<()> {
        let site = self.site_mut(role);
        site.kafka.pause(1)?;
        thread::sleep(time);
        site.kafka.resume(1)?;
        site.wait_recovered()
    }

    pub fn restart_broker(&mut self, role: Role) -> Result<()> {
        let site = self.site_mut(role);
        site.kafka.kill(site.brokers)?;
        site.kafka.restart(site.brokers)?;
        site.wait_recovered()
    }
}
