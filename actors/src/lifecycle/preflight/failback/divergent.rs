//! Reads the records that only a mirror's former source has, so that a user can export them before the topic
//! is deleted.

use api_model::TransactionOutcome;
use catalog::Catalog;
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::log::topic_partition;
use futures_util::future::BoxFuture;
use kafka::Error;
use kafka::api::fetch::{self, FetchPosition};
use kafka::api::offsets;
use kafka::record::records::{Records, decompress};
use kafka::record::transactional::{AbortedTxn, Role, roles};

use super::FailbackRoute;
use crate::lifecycle::preflight::{PreflightError, source_topic, unreachable};

/// The byte limit of one fetch. A broker still returns a larger batch whole.
const READ_BYTES: i32 = 1024 * 1024;
/// The byte limit for the keys, values and headers in one response. A single larger record is still returned.
const RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// A record as it is stored in the log. It may belong to an aborted or open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub transaction: Option<TransactionOutcome>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportedRecordPage {
    pub records: Vec<ExportedRecord>,
    /// The offset at which the next read starts.
    pub next_offset: i64,
    pub high_watermark: i64,
    pub partitions: u32,
}

/// Reads one page of records from a partition of the former source, starting at offset `from`.
///
/// # Errors
/// Returns a [`PreflightError`] if the partition cannot be read.
pub fn read<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    FailbackRoute { stopped, back, .. }: FailbackRoute<'a>,
    partition: u32,
    from: i64,
) -> BoxFuture<'a, Result<ExportedRecordPage, PreflightError>> {
    Box::pin(async move {
        let client = clients.destination(catalog, back)?;
        let name = format!("cluster '{}'", back.destination);
        let topic = source_topic(&client, &name, &stopped.source_topic).await?;
        let at = topic_partition(&stopped.source_topic, partition);
        let Some((leader, leader_epoch)) =
            topic.partitions.get(&at.partition).and_then(|found| Some((found.leader?, found.leader_epoch)))
        else {
            let message = format!("{}[{partition}] has no partition leader", at.topic);
            return Err(PreflightError::Unreachable { cluster: name, message });
        };
        let partitions = topic.partitions.len() as u32;
        let read = async {
            let connection = client.control(leader).await?;
            let ends = offsets::log_ends(&connection, &at.topic, at.partition, leader_epoch).await?;
            let offset = from.max(ends.start_offset);
            if offset >= ends.high_watermark {
                return Ok(Ok(ExportedRecordPage {
                    records: Vec::new(),
                    next_offset: offset,
                    high_watermark: ends.high_watermark,
                    partitions,
                }));
            }
            let position =
                FetchPosition { topic_id: topic.topic_id, offset, leader_epoch: -1, bytes_max: None };
            let mut fetched = fetch::fetch_committed_once(&connection, &at, position, READ_BYTES).await?;
            let is_stable = offset < fetched.last_stable_offset;
            if !is_stable && fetched.error.is_none() {
                fetched = fetch::fetch_once(&connection, &at, position, READ_BYTES).await?;
            }
            if let Some(code) = fetched.error {
                let what = format!("Fetch of {}[{partition}] at offset {offset}", at.topic);
                return Err(Error::Broker { what, code });
            }
            let page = match records(&fetched.records, offset, is_stable.then_some(fetched.aborted)) {
                Ok(page) if page.next_offset == offset => {
                    // An empty page would make the caller repeat the same read forever.
                    let reason = format!("no intact batch at offset {offset}");
                    return Err(Error::Protocol { address: connection.address().to_owned(), reason });
                }
                page => page,
            };
            Ok(page.map(|page| ExportedRecordPage {
                high_watermark: ends.high_watermark,
                partitions,
                ..page
            }))
        };
        let decoded = read.await.map_err(|error| unreachable(&name, &error))?;
        decoded.map_err(|why| PreflightError::Invalid {
            field: format!("{}[{partition}]", at.topic),
            message: why,
        })
    })
}

/// Decodes the fetched records from offset `from`, up to the byte limit of a response. `aborted` is `None` behind
/// an open transaction, where brokers do not list the aborted ones.
///
/// # Errors
/// Returns the reason if a batch cannot be decoded. The page ends at `from` if the data has no later batch.
fn records(
    fetched: &bytes::Bytes,
    from: i64,
    aborted: Option<Vec<AbortedTxn>>,
) -> Result<ExportedRecordPage, String> {
    let mut page = ExportedRecordPage { next_offset: from, ..ExportedRecordPage::default() };
    let mut bytes = 0;
    let is_stable = aborted.is_some();
    for (batch, role) in roles(fetched, aborted.unwrap_or_default()) {
        if batch.header.next_offset() <= page.next_offset {
            continue;
        }
        let transaction = match role {
            Role::Invisible => Some(TransactionOutcome::Aborted),
            Role::Transactional if is_stable => Some(TransactionOutcome::Committed),
            Role::Transactional => Some(TransactionOutcome::Undecided),
            Role::Plain | Role::CommitMarker | Role::AbortMarker => None,
        };
        if !batch.header.is_control() {
            let undecodable = |why: String| {
                format!(
                    "the batch at offset {} can never be exported, so read it with a Kafka consumer: {why}",
                    batch.header.base_offset
                )
            };
            let plain = decompress(&batch).map_err(undecodable)?;
            for record in Records::new(&batch.header, &plain).map_err(undecodable)? {
                let record = record.map_err(undecodable)?;
                if record.offset < page.next_offset {
                    continue;
                }
                if bytes > 0 && bytes + record.body.len() > RESPONSE_BYTES {
                    return Ok(page);
                }
                bytes += record.body.len();
                let owned = |bytes: &[u8]| bytes.to_vec();
                page.records.push(ExportedRecord {
                    offset: record.offset,
                    timestamp_ms: record.timestamp_ms,
                    key: record.key.map(owned),
                    value: record.value.map(owned),
                    headers: record.headers.map(|(name, value)| (owned(name), value.map(owned))).collect(),
                    transaction: transaction.clone(),
                });
                page.next_offset = record.offset + 1;
            }
        }
        page.next_offset = batch.header.next_offset();
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// Returns a batch of ten fillers for each offset, encoded as a broker sends it.
    fn fetched(offsets: &[i64]) -> Bytes {
        let batches = offsets.iter().flat_map(|offset| {
            let out = kafka::record::filler::gap_filler_batch(*offset, 10, 7, false).rewrite_header(5, 0, 0);
            let mut bytes = [out.head, out.payload].concat();
            bytes[0..8].copy_from_slice(&offset.to_be_bytes());
            bytes
        });
        batches.collect::<Vec<u8>>().into()
    }

    #[test]
    fn each_transactional_record_has_its_outcome() {
        const TRANSACTIONAL: u8 = 0x10;
        let mut log = Vec::new();
        for offset in [0, 10] {
            let mut batch = fetched(&[offset]).to_vec();
            batch[22] |= TRANSACTIONAL;
            test_client::batch::update_checksum(&mut batch);
            log.extend(batch);
        }
        let log = Bytes::from(log);
        let outcomes = |aborted| {
            let page = records(&log, 0, aborted).expect("readable");
            [0, 10].map(|index: usize| {
                page.records[index].transaction.clone().expect("transactional").to_string()
            })
        };
        assert_eq!(
            outcomes(Some(vec![AbortedTxn { producer_id: 5, first_offset: 10 }])),
            ["COMMITTED", "ABORTED"]
        );
        assert_eq!(outcomes(None), ["UNDECIDED", "UNDECIDED"]);
    }

    #[test]
    fn records_are_read_from_the_offset_on_across_batches_and_holes() {
        let read = records(&fetched(&[20, 40]), 25, None).expect("readable");
        let offsets: Vec<i64> = read.records.iter().map(|record| record.offset).collect();
        assert_eq!(offsets, (25..30).chain(40..50).collect::<Vec<i64>>());
        assert_eq!(read.next_offset, 50);
        let first = &read.records[0];
        assert_eq!((first.timestamp_ms, &first.transaction), (7, &None));
        assert_eq!(first.headers[0].0, b"__lockstep.filler");
        assert_eq!(records(&fetched(&[20]), 30, None).expect("readable").next_offset, 30);
    }

    #[test]
    fn a_batch_that_cannot_be_decompressed_is_named_by_its_offset() {
        const GZIP: u8 = 1;
        let mut batch = fetched(&[20]).to_vec();
        batch[22] |= GZIP;
        test_client::batch::update_checksum(&mut batch);
        let why = records(&batch.into(), 20, None).expect_err("no gzip data");
        assert!(why.starts_with("the batch at offset 20 can never be exported"), "{why}");
    }
}
