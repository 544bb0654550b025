//! Runs exactly-once Kafka Streams applications that book numbered transfers (`tests/clients/java/Ledger.java`), and
//! counts the transfers that they have skipped or repeated.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::transactions::TransactionalProducer;
use super::{PROFILES, Profile, Record, Sender};
use crate::kafka::cluster::KafkaCluster;
use crate::kafka::ledger_process::spawn_ledgers;
use crate::support::process::Process;
use crate::verify::compare::{Side, latest_by_key};
use crate::verify::image::LogImage;
use crate::wait_until;

pub const PARTITIONS: i32 = 2;
/// This number is coprime to [`PARTITIONS`], so as many consecutive records of a partition cover every account.
pub const ACCOUNTS: i32 = 11;
const TRANSFER_INTERVAL: Duration = Duration::from_millis(50);
/// The load's numbers are below this one.
pub(super) const FIRST_CLOSING_TRANSFER: i32 = 1_000_000;

/// One application. Its id is also its group and the prefix of its topics.
#[derive(Clone, Copy, Debug)]
pub struct Ledger {
    pub id: &'static str,
}

/// The differences between the transfers of an input and their bookings. The default value means an exact match.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BookingErrors {
    pub skipped: usize,
    pub repeated: usize,
    pub without_input: usize,
}

impl BookingErrors {
    pub(super) fn count(input: &BTreeSet<i32>, bookings: &[i32]) -> Self {
        let booked: BTreeSet<i32> = bookings.iter().copied().collect();
        Self {
            skipped: input.difference(&booked).count(),
            repeated: bookings.len() - booked.len(),
            without_input: booked.difference(input).count(),
        }
    }
}

/// The comparison of an application's state and output with the input in the same cluster.
#[derive(Debug)]
pub struct LedgerAudit {
    pub transfers: usize,
    pub state: BookingErrors,
    pub output: BookingErrors,
}

impl Ledger {
    /// Runs the applications in one JVM, with an empty state directory.
    pub fn spawn(
        ledgers: &[Ledger],
        version: &str,
        parent: &Path,
        cluster: &KafkaCluster,
    ) -> Result<Process> {
        let directory = parent.join(format!("ledger-{}", cluster.name()));
        let ids: Vec<&str> = ledgers.iter().map(|ledger| ledger.id).collect();
        spawn_ledgers(&ids, version, &[], &cluster.bootstrap(), &directory)
    }

    pub fn input(self) -> String {
        format!("{}-in", self.id)
    }

    pub fn repartition(self) -> String {
        format!("{}-book-repartition", self.id)
    }

    pub fn changelog(self) -> String {
        format!("{}-book-changelog", self.id)
    }

    pub fn output(self) -> String {
        format!("{}-out", self.id)
    }

    /// Writes transfers at a steady rate.
    pub fn start_load(self, bootstrap: &str) -> Result<TransferLoad> {
        let sender = self.sender(bootstrap)?;
        Ok(TransferLoad::start(move |number| sender.send(number % PARTITIONS, &transfer(number))))
    }

    /// Leaves a transaction open in one partition of the changelog and in another of the output. Their mirrors stop
    /// there, while the application runs on.
    pub fn stall_results(self, bootstrap: &str) -> Result<()> {
        for (topic, partition) in [(self.changelog(), 0), (self.output(), 1)] {
            let mut producer = TransactionalProducer::new(bootstrap, &topic, &topic, PROFILES[1])?;
            producer.begin()?;
            producer.send(partition, &transfer(0))?;
            producer.flush()?;
        }
        Ok(())
    }

    /// Waits until the running application has processed its whole input, and compares its results with that input.
    pub fn audit(self, bootstrap: &str, limit: Duration) -> Result<LedgerAudit> {
        // One closing transfer follows all others on each path from an input partition to an account.
        let closing = FIRST_CLOSING_TRANSFER..FIRST_CLOSING_TRANSFER + PARTITIONS * ACCOUNTS;
        let sender = self.sender(bootstrap)?;
        closing.clone().try_for_each(|number| sender.send(number % PARTITIONS, &transfer(number)))?;
        sender.flush()?;
        let side = |topic| Side { name: self.id, bootstrap: bootstrap.to_owned(), topic };
        let closed = |booked: Vec<i32>| {
            ensure!(closing.clone().all(|number| booked.contains(&number)), "a closing transfer is missing");
            Ok(booked)
        };
        let (output, state) = wait_until(&format!("'{}' has processed its input", self.id), limit, || {
            let output = closed(read_numbers(&side(self.output()))?)?;
            let accounts = latest_by_key(&side(self.changelog()))?;
            Ok((output, closed(parse_numbers(accounts.into_values().map(|(_, list)| list))?)?))
        })?;
        let input: BTreeSet<i32> = read_numbers(&side(self.input()))?.into_iter().collect();
        Ok(LedgerAudit {
            transfers: input.len(),
            state: BookingErrors::count(&input, &state),
            output: BookingErrors::count(&input, &output),
        })
    }

    fn sender(self, bootstrap: &str) -> Result<Sender> {
        Sender::new(bootstrap, &self.input(), Profile { linger_ms: 1_000, ..PROFILES[1] }, Arc::default())
    }
}

/// A running producer of transfers, which also stops when it is dropped.
#[derive(Debug)]
pub struct TransferLoad {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<Result<()>>,
}

impl TransferLoad {
    pub(super) fn start(write: impl Fn(i32) -> Result<()> + Send + 'static) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            (0..FIRST_CLOSING_TRANSFER)
                .take_while(|_| stopped.recv_timeout(TRANSFER_INTERVAL) == Err(RecvTimeoutError::Timeout))
                .try_for_each(write)
        });
        Self { stop, thread }
    }

    /// Stops without waiting for acknowledgements, because the cluster may be gone.
    pub fn stop(self) -> Result<()> {
        drop(self.stop);
        self.thread.join().map_err(|_| anyhow!("the producer of transfers panicked"))?
    }
}

fn transfer(number: i32) -> Record {
    let (account, number) = (format!("account-{}", number % ACCOUNTS), number.to_string());
    Record { key: Some(account.into()), value: Some(number.into()), ..Record::default() }
}

/// Returns the numbers in a topic's committed records.
pub(super) fn read_numbers(side: &Side) -> Result<Vec<i32>> {
    let records = LogImage::read_all(side)?.into_iter().flat_map(|image| image.records.into_values());
    parse_numbers(records.map(|record| record.value.unwrap_or_default()))
}

fn parse_numbers(lists: impl Iterator<Item = Vec<u8>>) -> Result<Vec<i32>> {
    let mut numbers = Vec::new();
    for list in lists {
        for number in String::from_utf8(list)?.split(',') {
            numbers.push(number.parse().with_context(|| format!("{number:?} is not a transfer"))?);
        }
    }
    Ok(numbers)
}
