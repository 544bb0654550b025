//! Builds valid and deliberately corrupt record batches.

use std::io::Write;

use bytes::Bytes;
use test_client::batch::{self, BatchHeader, BatchIdentity, CRC_START, OVERHEAD_BYTES};
pub use test_client::batch::{CONTROL, LOG_APPEND_TIME, TRANSACTIONAL};

const MAGIC: i8 = 2;
const SNAPPY: i16 = 2;

#[derive(Clone, Debug)]
pub struct Record {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: usize,
}

/// The fields of a batch, which may have invalid values.
#[derive(Clone, Debug)]
pub struct Batch {
    pub base_offset: i64,
    pub leader_epoch: i32,
    pub magic: i8,
    pub codec: i16,
    pub flags: i16,
    pub last_offset_delta: i32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub count: i32,
    pub records: Vec<Record>,
    pub corruptions: Vec<Corruption>,
}

/// A defect of a batch other than an invalid field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Corruption {
    Checksum,
    /// The length field exceeds the batch's size.
    TooLong,
    /// The batch has extra bytes after its last record.
    Trailing,
    /// The compressed records are invalid for the codec.
    Payload,
    /// Another batch follows.
    SecondBatch,
    /// The beginning of another batch follows.
    TruncatedSecondBatch(usize),
    /// The batch is cut short.
    Truncated(usize),
}

impl Batch {
    pub fn new(timestamp: i64, records: Vec<Record>) -> Batch {
        let count = records.len() as i32;
        let newest = records.iter().map(|record| record.timestamp_delta).max().unwrap_or(0);
        Batch {
            base_offset: 0,
            leader_epoch: -1,
            magic: MAGIC,
            codec: 0,
            flags: 0,
            last_offset_delta: count - 1,
            base_timestamp: timestamp,
            max_timestamp: timestamp + newest,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            count,
            records,
            corruptions: Vec::new(),
        }
    }

    pub fn encode(&self) -> Bytes {
        let one = self.encode_one();
        let mut out = one.clone();
        for spoil in &self.corruptions {
            match spoil {
                Corruption::SecondBatch => out.extend(&one),
                Corruption::TruncatedSecondBatch(bytes) => out.extend(&one[..(*bytes).min(one.len() - 1)]),
                Corruption::Truncated(bytes) => out.truncate((*bytes).min(one.len() - 1)),
                _ => {}
            }
        }
        out.into()
    }

    fn encode_one(&self) -> Vec<u8> {
        let spoiled = |spoil: Corruption| self.corruptions.contains(&spoil);
        let mut payload = Vec::new();
        self.records.iter().for_each(|record| put_record(&mut payload, record));
        if spoiled(Corruption::Trailing) {
            payload.extend([0, 0, 0]);
        }
        let mut payload = compress(self.codec, payload);
        if spoiled(Corruption::Payload) {
            let from = self.length_prefix_bytes(&payload);
            payload[from..].iter_mut().for_each(|byte| *byte = byte.wrapping_mul(7).wrapping_add(3));
        }
        let mut out = self.header().encode(&payload);
        if spoiled(Corruption::TooLong) {
            let length = (out.len() - OVERHEAD_BYTES + 10) as i32;
            out[8..OVERHEAD_BYTES].copy_from_slice(&length.to_be_bytes());
        }
        out[CRC_START - 1] ^= u8::from(spoiled(Corruption::Checksum));
        out
    }

    fn header(&self) -> BatchHeader {
        let Self { producer_id, producer_epoch, base_sequence, .. } = *self;
        BatchHeader {
            base_offset: self.base_offset,
            leader_epoch: self.leader_epoch,
            magic: self.magic,
            attributes: self.codec | self.flags,
            last_offset_delta: self.last_offset_delta,
            base_timestamp_ms: self.base_timestamp,
            max_timestamp_ms: self.max_timestamp,
            identity: BatchIdentity { producer_id, producer_epoch, base_sequence },
            count: self.count,
        }
    }

    /// Returns the size of snappy's prefix with the uncompressed length. The prefix must stay intact, because Kafka
    /// allocates that length and exits if its heap is too small.
    fn length_prefix_bytes(&self, payload: &[u8]) -> usize {
        let last = |byte: &u8| byte & 0x80 == 0;
        if self.codec == SNAPPY { payload.iter().position(last).map_or(0, |at| at + 1) } else { 0 }
    }
}

fn put_record(payload: &mut Vec<u8>, record: &Record) {
    let relative = batch::Record {
        timestamp_ms: record.timestamp_delta,
        key: record.key.clone(),
        value: record.value.clone(),
        headers: vec![("name".to_owned(), b"value".to_vec()); record.headers],
    };
    batch::put_record(payload, &relative, 0, record.offset_delta);
}

fn compress(codec: i16, payload: Vec<u8>) -> Vec<u8> {
    let written = "writing to memory";
    match codec {
        1 => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(&payload).expect(written);
            encoder.finish().expect(written)
        }
        SNAPPY => snap::raw::Encoder::new().compress_vec(&payload).expect(written),
        3 => {
            let info = lz4_flex::frame::FrameInfo::new()
                .block_mode(lz4_flex::frame::BlockMode::Independent)
                .block_size(lz4_flex::frame::BlockSize::Max64KB);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&payload).expect(written);
            encoder.finish().expect(written)
        }
        4 => zstd::stream::encode_all(&payload[..], 3).expect(written),
        _ => payload,
    }
}
