//! Builds record batches (magic 2, KIP-98).
//!
//! [`write()`] builds a valid batch. A test that needs a compressed or invalid batch encodes the records with
//! [`put_record`] and passes them to [`BatchHeader::encode`].

use bytes::{BufMut as _, Bytes};

/// The size of everything that precedes the records.
pub const HEADER_BYTES: usize = 61;
/// The size of the base offset and the length, which the length does not count.
pub const OVERHEAD_BYTES: usize = 12;
/// The position of the checksum.
pub const CRC_AT: usize = 17;
/// The checksum covers everything from this position on.
pub const CRC_START: usize = 21;

/// The attribute bits that select the compression codec.
pub const CODEC_MASK: i16 = 0x07;
/// The attribute of a batch whose records have the time at which the broker appended them.
pub const LOG_APPEND_TIME: i16 = 0x08;
/// The attribute of a batch that is part of a transaction.
pub const TRANSACTIONAL: i16 = 0x10;
/// The attribute of a batch that holds a transaction marker.
pub const CONTROL: i16 = 0x20;

/// The producer id, epoch and base sequence of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchIdentity {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
}

impl BatchIdentity {
    /// The identity that a non-idempotent producer sends.
    pub const NONE: Self = Self { producer_id: -1, producer_epoch: -1, base_sequence: -1 };
}

#[derive(Clone, Debug)]
pub struct Record {
    pub timestamp_ms: i64,
    pub key: Option<Vec<u8>>,
    /// `None` makes the record a tombstone.
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Vec<u8>)>,
}

impl Record {
    /// Returns a record without a key or headers.
    pub fn new(timestamp_ms: i64, value: impl Into<Vec<u8>>) -> Self {
        Self { timestamp_ms, key: None, value: Some(value.into()), headers: Vec::new() }
    }
}

/// The header fields of a batch, except for its length and checksum. The fields are not validated.
#[derive(Clone, Copy, Debug)]
pub struct BatchHeader {
    pub base_offset: i64,
    pub leader_epoch: i32,
    pub magic: i8,
    pub attributes: i16,
    pub last_offset_delta: i32,
    pub base_timestamp_ms: i64,
    pub max_timestamp_ms: i64,
    pub identity: BatchIdentity,
    pub count: i32,
}

impl BatchHeader {
    /// Returns the header that a non-idempotent producer sends for `count` records with the same timestamp.
    pub fn new(count: i32, timestamp_ms: i64) -> Self {
        Self {
            base_offset: 0,
            leader_epoch: -1,
            magic: 2,
            attributes: 0,
            last_offset_delta: count - 1,
            base_timestamp_ms: timestamp_ms,
            max_timestamp_ms: timestamp_ms,
            identity: BatchIdentity::NONE,
            count,
        }
    }

    /// Returns a batch with this header, the given payload, and the correct length and checksum.
    ///
    /// # Panics
    /// Panics if the batch exceeds the format's limit of 2 GiB.
    pub fn encode(&self, payload: &[u8]) -> Vec<u8> {
        let total = HEADER_BYTES + payload.len();
        let mut batch = Vec::with_capacity(total);
        batch.put_i64(self.base_offset);
        batch.put_i32(i32::try_from(total - OVERHEAD_BYTES).expect("a batch is smaller than 2 GiB"));
        batch.put_i32(self.leader_epoch);
        batch.put_i8(self.magic);
        batch.put_u32(0);
        batch.put_i16(self.attributes);
        batch.put_i32(self.last_offset_delta);
        batch.put_i64(self.base_timestamp_ms);
        batch.put_i64(self.max_timestamp_ms);
        batch.put_i64(self.identity.producer_id);
        batch.put_i16(self.identity.producer_epoch);
        batch.put_i32(self.identity.base_sequence);
        batch.put_i32(self.count);
        batch.put_slice(payload);
        update_checksum(&mut batch);
        batch
    }
}

/// Returns one uncompressed batch as a producer sends it.
pub fn write(records: &[Record], identity: BatchIdentity) -> Bytes {
    write_with(0, records, identity)
}

/// Returns one uncompressed batch with the given attributes, such as [`TRANSACTIONAL`].
///
/// # Panics
/// Panics if the batch exceeds the format's limit of 2 GiB.
pub fn write_with(attributes: i16, records: &[Record], identity: BatchIdentity) -> Bytes {
    let base_ms = records.first().map_or(-1, |record| record.timestamp_ms);
    let max_timestamp_ms = records.iter().map(|record| record.timestamp_ms).max().unwrap_or(-1);
    let count = i32::try_from(records.len()).expect("a batch is smaller than 2 GiB");
    let mut payload = Vec::new();
    for (offset_delta, record) in (0..).zip(records) {
        put_record(&mut payload, record, base_ms, offset_delta);
    }
    let header = BatchHeader { attributes, max_timestamp_ms, identity, ..BatchHeader::new(count, base_ms) };
    header.encode(&payload).into()
}

/// Recomputes the checksum of one whole batch after a change.
///
/// # Panics
/// Panics if `batch` ends before its checksum.
pub fn update_checksum(batch: &mut [u8]) {
    let checksum = crc32c::crc32c(&batch[CRC_START..]);
    batch[CRC_AT..CRC_START].copy_from_slice(&checksum.to_be_bytes());
}

/// Appends one record to the payload of a batch whose base timestamp is `base_ms`.
pub fn put_record(payload: &mut Vec<u8>, record: &Record, base_ms: i64, offset_delta: i32) {
    // The record's attributes are unused.
    let mut body = vec![0];
    put_varint(&mut body, record.timestamp_ms - base_ms);
    put_varint(&mut body, offset_delta.into());
    put_bytes(&mut body, record.key.as_deref());
    put_bytes(&mut body, record.value.as_deref());
    put_varint(&mut body, record.headers.len() as i64);
    for (name, value) in &record.headers {
        put_bytes(&mut body, Some(name.as_bytes()));
        put_bytes(&mut body, Some(value));
    }
    put_bytes(payload, Some(&body));
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.put_slice(bytes.unwrap_or_default());
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push((rest as u8 & 0x7f) | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::records::{
        self, Compression, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
    };

    use super::*;

    #[test]
    fn bytes_equal_those_of_the_protocol_crate() {
        let identity = BatchIdentity { producer_id: 5, producer_epoch: 2, base_sequence: 9 };
        let headers = vec![("name".to_owned(), vec![7; 300])];
        let ours = [
            Record::new(1_000, "value"),
            Record { timestamp_ms: 90_000, key: Some(b"key".to_vec()), value: None, headers },
            Record::new(2_000, ""),
        ];
        let convert = |(delta, record): (i32, Record)| records::Record {
            transactional: true,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: identity.producer_id,
            producer_epoch: identity.producer_epoch,
            timestamp_type: TimestampType::Creation,
            offset: delta.into(),
            sequence: identity.base_sequence + delta,
            timestamp: record.timestamp_ms,
            key: record.key.map(Bytes::from),
            value: record.value.map(Bytes::from),
            headers: record
                .headers
                .into_iter()
                .map(|(name, value)| (name.into(), Some(value.into())))
                .collect(),
        };
        let theirs: Vec<_> = (0..).zip(ours.clone()).map(convert).collect();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut expected = BytesMut::new();
        RecordBatchEncoder::encode(&mut expected, &theirs, &options).unwrap();
        assert_eq!(write_with(TRANSACTIONAL, &ours, identity), expected);
    }

    #[test]
    fn a_record_may_be_older_than_the_first() {
        let mut batch = write(&[Record::new(90_000, "a"), Record::new(1_000, "b")], BatchIdentity::NONE);
        assert_eq!(batch[27..35], 90_000i64.to_be_bytes(), "the base timestamp is the first record's");
        let records = RecordBatchDecoder::decode(&mut batch).unwrap().records;
        assert_eq!(records.iter().map(|record| record.timestamp).collect::<Vec<_>>(), [90_000, 1_000]);
    }

    #[test]
    fn a_changed_batch_is_valid_after_its_checksum_is_updated() {
        let mut batch = write(&[Record::new(1, "a")], BatchIdentity::NONE).to_vec();
        let value_at = batch.len() - 2;
        batch[value_at] = b'b';
        assert!(RecordBatchDecoder::decode(&mut Bytes::from(batch.clone())).is_err());
        update_checksum(&mut batch);
        let records = RecordBatchDecoder::decode(&mut Bytes::from(batch)).unwrap().records;
        assert_eq!(records[0].value.as_deref(), Some(&b"b"[..]));
    }
}
