//! The steps of a transaction that also commits consumer offsets.

use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, GroupId, ProducerId, TxnOffsetCommitRequest};
use test_client::batch::Record;

use super::TransactionalProducer;
use crate::env::clusters::{Side, topic_name};
use crate::model::group_offsets::source_metadata;
use crate::model::journal::{Place, Read, Write};
use crate::model::source_topic::SourceTopic;
use crate::workload::producer::any_broker;

const VERSION: i16 = 3;

impl TransactionalProducer {
    /// Gets a new epoch, however long that takes. The previous transaction is complete afterwards.
    pub async fn restart(&mut self) {
        while !self.init_producer_id().await {}
    }

    /// Takes the epoch with which a coordinator of transaction version 2 has ended the transaction.
    pub fn bump_epoch(&mut self) {
        self.identity = self.identity.map(|(producer_id, epoch)| (producer_id, epoch + 1));
    }

    /// Opens a transaction with these batches and offsets. After a failure, the producer must restart.
    pub async fn process(&mut self, reads: &[Read], batches: &[(Place, Vec<Record>)]) -> Option<Vec<Write>> {
        let mut parts = Vec::new();
        for ((topic, partition), records) in batches {
            let key = ((*topic).to_owned(), *partition);
            let new = || self.shared.producer(&SourceTopic::plain(topic, self.plan.pause), *partition);
            self.partition_producers.entry(key.clone()).or_insert_with(new);
            parts.push((key, records.clone()));
        }
        self.reset_sequences();
        self.add_partitions(&parts.iter().map(|(key, _)| key.clone()).collect()).await.then_some(())?;
        let mut writes = Vec::new();
        for ((place, records), (_, position, _)) in batches.iter().zip(self.send(&parts).await?) {
            for (offset, record) in (position.base_offset..).zip(records) {
                writes.push(Write { place: *place, offset, key: record.key.clone().unwrap_or_default() });
            }
        }
        for of_group in reads.chunk_by(|one, other| one.group == other.group) {
            self.send_offsets(of_group).await?;
        }
        Some(writes)
    }

    async fn send_offsets(&mut self, reads: &[Read]) -> Option<()> {
        let ((producer_id, epoch), group) = (self.identity?, GroupId(reads.first()?.group.into()));
        let add = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(epoch)
            .with_group_id(group.clone());
        let mut connection = self.coordinator().await?;
        connection.call(VERSION, &add).await.ok().filter(|response| response.error_code == 0)?;
        self.coordinator = Some(connection);
        let topics = reads.iter().map(|Read { place: (topic, partition), offsets, .. }| {
            let row = TxnOffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(offsets.end)
                .with_committed_metadata(Some(source_metadata(offsets.end, 0).into()));
            TxnOffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(vec![row])
        });
        let commit = &TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(epoch)
            .with_group_id(group)
            .with_topics(topics.collect());
        any_broker(Side::Source, |mut connection| async move {
            let response = connection.call(VERSION, commit).await.ok()?;
            (response.topics.first()?.partitions.first()?.error_code == 0).then_some(())
        })
        .await
    }
}
