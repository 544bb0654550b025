//! The application that always runs. As an ordinary user, it writes a trickle of orders, and reads them in a group.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow};
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::producer::BaseRecord;
use rdkafka::{Message, Offset, TopicPartitionList};

use super::clients::{Record, Writer, consumer};
use super::names::{ORDERS, SHIPPING, SHOP};
use super::site::Site;

const PAUSE: Duration = Duration::from_millis(700);
/// The shop's values have this prefix. Such a record may exist although it was not acknowledged.
pub const VALUE_PREFIX: &str = "order-";

/// What the shop has done since its last report.
#[derive(Default)]
pub struct Report {
    pub acknowledged: Vec<Record>,
    /// The offset after the last record that the group has read in each partition.
    pub read: BTreeMap<i32, i64>,
    pub committed: BTreeMap<i32, i64>,
}

pub struct Shop {
    writer: Arc<Writer>,
    report: Arc<Mutex<Report>>,
    /// The thread ends when this is dropped.
    running: Sender<()>,
    thread: JoinHandle<Result<()>>,
}

impl Shop {
    /// `serial` must differ for each start.
    pub fn start(site: &Site, serial: u64) -> Result<Self> {
        let writer = Arc::new(Writer::new(site.user(SHOP))?);
        let mut config = site.user(SHOP);
        config.set("session.timeout.ms", "10000");
        // By default, the member would leave a new partition unread for five minutes, and a blocking promotion waits for it.
        config.set("topic.metadata.refresh.interval.ms", "10000");
        let member = consumer(config, SHIPPING)?;
        member.subscribe(&[ORDERS])?;
        let report = Arc::new(Mutex::new(Report::default()));
        let (running, stopped) = mpsc::channel();
        let producer = Arc::downgrade(&writer);
        let shared = report.clone();
        let thread = thread::spawn(move || {
            let mut number = 0;
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                number += 1;
                let value = format!("{VALUE_PREFIX}{serial}-{number}");
                let order = BaseRecord::to(ORDERS).partition(number % 2).payload(&*value);
                if let Some(Err(error)) = producer.upgrade().map(|writer| writer.send(order)) {
                    eprintln!("    the shop cannot write: {error:#}");
                }
                let messages = std::iter::from_fn(|| member.poll(Duration::from_millis(5))).flatten();
                let read: BTreeMap<_, _> =
                    messages.map(|found| (found.partition(), found.offset() + 1)).collect();
                let mut offsets = TopicPartitionList::new();
                for (partition, offset) in &read {
                    offsets.add_partition_offset(ORDERS, *partition, Offset::Offset(*offset))?;
                }
                shared.lock().expect("no thread panics").read.extend(&read);
                if !read.is_empty() && member.commit(&offsets, CommitMode::Sync).is_ok() {
                    shared.lock().expect("no thread panics").committed.extend(read);
                }
            }
            Ok(())
        });
        Ok(Self { writer, report, running, thread })
    }

    pub fn report(&self) -> Report {
        take_report(&self.report, &self.writer)
    }

    /// Stops the shop. Its member leaves the group.
    pub fn stop(self) -> Result<Report> {
        drop(self.running);
        self.thread.join().map_err(|_| anyhow!("the shop has panicked"))??;
        Ok(take_report(&self.report, &self.writer))
    }
}

fn take_report(report: &Mutex<Report>, writer: &Writer) -> Report {
    let report = std::mem::take(&mut *report.lock().expect("no thread panics"));
    Report { acknowledged: writer.take_deliveries().into_iter().flatten().collect(), ..report }
}
