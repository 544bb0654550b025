//! Decodes client messages with a bounds check on array lengths.
//!
//! The codec allocates memory for as many elements as an array claims to have, so a claim of two billion
//! would abort the process and all its brokers. As in Kafka, a count that exceeds the remaining bytes is an
//! error before anything is allocated.

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::protocol::buf::ByteBuf;

/// Reads one message from the beginning of `bytes`.
///
/// # Errors
/// Returns the codec's error text if the message is malformed.
pub(crate) fn decode<T: Decodable>(bytes: &mut Bytes, version: i16) -> Result<T, String> {
    let mut clamping = ClampingBuf { bytes: bytes.clone(), clamped: false };
    let decoded = T::decode(&mut clamping, version).map_err(|error| format!("{error:#}"))?;
    if !clamping.clamped {
        *bytes = clamping.bytes;
        return Ok(decoded);
    }
    // No clamped number was an array length, or decoding would have failed above. The real values are safe to read.
    T::decode(bytes, version).map_err(|error| format!("{error:#}"))
}

/// A buffer that clamps every 32-bit number to the number of remaining bytes plus one, because any such number may be
/// an array length. An element takes at least one byte, so an array with a clamped length fails to decode.
struct ClampingBuf {
    bytes: Bytes,
    /// True if any number was clamped.
    clamped: bool,
}

impl Buf for ClampingBuf {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        let number = self.bytes.try_get_i32()?;
        let reported = i32::try_from(self.bytes.len() + 1).map_or(number, |most| number.min(most));
        self.clamped |= reported != number;
        Ok(reported)
    }

    /// Reads one byte. The codec calls this for varints, which are counts and lengths, and for booleans.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        let (requested, available) = (varint(&self.bytes), self.bytes.len());
        if requested > available {
            return Err(TryGetError { requested, available });
        }
        self.bytes.try_get_u8()
    }
}

impl ByteBuf for ClampingBuf {
    fn peek_bytes(&mut self, range: std::ops::Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.split_to(size)
    }
}

/// Returns the varint at the start of `bytes`. Returns 0 for a one-byte varint, which is too small to matter.
fn varint(bytes: &[u8]) -> usize {
    const BYTES_MAX: usize = 5;
    let continues = bytes.iter().take(BYTES_MAX).take_while(|byte| **byte >= 0x80).count();
    let own = bytes.iter().take(BYTES_MAX.min(continues + 1)).rev();
    if continues == 0 { 0 } else { own.fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)) }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::{FetchRequest, MetadataRequest};
    use kafka_protocol::protocol::Encodable;

    use super::*;

    #[test]
    fn a_count_that_the_rest_of_the_message_cannot_hold_is_an_error() {
        let counted = [&i32::MAX.to_be_bytes()[..], &[0; 40]].concat();
        assert!(decode::<MetadataRequest>(&mut counted.into(), 1).is_err());
        let compact = [&[0xff, 0xff, 0xff, 0xff, 0x0f][..], &[0; 40]].concat();
        assert!(decode::<MetadataRequest>(&mut compact.into(), 9).is_err());
    }

    #[test]
    fn numbers_that_are_not_counts_are_not_clamped() {
        let request = FetchRequest::default().with_max_wait_ms(i32::MAX).with_max_bytes(i32::MAX);
        for version in [4, 11, 12, 16] {
            let mut bytes = BytesMut::new();
            request.encode(&mut bytes, version).unwrap();
            let mut bytes = bytes.freeze();
            let read = decode::<FetchRequest>(&mut bytes, version).unwrap();
            assert_eq!((read.max_wait_ms, read.max_bytes, bytes.len()), (i32::MAX, i32::MAX, 0));
        }
    }
}
