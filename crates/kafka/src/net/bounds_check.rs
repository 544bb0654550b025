//! Checks that every count and length in a response fits into its frame, before the frame is decoded.
//!
//! The codec reserves memory for as many elements as a response claims to have, up to one for each remaining byte. A
//! broken or malicious peer could thus claim a hundred times its frame's size. This module therefore walks each frame along
//! the schema of its response first. A count that the remaining bytes cannot hold is an error. Each schema
//! stands beside its request, covers all its versions, and follows the message definition in the Kafka protocol
//! guide.

use Field::{Array, Bool, Bytes, I8, I16, I32, I64, KnownTags, Since, Str, Tags, Until, Uuid};

/// One field in the schema of a response.
///
/// In a flexible version (KIP-482), each length and count is a varint that holds the value plus one. Other
/// versions have no tagged fields.
#[derive(Debug)]
pub enum Field {
    Bool,
    I8,
    I16,
    I32,
    I64,
    Uuid,
    /// A string with a 16-bit length, where -1 means null.
    Str,
    Bytes,
    /// An array with a 32-bit count, where -1 means null.
    Array(&'static [Field]),
    /// Tagged fields (KIP-482) of which the codec knows none. It skips each field by its length.
    Tags,
    /// Tagged fields of which the codec knows those listed here by tag. The codec ignores the declared length
    /// of a known field, so a wrong length would make it continue at bytes that were not checked.
    KnownTags(&'static [(u32, &'static [Field])]),
    /// Fields that exist in this version and later ones.
    Since(i16, &'static [Field]),
    /// Fields that exist in this version and earlier ones.
    Until(i16, &'static [Field]),
}

/// The version in which a response is encoded.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    pub number: i16,
    pub is_flexible: bool,
}

/// The error for a response that does not match its schema, with the position of the problem.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at byte {at} of {length}")]
pub struct MalformedResponse {
    what: &'static str,
    at: usize,
    length: usize,
}

/// Walks `body` along its schema and checks that every count and length fits into the remaining bytes.
///
/// # Errors
/// Returns [`MalformedResponse`] if a count or length does not fit, or if bytes are left over.
pub fn check(body: &[u8], schema: &[Field], version: Version) -> Result<(), MalformedResponse> {
    let mut cursor = Cursor { body, at: 0, version };
    cursor.fields(schema)?;
    if cursor.at == body.len() { Ok(()) } else { Err(cursor.error("trailing bytes after the response")) }
}

/// Returns the size of the tagged fields at the start of `body`.
///
/// # Errors
/// Returns [`MalformedResponse`] if the fields do not fit into `body`.
pub fn tags_bytes(body: &[u8]) -> Result<usize, MalformedResponse> {
    prefix_bytes(body, &[Tags], Version { number: 0, is_flexible: true })
}

/// Returns the size of `fields` at the start of `body`.
pub(crate) fn prefix_bytes(
    body: &[u8],
    fields: &[Field],
    version: Version,
) -> Result<usize, MalformedResponse> {
    let mut cursor = Cursor { body, at: 0, version };
    cursor.fields(fields)?;
    Ok(cursor.at)
}

struct Cursor<'a> {
    body: &'a [u8],
    at: usize,
    version: Version,
}

impl Cursor<'_> {
    fn error(&self, what: &'static str) -> MalformedResponse {
        MalformedResponse { what, at: self.at, length: self.body.len() }
    }

    fn fields(&mut self, fields: &[Field]) -> Result<(), MalformedResponse> {
        fields.iter().try_for_each(|field| self.field(field))
    }

    fn field(&mut self, field: &Field) -> Result<(), MalformedResponse> {
        let Version { number, is_flexible } = self.version;
        match field {
            Bool | I8 => self.skip(1),
            I16 => self.skip(2),
            I32 => self.skip(4),
            I64 => self.skip(8),
            Uuid => self.skip(16),
            Str if !is_flexible => {
                let length = i16::from_be_bytes(self.take()?);
                self.skip_nullable(i64::from(length))
            }
            Bytes if !is_flexible => {
                let length = i32::from_be_bytes(self.take()?);
                self.skip_nullable(i64::from(length))
            }
            Str | Bytes => {
                let length = self.varint()?;
                self.skip_nullable(i64::from(length) - 1)
            }
            Array(fields) if !is_flexible => {
                let count = i32::from_be_bytes(self.take()?);
                self.elements(i64::from(count), fields)
            }
            Array(fields) => {
                let count = self.varint()?;
                self.elements(i64::from(count) - 1, fields)
            }
            Tags if is_flexible => self.tags(&[]),
            KnownTags(known) if is_flexible => self.tags(known),
            Since(first, fields) if number >= *first => self.fields(fields),
            Until(last, fields) if number <= *last => self.fields(fields),
            Tags | KnownTags(_) | Since(..) | Until(..) => Ok(()),
        }
    }

    fn tags(&mut self, known: &[(u32, &[Field])]) -> Result<(), MalformedResponse> {
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let length = self.varint()? as usize;
            let start = self.at;
            match known.iter().find(|(known, _)| *known == tag) {
                None => self.skip(length)?,
                Some((_, fields)) => self.fields(fields)?,
            }
            if self.at - start != length {
                return Err(self.error("a tagged field whose size differs from its declared length"));
            }
        }
        Ok(())
    }

    fn elements(&mut self, count: i64, fields: &[Field]) -> Result<(), MalformedResponse> {
        let bytes_min = bytes_min(fields, self.version).max(1);
        match usize::try_from(count) {
            Ok(count) if count.saturating_mul(bytes_min) <= self.body.len() - self.at => {
                (0..count).try_for_each(|_| self.fields(fields))
            }
            Ok(_) => Err(self.error("a count larger than the frame")),
            Err(_) if count == -1 => Ok(()),
            Err(_) => Err(self.error("a negative count")),
        }
    }

    fn skip_nullable(&mut self, length: i64) -> Result<(), MalformedResponse> {
        match usize::try_from(length) {
            Ok(length) => self.skip(length),
            Err(_) if length == -1 => Ok(()),
            Err(_) => Err(self.error("a negative length")),
        }
    }

    fn skip(&mut self, bytes: usize) -> Result<(), MalformedResponse> {
        if bytes > self.body.len() - self.at {
            return Err(self.error("a field that extends beyond the frame"));
        }
        self.at += bytes;
        Ok(())
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], MalformedResponse> {
        let start = self.at;
        self.skip(N)?;
        Ok(self.body[start..start + N].try_into().expect("N bytes"))
    }

    fn varint(&mut self) -> Result<u32, MalformedResponse> {
        let mut value = 0u32;
        for shift in (0..35).step_by(7) {
            let [byte] = self.take()?;
            value |= u32::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.error("a varint of more than 32 bits"))
    }
}

/// Returns the smallest size that the fields can have on the wire.
fn bytes_min(fields: &[Field], version: Version) -> usize {
    let one = |field: &Field| match field {
        Str | Bytes | Array(_) | Tags | KnownTags(_) if version.is_flexible => 1,
        Bool | I8 => 1,
        I16 | Str => 2,
        I32 | Bytes | Array(_) => 4,
        I64 => 8,
        Uuid => 16,
        Since(first, fields) if version.number >= *first => bytes_min(fields, version),
        Until(last, fields) if version.number <= *last => bytes_min(fields, version),
        Tags | KnownTags(_) | Since(..) | Until(..) => 0,
    };
    fields.iter().map(one).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const API_VERSIONS: &[Field] = &[I16, Array(&[I16, I16, I16])];
    const V0: Version = Version { number: 0, is_flexible: false };

    #[test]
    fn a_count_that_the_frame_cannot_hold_is_refused() {
        let mut body = vec![0, 0];
        body.extend_from_slice(&i32::MAX.to_be_bytes());
        body.extend_from_slice(&[0; 12]);
        let error = check(&body, API_VERSIONS, V0).expect_err("hostile");
        assert_eq!(error.to_string(), "a count larger than the frame at byte 6 of 18");
    }

    #[test]
    fn a_well_formed_response_passes() {
        let body = [0, 0, 0, 0, 0, 1, 0, 18, 0, 0, 0, 4];
        assert_eq!(check(&body, API_VERSIONS, V0), Ok(()));
        assert!(check(&body[..11], API_VERSIONS, V0).is_err());
    }

    /// The codec would read the 13 bytes of the snapshot id regardless of the declared length, and would then
    /// interpret the following bytes as counts.
    #[test]
    fn a_known_tagged_field_must_have_its_declared_length() {
        let tagged = |length: u8| {
            let mut body = vec![0; 10];
            // One topic with its id, and one partition up to its records.
            body.push(2);
            body.extend_from_slice(&[0; 16]);
            body.push(2);
            body.extend_from_slice(&[0; 4 + 2 + 8 + 8 + 8]);
            body.push(1);
            body.extend_from_slice(&[0; 4]);
            body.push(1);
            // One tagged field, which is the snapshot id.
            body.extend_from_slice(&[1, 2, length]);
            body.extend_from_slice(&[0; 8 + 4 + 1]);
            // The topic and the response have no tagged fields.
            body.extend_from_slice(&[0, 0]);
            body
        };
        let (number, is_flexible, schema) = crate::api::fetch::FETCH.versions[0];
        let version = Version { number, is_flexible };
        assert_eq!(check(&tagged(13), schema, version), Ok(()));
        for length in [0, 1, 12, 14, 15] {
            let error = check(&tagged(length), schema, version).expect_err("a false length").to_string();
            assert!(
                error.starts_with("a tagged field whose size differs from its declared length"),
                "{length}: {error}"
            );
        }
    }
}
