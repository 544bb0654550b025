//! Reads, checks and rewrites the headers of record batches (magic 2). A batch that is forwarded keeps its
//! records as shared bytes, which are neither decoded nor copied.
//!
//! The header has 61 bytes (see "Record Batch" in the Kafka protocol guide): base offset 0..8, length 8..12,
//! partition leader epoch 12..16, magic 16, CRC32C 17..21, attributes 21..23, last offset delta 23..27, base
//! timestamp 27..35, max timestamp 35..43, producer id 43..51, producer epoch 51..53, base sequence 53..57
//! and record count 57..61. The records follow. The CRC covers everything from byte 21 on.

use bytes::Bytes;

use crate::record::checksum;

pub const HEADER_BYTES: usize = 61;
/// The size of the base offset and length fields, which the length field does not count.
pub(crate) const LENGTH_OVERHEAD: usize = 12;
pub(crate) const CRC_START: usize = 21;
/// The end of the magic byte. All message formats have their offset, length and magic at the same positions.
const MAGIC_END: usize = 17;

pub(crate) const TIMESTAMP_TYPE_BIT: i16 = 0x08;
pub(crate) const TRANSACTIONAL_BIT: i16 = 0x10;
pub(crate) const CONTROL_BIT: i16 = 0x20;
pub(crate) const DELETE_HORIZON_BIT: i16 = 0x40;

/// The fields of a record batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    pub base_offset: i64,
    pub attributes: i16,
    pub last_offset_delta: i32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub record_count: i32,
    pub crc: u32,
    pub leader_epoch: i32,
}

impl BatchHeader {
    /// Returns the header for a new, uncompressed batch whose records all have one timestamp.
    pub fn without_producer(record_count: i32, now_ms: i64) -> Self {
        Self {
            base_offset: 0,
            attributes: 0,
            last_offset_delta: record_count - 1,
            base_timestamp: now_ms,
            max_timestamp: now_ms,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count,
            crc: 0,
            leader_epoch: -1,
        }
    }

    pub fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta))
    }

    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Returns true if the batch holds a producer's records. Control batches and batches that compaction has
    /// emptied do not.
    pub fn has_data(&self) -> bool {
        !self.is_control() && self.record_count > 0
    }

    /// Returns true if compaction has removed records from the batch.
    pub fn has_holes(&self) -> bool {
        i64::from(self.record_count) != i64::from(self.last_offset_delta) + 1
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Returns true if the base timestamp field holds a delete horizon (KIP-534).
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON_BIT != 0
    }

    pub fn is_log_append_time(&self) -> bool {
        self.attributes & TIMESTAMP_TYPE_BIT != 0
    }
}

/// A record batch as a broker sent it. Its CRC has been verified.
#[derive(Clone, Debug)]
pub struct RawBatch {
    pub header: BatchHeader,
    /// The header and the records, usually as a slice of the response frame.
    pub(crate) bytes: Bytes,
}

impl RawBatch {
    /// Returns the records as they are stored, without decompressing them.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES..)
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Copies the batch into its own allocation, so that the response frame can be released.
    pub fn detached(self) -> Self {
        Self { bytes: Bytes::copy_from_slice(&self.bytes), ..self }
    }

    /// Splits the batch into two halves and renumbers the records of each half from offset delta 0. Returns
    /// `None` if the batch is compressed, has fewer than two records or cannot be parsed.
    pub fn halves(&self) -> Option<[RawBatch; 2]> {
        let (count, first_count) = (self.header.record_count, self.header.record_count / 2);
        if self.header.attributes & 7 != 0 || first_count == 0 {
            return None;
        }
        let payload = self.payload();
        let mut rest: &[u8] = &payload;
        let mut halves = [Vec::new(), Vec::new()];
        for number in 0..count {
            let length = take_varint(&mut rest)? as usize;
            let (mut record, remaining) = rest.split_at_checked(length)?;
            rest = remaining;
            let mut renumbered = record.get(..1)?.to_vec();
            record = &record[1..];
            put_varint(&mut renumbered, take_varint(&mut record)?);
            take_varint(&mut record)?;
            let is_second = number >= first_count;
            put_varint(&mut renumbered, i64::from(if is_second { number - first_count } else { number }));
            renumbered.extend_from_slice(record);
            let half = &mut halves[usize::from(is_second)];
            put_varint(half, renumbered.len() as i64);
            half.extend_from_slice(&renumbered);
        }
        let [first, second] = halves;
        Some([self.part(0, first_count, &first)?, self.part(first_count, count - first_count, &second)?])
    }

    fn part(&self, first: i32, count: i32, records: &[u8]) -> Option<RawBatch> {
        let mut bytes = [&self.bytes[..HEADER_BYTES], records].concat();
        let offset = self.header.base_offset + i64::from(first);
        let length = (bytes.len() - LENGTH_OVERHEAD) as i32;
        bytes[0..8].copy_from_slice(&offset.to_be_bytes());
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        let crc = checksum::crc32c(&bytes[CRC_START..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        containing(&bytes.into(), offset)
    }

    /// Returns the batch with a header for a Produce request. The header has base offset 0, no partition
    /// leader epoch, no transactional flag, and the given producer id, producer epoch and base sequence.
    ///
    /// The new CRC is derived from the verified old CRC, so it cannot hide a corruption of
    /// the payload.
    pub fn rewrite_header(&self, producer_id: i64, producer_epoch: i16, base_sequence: i32) -> OutgoingBatch {
        let old = &self.bytes[..HEADER_BYTES];
        let mut head = [0; HEADER_BYTES];
        head.copy_from_slice(old);
        head[0..8].copy_from_slice(&0i64.to_be_bytes());
        head[12..16].copy_from_slice(&(-1i32).to_be_bytes());
        head[21..23].copy_from_slice(&(self.header.attributes & !TRANSACTIONAL_BIT).to_be_bytes());
        // This differs from the stored field only if the source left that field out.
        head[35..43].copy_from_slice(&self.header.max_timestamp.to_be_bytes());
        head[43..51].copy_from_slice(&producer_id.to_be_bytes());
        head[51..53].copy_from_slice(&producer_epoch.to_be_bytes());
        head[53..57].copy_from_slice(&base_sequence.to_be_bytes());
        let payload = self.payload();
        // A CRC is linear, so it is enough to shift the difference of the headers over the length of the payload.
        let changed = checksum::crc32c(&old[CRC_START..]) ^ checksum::crc32c(&head[CRC_START..]);
        let crc = self.header.crc ^ checksum::shift(changed, payload.len());
        head[17..21].copy_from_slice(&crc.to_be_bytes());
        OutgoingBatch { head: Bytes::copy_from_slice(&head), payload, source: self.header, base_sequence }
    }
}

fn take_varint(rest: &mut &[u8]) -> Option<i64> {
    let mut value: u64 = 0;
    for shift in (0..64).step_by(7) {
        let (byte, remaining) = rest.split_first()?;
        *rest = remaining;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((value >> 1) as i64 ^ -((value & 1) as i64));
        }
    }
    None
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.push((rest as u8 & 0x7f) | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// A batch that is ready to be produced. It has a new header and shares its payload with the fetched frame.
#[derive(Clone, Debug)]
pub struct OutgoingBatch {
    pub head: Bytes,
    pub payload: Bytes,
    /// The header that the batch had at the source.
    pub source: BatchHeader,
    pub base_sequence: i32,
}

impl OutgoingBatch {
    pub fn size_bytes(&self) -> usize {
        self.head.len() + self.payload.len()
    }
}

/// Returns the complete batch that contains `offset`, which may be a control batch. Returns `None` if there
/// is no such batch or its CRC is wrong.
pub fn containing(records: &Bytes, offset: i64) -> Option<RawBatch> {
    at_or_after(records, offset).filter(|batch| batch.header.base_offset <= offset)
}

/// Returns the first complete batch whose last offset is at least `offset`, which may be a control batch.
/// Returns `None` if there is no such batch or its CRC is wrong.
pub fn at_or_after(records: &Bytes, offset: i64) -> Option<RawBatch> {
    let mut at = 0;
    while let Some((Ok(total_bytes), 2)) = size_and_magic_at(records, at) {
        if at + total_bytes > records.len() {
            return None;
        }
        let bytes = records.slice(at..at + total_bytes);
        let header = parse(&bytes);
        if offset <= header.last_offset() {
            let intact = checksum::crc32c(&bytes[CRC_START..]) == header.crc;
            return intact.then_some(RawBatch { header, bytes });
        }
        at += total_bytes;
    }
    None
}

/// Returns the complete batches of a fetched byte range, up to the first batch that is truncated or corrupt.
pub fn all(records: &Bytes) -> impl Iterator<Item = RawBatch> + use<> {
    let mut rest = records.clone();
    std::iter::from_fn(move || {
        let batch = at_or_after(&rest, i64::MIN)?;
        rest = rest.slice(batch.size_bytes()..);
        Some(batch)
    })
}

/// Returns the total size and the magic of the batch that starts at byte `at`. The size is an error if the
/// length field is invalid. Returns `None` if the bytes end before the magic.
#[inline]
pub(crate) fn size_and_magic_at(records: &Bytes, at: usize) -> Option<(Result<usize, String>, u8)> {
    let head = records.get(at..at + MAGIC_END)?;
    let length = i32::from_be_bytes(head[8..12].try_into().expect("4 bytes"));
    // Magic 0 and 1 have shorter headers. Their smallest message has 14 bytes after the length field.
    let bytes_min = if head[16] == 2 { HEADER_BYTES } else { LENGTH_OVERHEAD + 14 };
    let total = usize::try_from(length).ok().map(|l| l + LENGTH_OVERHEAD).filter(|t| *t >= bytes_min);
    Some((total.ok_or_else(|| format!("invalid batch length {length}")), head[16]))
}

#[inline]
pub(crate) fn parse(b: &[u8]) -> BatchHeader {
    let b = &b[..HEADER_BYTES];
    let i16_at = |p: usize| i16::from_be_bytes([b[p], b[p + 1]]);
    let i32_at = |p: usize| i32::from_be_bytes(b[p..p + 4].try_into().expect("4 bytes"));
    let i64_at = |p: usize| i64::from_be_bytes(b[p..p + 8].try_into().expect("8 bytes"));
    BatchHeader {
        base_offset: i64_at(0),
        leader_epoch: i32_at(12),
        crc: i32_at(17) as u32,
        attributes: i16_at(21),
        last_offset_delta: i32_at(23),
        base_timestamp: i64_at(27),
        max_timestamp: i64_at(35),
        producer_id: i64_at(43),
        producer_epoch: i16_at(51),
        base_sequence: i32_at(53),
        record_count: i32_at(57),
    }
}

#[cfg(test)]
pub(crate) mod tests;
