//! The source cluster and its backlogs, which all cells of a run share.

use anyhow::Result;
use harness::kafka::cluster::KafkaConfig;
use harness::support::namespace::Namespace;
use test_client::batch::{self, BatchIdentity, Record};

use super::matrix::{Batches, name};
use crate::capped::brokers::Brokers;
use crate::capped::network::{Line, Network, routing_namespace};
use crate::client::{Client, zeroed_record};

/// Three nodes and three brokers share these partitions evenly.
pub const PARTITIONS: i32 = 12;
const VALUE_BYTES: usize = 1024;

pub struct Source {
    pub brokers: Brokers,
    pub line: Line,
    pub namespace: Namespace,
}

/// A topic that every mirror copies from its start.
pub struct Backlog {
    pub topic: String,
    /// The bytes of a batch, divided by its records.
    pub record_bytes: f64,
    pub bytes: f64,
}

impl Source {
    pub fn start(network: &Network, config: KafkaConfig) -> Result<Self> {
        let namespace = routing_namespace()?;
        let line = network.attach(&namespace)?;
        let brokers = namespace.run(|| Brokers::start(config, &[line.host], None))?;
        Ok(Self { brokers, line, namespace })
    }

    /// Opens a connection that bypasses the line.
    pub fn admin(&self) -> Result<Client> {
        self.namespace.run(|| Client::open(self.brokers.address()))
    }

    pub fn load(&self, batches: Batches, bytes_min: u64) -> Result<Backlog> {
        let records = batch_records(batches)?;
        let batch_bytes = batch::write(&records, BatchIdentity::NONE).len() as u64;
        let round_bytes = batch_bytes * PARTITIONS as u64;
        let rounds = bytes_min.div_ceil(round_bytes);
        let (mut admin, topic) = (self.admin()?, name(batches));
        admin.create_topic(&topic, PARTITIONS)?;
        admin.await_leaders(&topic, PARTITIONS)?;
        (0..rounds).try_for_each(|_| admin.produce_to_each(&topic, 0..PARTITIONS, &records))?;
        let record_bytes = batch_bytes as f64 / records.len() as f64;
        Ok(Backlog { topic, record_bytes, bytes: (rounds * round_bytes) as f64 })
    }
}

/// Returns as many records as fit into a batch of that size.
fn batch_records(batches: Batches) -> Result<Vec<Record>> {
    let count = match batches {
        Batches::Small => 15,
        Batches::Large => 967,
    };
    Ok(vec![zeroed_record(VALUE_BYTES)?; count])
}
