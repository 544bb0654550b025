//! Reads and writes the records inside an uncompressed batch.
//!
//! A record consists of its length, one byte of attributes, a timestamp delta, an offset delta and its
//! *body*. The body is this module's term for the key, the value and the headers, each with a length prefix.
//! Lengths and deltas are zigzag varints. Parsing follows the Java client, because that determines what
//! consumers see.

use bytes::{BufMut, Bytes};

use crate::record::batch::{BatchHeader, CRC_START, HEADER_BYTES, LENGTH_OVERHEAD, RawBatch};
use crate::record::checksum;
use crate::record::compression::{CODEC_MASK, Compressor, NONE, UNCOMPRESSED_BYTES_MAX, decompress_up_to};
use crate::record::expansion::Charge;

/// The uncompressed records of a batch. They count against the node's memory until this value is dropped.
pub struct Uncompressed {
    records: Bytes,
    _charge: Charge,
}

impl std::ops::Deref for Uncompressed {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.records
    }
}

/// Returns the uncompressed records of a batch.
///
/// # Errors
/// Returns the reason why the records cannot be decompressed.
pub fn decompress(batch: &RawBatch) -> Result<Uncompressed, String> {
    let mut charge = Charge::new();
    let records = decompress_charging(UNCOMPRESSED_BYTES_MAX, batch, &mut charge)?;
    Ok(Uncompressed { records, _charge: charge })
}

/// Works like `decompress`, but fails if the records decompress to more than `bytes_max`.
pub fn decompress_within(bytes_max: usize, batch: &RawBatch) -> Result<Bytes, String> {
    decompress_charging(bytes_max, batch, &mut Charge::new())
}

fn decompress_charging(bytes_max: usize, batch: &RawBatch, charge: &mut Charge) -> Result<Bytes, String> {
    // A batch that compaction has emptied has no compressed data, even if its attributes name a codec.
    if batch.header.record_count == 0 {
        return Ok(Bytes::new());
    }
    match batch.header.attributes & CODEC_MASK {
        NONE => Ok(batch.payload()),
        codec => {
            let uncompressed = decompress_up_to(bytes_max, codec, &batch.payload(), charge);
            uncompressed.map(Bytes::from).map_err(|e| e.to_string())
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub offset: i64,
    /// The timestamp that a consumer sees. With LogAppendTime it is the broker's timestamp, and otherwise the
    /// record's own.
    pub timestamp_ms: i64,
    pub attributes: u8,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
    /// The encoded key, value and headers.
    pub body: &'a [u8],
}

/// A record whose key, value and headers have not been parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnparsedRecord<'a> {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub attributes: u8,
    /// The encoded key, value and headers.
    pub body: &'a [u8],
}

/// Returns true if a record's body has a value that is not null.
pub fn has_value(body: &[u8]) -> bool {
    value_of(body).is_some()
}

/// Returns the value in the body of a record, if it has one.
pub fn value_of(body: &[u8]) -> Option<&[u8]> {
    let mut bytes = Reader(body);
    bytes.nullable_bytes().ok()?;
    bytes.nullable_bytes().ok().flatten()
}

/// Returns the key in the body of a record, if it has one.
pub fn key_of(body: &[u8]) -> Option<&[u8]> {
    Reader(body).nullable_bytes().ok().flatten()
}

/// Returns true if the body `tombstone` has a null value and the key of the body `record`.
pub(super) fn is_tombstone_of(tombstone: &[u8], record: &[u8]) -> bool {
    let (mut tombstone, key) = (Reader(tombstone), Reader(record).nullable_bytes());
    matches!(key, Ok(Some(_))) && tombstone.nullable_bytes() == key && tombstone.nullable_bytes() == Ok(None)
}

/// An iterator over the headers of a record in their original order, including duplicates. Their encoding has
/// been validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headers<'a> {
    left: i32,
    bytes: Reader<'a>,
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1).filter(|left| *left >= 0)?;
        self.bytes.header().ok()
    }
}

/// An iterator over the records of one batch. It validates each record and ends after the first error.
#[derive(Debug)]
pub struct Records<'a> {
    header: BatchHeader,
    rest: Reader<'a>,
    left: i32,
    /// The lowest offset delta that the next record may have.
    next_delta: i64,
}

impl<'a> Records<'a> {
    /// Returns an iterator over the uncompressed records of the batch with this header.
    ///
    /// # Errors
    /// Returns an error if the header is inconsistent.
    #[inline]
    pub fn new(header: &BatchHeader, uncompressed: &'a [u8]) -> Result<Self, String> {
        let BatchHeader { base_offset, last_offset_delta, record_count, .. } = *header;
        let has_valid_end =
            base_offset.checked_add(i64::from(last_offset_delta)).is_some_and(|last| last < i64::MAX);
        if base_offset < 0 || last_offset_delta < 0 || record_count < 0 || !has_valid_end {
            return Err(format!(
                "inconsistent batch header: base offset {base_offset}, last offset delta \
                 {last_offset_delta}, {record_count} records"
            ));
        }
        Ok(Self { header: *header, rest: Reader(uncompressed), left: record_count, next_delta: 0 })
    }

    #[inline(always)]
    fn read_unparsed(&mut self) -> Result<UnparsedRecord<'a>, &'static str> {
        let mut bytes = Reader(self.rest.nullable_bytes()?.ok_or("a negative record length")?);
        let attributes = bytes.take(1)?[0];
        let timestamp_delta = bytes.varlong()?;
        let offset_delta = i64::from(bytes.varint()?);
        if offset_delta < self.next_delta || offset_delta > i64::from(self.header.last_offset_delta) {
            return Err("the offset is out of order or beyond the last offset of the batch");
        }
        let timestamp_ms = if self.header.is_log_append_time() {
            self.header.max_timestamp
        } else {
            // The Java client also wraps on overflow.
            self.header.base_timestamp.wrapping_add(timestamp_delta)
        };
        Ok(UnparsedRecord {
            offset: self.header.base_offset + offset_delta,
            timestamp_ms,
            attributes,
            body: bytes.0,
        })
    }

    fn read(&mut self) -> Result<Record<'a>, &'static str> {
        let UnparsedRecord { offset, timestamp_ms, attributes, body } = self.read_unparsed()?;
        let mut bytes = Reader(body);
        let (key, value) = (bytes.nullable_bytes()?, bytes.nullable_bytes()?);
        let count = bytes.varint()?;
        if count < 0 {
            return Err("a negative header count");
        }
        let headers = Headers { left: count, bytes };
        for _ in 0..count {
            bytes.header()?;
        }
        if !bytes.0.is_empty() {
            return Err("trailing bytes after the last header");
        }
        Ok(Record { offset, timestamp_ms, attributes, key, value, headers, body })
    }

    /// Returns an iterator that does not parse keys, values and headers.
    pub fn unparsed_records(mut self) -> impl Iterator<Item = Result<UnparsedRecord<'a>, String>> {
        std::iter::from_fn(move || self.next_by(Self::read_unparsed, |frame| frame.offset))
    }

    #[inline(always)]
    fn next_by<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, &'static str>,
        offset: impl FnOnce(&T) -> i64,
    ) -> Option<Result<T, String>> {
        let read = if self.left > 0 {
            self.left -= 1;
            read(self)
        } else if self.rest.0.is_empty() {
            return None;
        } else {
            Err("trailing bytes after the last record")
        };
        match read {
            Ok(found) => {
                self.next_delta = offset(&found) - self.header.base_offset + 1;
                Some(Ok(found))
            }
            Err(reason) => {
                (self.left, self.rest) = (0, Reader(&[]));
                let next = self.header.base_offset + self.next_delta;
                Some(Err(format!("invalid record at or after offset {next}: {reason}")))
            }
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_by(Self::read, |record| record.offset)
    }
}

const TRUNCATED: &str = "the record is truncated";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    fn take(&mut self, count: usize) -> Result<&'a [u8], &'static str> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads a varint of at most `bytes_max` bytes, without zigzag decoding. Bits beyond 64 are dropped, as
    /// in the Java client.
    #[inline(always)]
    fn unsigned_varint(&mut self, bytes_max: usize) -> Result<u64, &'static str> {
        if let [byte @ ..0x80, ref rest @ ..] = *self.0 {
            self.0 = rest;
            return Ok(byte.into());
        }
        let mut value: u64 = 0;
        for at in 0..bytes_max {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << (7 * at);
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err("a varint is too long")
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, &'static str> {
        let value = self.unsigned_varint(5)? as u32;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, &'static str> {
        let value = self.unsigned_varint(10)?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// Reads bytes with a length prefix. A negative length means null.
    #[inline(always)]
    fn nullable_bytes(&mut self) -> Result<Option<&'a [u8]>, &'static str> {
        match usize::try_from(self.varint()?) {
            Ok(count) => self.take(count).map(Some),
            Err(_) => Ok(None),
        }
    }

    fn header(&mut self) -> Result<(&'a [u8], Option<&'a [u8]>), &'static str> {
        Ok((self.nullable_bytes()?.ok_or("a header without a key")?, self.nullable_bytes()?))
    }
}

/// Appends a record. `body` holds the encoded key, value and headers.
#[inline(always)]
pub fn put_record(out: &mut Vec<u8>, attributes: u8, timestamp_delta: i64, offset_delta: i32, body: &[u8]) {
    let bytes = 1 + varint_bytes(timestamp_delta) + varint_bytes(i64::from(offset_delta)) + body.len();
    put_varint(out, bytes as i64);
    out.push(attributes);
    put_varint(out, timestamp_delta);
    put_varint(out, i64::from(offset_delta));
    out.extend_from_slice(body);
}

/// Appends a record to the batch with this header and reads it back, because the destination would store a wrong record
/// without noticing. Both copies are still in the CPU's cache, which they would not be after a whole batch.
#[inline(always)]
pub(super) fn put_checked(
    out: &mut Vec<u8>,
    header: &BatchHeader,
    record: &UnparsedRecord<'_>,
) -> Result<(), String> {
    let (start, timestamp_delta) = (out.len(), record.timestamp_ms.wrapping_sub(header.base_timestamp));
    put_record(
        out,
        record.attributes,
        timestamp_delta,
        (record.offset - header.base_offset) as i32,
        record.body,
    );
    check_encoding(&out[start..], header, record)
}

/// Verifies that `encoded` is this record of the batch with this header, and nothing else.
#[inline(always)]
pub(super) fn check_encoding(
    encoded: &[u8],
    header: &BatchHeader,
    record: &UnparsedRecord<'_>,
) -> Result<(), String> {
    let mut written = Records { header: *header, rest: Reader(encoded), left: 1, next_delta: 0 };
    match written.read_unparsed() {
        Ok(found) if found == *record && written.rest.0.is_empty() => Ok(()),
        _ => Err(format!("the record at offset {} differs after encoding", record.offset)),
    }
}

/// Works like `build_batch_in_place` for uncompressed records. It applies the header's codec, and verifies the result.
pub(super) fn compress_batch(header: &BatchHeader, bytes: Vec<u8>) -> Result<RawBatch, String> {
    let (codec, records) = (header.attributes & CODEC_MASK, &bytes[HEADER_BYTES..]);
    if codec == NONE {
        return Ok(build_batch_in_place(header, bytes));
    }
    let compressed = Compressor::new(codec).and_then(|mut compressor| compressor.compress(records.to_vec()));
    let batch = build_batch(header, &compressed.map_err(|error| error.to_string())?);
    match decompress_within(records.len(), &batch)? == records {
        true => Ok(batch),
        false => Err(format!("the batch at offset {} differs after compression", header.base_offset)),
    }
}

/// Appends a zigzag varint of up to 64 bits. A 32-bit value has the same encoding.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut left = zigzag(value);
    while left > 0x7f {
        out.push((left & 0x7f) as u8 | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}

#[inline]
pub fn varint_bytes(value: i64) -> usize {
    (64 - (zigzag(value) | 1).leading_zeros()).div_ceil(7) as usize
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

/// Builds a batch from a header and a payload, and computes its CRC. The payload must already be compressed
/// with the codec in the header's attributes.
pub fn build_batch(header: &BatchHeader, payload: &[u8]) -> RawBatch {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + payload.len());
    bytes.resize(HEADER_BYTES, 0);
    bytes.extend_from_slice(payload);
    build_batch_in_place(header, bytes)
}

/// Works like `build_batch` without copying. `bytes` must contain space for the header, followed by the
/// payload.
pub fn build_batch_in_place(header: &BatchHeader, mut bytes: Vec<u8>) -> RawBatch {
    let length = (bytes.len() - LENGTH_OVERHEAD) as i32;
    let mut head = &mut bytes[..HEADER_BYTES];
    head.put_i64(header.base_offset);
    head.put_i32(length);
    head.put_i32(header.leader_epoch);
    head.put_u8(2);
    head.put_u32(0);
    head.put_i16(header.attributes);
    head.put_i32(header.last_offset_delta);
    head.put_i64(header.base_timestamp);
    head.put_i64(header.max_timestamp);
    head.put_i64(header.producer_id);
    head.put_i16(header.producer_epoch);
    head.put_i32(header.base_sequence);
    head.put_i32(header.record_count);
    let crc = checksum::crc32c(&bytes[CRC_START..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    RawBatch { header: BatchHeader { crc, ..*header }, bytes: bytes.into() }
}

#[cfg(test)]
pub mod tests;
