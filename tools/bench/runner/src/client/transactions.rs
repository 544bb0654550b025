//! Transactions with one batch in each of their partitions, on a cluster with one broker.

use std::ops::Range;

use anyhow::{Result, ensure};
use harness::wait_until;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProducerId,
    TopicName, TransactionalId,
};
use test_client::batch::{self, BatchIdentity, Record};

use super::{Client, REQUEST_TIMEOUT, text};

const VERSION: i16 = 2;
const TRANSACTION_KEY: i8 = 1;
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;

impl Client {
    pub fn init_transactions(&mut self, id: &str) -> Result<BatchIdentity> {
        // The first of these requests creates `__transaction_state`.
        let find = FindCoordinatorRequest::default().with_key(text(id)).with_key_type(TRANSACTION_KEY);
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        wait_until("the producer has an id", REQUEST_TIMEOUT, || {
            self.0.call(VERSION, &find)?;
            let response = self.0.call(VERSION, &init)?;
            ensure!(response.error_code == 0, "error {}", response.error_code);
            Ok(BatchIdentity {
                producer_id: response.producer_id.0,
                producer_epoch: response.producer_epoch,
                base_sequence: 0,
            })
        })
    }

    /// Opens a transaction with these records, and returns the request that commits it.
    pub fn open_transaction(
        &mut self,
        id: &str,
        (topic, partitions): (&str, Range<i32>),
        records: &[Record],
    ) -> Result<EndTxnRequest> {
        let identity = self.init_transactions(id)?;
        let id = TransactionalId(text(id));
        let added = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions.clone().collect());
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(ProducerId(identity.producer_id))
            .with_v3_and_below_producer_epoch(identity.producer_epoch)
            .with_v3_and_below_topics(vec![added]);
        let results = self.0.call(VERSION, &add)?.results_by_topic_v3_and_below;
        for result in results.iter().flat_map(|topic| &topic.results_by_partition) {
            ensure!(result.partition_error_code == 0, "add {topic}: error {}", result.partition_error_code);
        }
        let batch = batch::write_with(batch::TRANSACTIONAL, records, identity);
        let data = PartitionProduceData::default().with_records(Some(batch));
        self.send(topic, partitions.map(|index| data.clone().with_index(index)).collect(), Some(id.clone()))?;
        Ok(EndTxnRequest::default()
            .with_transactional_id(id)
            .with_producer_id(ProducerId(identity.producer_id))
            .with_producer_epoch(identity.producer_epoch)
            .with_committed(true))
    }

    pub fn end_transaction(&mut self, request: &EndTxnRequest) -> Result<()> {
        let code = self.0.call(VERSION, request)?.error_code;
        ensure!(code == 0, "end a transaction: error {code}");
        Ok(())
    }
}
