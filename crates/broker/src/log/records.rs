//! Parses the records of a batch, as far as validation and compaction need them.

use std::borrow::Cow;

use bytes::{BufMut as _, BytesMut};

use super::batch::{HEADER_BYTES, Header};
use super::compression::decompress;

/// The fields of a record that validation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub offset_delta: i64,
    pub timestamp: i64,
    pub has_key: bool,
}

/// The stage at which reading the records failed, which determines Kafka's error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    /// Decompression failed, or the codec is unknown.
    Compression,
    /// A length does not match the data, or the record count is wrong.
    Malformed,
}

/// Reads all records of `batch`.
///
/// # Errors
/// Returns [`RecordError`] if the records do not match the header.
pub fn read(header: &Header, batch: &[u8]) -> Result<Vec<Record>, RecordError> {
    let payload = decompressed(header, batch)?;
    let mut rest: &[u8] = &payload;
    let mut records = Vec::new();
    for _ in 0..header.count {
        let length = usize::try_from(varint(&mut rest)?).map_err(|_| RecordError::Malformed)?;
        let record = rest.get(..length).ok_or(RecordError::Malformed)?;
        rest = &rest[length..];
        records.push(read_record(record, header)?);
    }
    if rest.is_empty() { Ok(records) } else { Err(RecordError::Malformed) }
}

fn decompressed<'a>(header: &Header, batch: &'a [u8]) -> Result<Cow<'a, [u8]>, RecordError> {
    let payload = batch.get(HEADER_BYTES..).ok_or(RecordError::Malformed)?;
    match header.codec() {
        0 => Ok(Cow::Borrowed(payload)),
        codec => {
            decompress(codec, payload).and_then(Result::ok).map(Cow::Owned).ok_or(RecordError::Compression)
        }
    }
}

/// A record with its complete content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullRecord {
    pub offset_delta: i64,
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub has_value: bool,
    /// The encoded key, value and headers.
    pub payload: Vec<u8>,
}

impl FullRecord {
    /// Returns a record without headers.
    pub fn new(offset_delta: i64, timestamp: i64, key: &[u8], value: Option<&[u8]>) -> Self {
        let mut payload = BytesMut::new();
        for field in [Some(key), value] {
            put_varint(&mut payload, field.map_or(-1, |bytes| bytes.len() as i64));
            payload.put_slice(field.unwrap_or_default());
        }
        put_varint(&mut payload, 0);
        Self {
            offset_delta,
            timestamp,
            key: Some(key.to_vec()),
            has_value: value.is_some(),
            payload: payload.to_vec(),
        }
    }

    /// Returns true if this control record is a commit marker. Its key holds a version and a type of 16 bits each.
    pub fn commits(&self) -> bool {
        self.key.as_deref().is_some_and(|key| key.get(2..4) == Some(&[0, 1]))
    }

    /// Encodes the record for a batch with this base timestamp.
    pub fn write(&self, base_timestamp: i64, out: &mut BytesMut) {
        let mut body = BytesMut::from(&[0][..]);
        put_varint(&mut body, self.timestamp.wrapping_sub(base_timestamp));
        put_varint(&mut body, self.offset_delta);
        body.put_slice(&self.payload);
        put_varint(out, body.len() as i64);
        out.put_slice(&body);
    }
}

/// Reads all records of `batch` with their complete content.
///
/// # Errors
/// Returns [`RecordError`] if the records do not match the header.
pub fn read_full(header: &Header, batch: &[u8]) -> Result<Vec<FullRecord>, RecordError> {
    let payload = decompressed(header, batch)?;
    let mut rest: &[u8] = &payload;
    let mut records = Vec::new();
    for _ in 0..header.count {
        let length = usize::try_from(varint(&mut rest)?).map_err(|_| RecordError::Malformed)?;
        let record = rest.get(..length).ok_or(RecordError::Malformed)?;
        rest = &rest[length..];
        records.push(read_full_record(record, header)?);
    }
    if rest.is_empty() { Ok(records) } else { Err(RecordError::Malformed) }
}

fn read_full_record(mut rest: &[u8], header: &Header) -> Result<FullRecord, RecordError> {
    take(&mut rest, 1)?;
    let timestamp = header.base_timestamp.wrapping_add(varint(&mut rest)?);
    let offset_delta = varint(&mut rest)?;
    let payload = rest.to_vec();
    let length = varint(&mut rest)?;
    let key = match usize::try_from(length) {
        Ok(length) => Some(rest.get(..length).ok_or(RecordError::Malformed)?.to_vec()),
        Err(_) => None,
    };
    take(&mut rest, key.as_ref().map_or(0, Vec::len))?;
    let has_value = skip_nullable(&mut rest)?;
    Ok(FullRecord { offset_delta, timestamp, key, has_value, payload })
}

fn put_varint(out: &mut BytesMut, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.put_u8((rest as u8 & 0x7f) | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

fn read_record(mut rest: &[u8], header: &Header) -> Result<Record, RecordError> {
    take(&mut rest, 1)?;
    let timestamp = header.base_timestamp.wrapping_add(varint(&mut rest)?);
    let offset_delta = varint(&mut rest)?;
    let has_key = skip_nullable(&mut rest)?;
    skip_nullable(&mut rest)?;
    let headers = varint(&mut rest)?;
    if headers < 0 {
        return Err(RecordError::Malformed);
    }
    for _ in 0..headers {
        if !skip_nullable(&mut rest)? {
            return Err(RecordError::Malformed);
        }
        skip_nullable(&mut rest)?;
    }
    let timestamp = if header.has_log_append_time() { header.max_timestamp } else { timestamp };
    if rest.is_empty() {
        Ok(Record { offset_delta, timestamp, has_key })
    } else {
        Err(RecordError::Malformed)
    }
}

/// Skips a nullable byte string. Returns true if it was not null.
fn skip_nullable(rest: &mut &[u8]) -> Result<bool, RecordError> {
    let length = varint(rest)?;
    if length < 0 {
        return Ok(false);
    }
    take(rest, usize::try_from(length).map_err(|_| RecordError::Malformed)?)?;
    Ok(true)
}

fn take(rest: &mut &[u8], count: usize) -> Result<(), RecordError> {
    *rest = rest.get(count..).ok_or(RecordError::Malformed)?;
    Ok(())
}

/// A zigzag varint of up to 64 bits.
fn varint(rest: &mut &[u8]) -> Result<i64, RecordError> {
    let mut value: u64 = 0;
    for shift in (0..64).step_by(7) {
        let (byte, behind) = rest.split_first().ok_or(RecordError::Malformed)?;
        *rest = behind;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(RecordError::Malformed)
}
