//! Checks that every count and length in a response fits into its frame, before the frame is decoded.
//!
//! The codec reserves memory for as many elements as a response claims to have. A broken or malicious peer
//! that claims two billion elements would crash the process. This module therefore has a schema for each
//! response version that Lockstep uses, and walks each frame along its schema first. A count that the
//! remaining bytes cannot hold is an error. The schemas follow the message definitions in the Kafka protocol
//! guide.

use Field::{
    Array, Bool, Bytes, CompactArray, CompactBytes, CompactStr, I8, I16, I32, I64, KnownTags, Str, Tags, Uuid,
};

/// One field in the schema of a response.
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
    /// A string with a varint that holds the length plus one, where 0 means null.
    CompactStr,
    Bytes,
    CompactBytes,
    /// An array with a 32-bit count, where -1 means null.
    Array(&'static [Field]),
    CompactArray(&'static [Field]),
    /// Tagged fields (KIP-482) of which the codec knows none. It skips each field by its length.
    Tags,
    /// Tagged fields of which the codec knows those listed here by tag. The codec ignores the declared length
    /// of a known field, so a wrong length would make it continue at bytes that were not checked.
    KnownTags(&'static [(u32, &'static [Field])]),
}

/// The error for a response that does not match its schema, with the position of the problem.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at byte {at} of {length}")]
pub struct MalformedResponse {
    what: &'static str,
    at: usize,
    length: usize,
}

pub const API_VERSIONS_V0: &[Field] = &[I16, Array(&[I16, I16, I16])];
pub const SASL_HANDSHAKE_V1: &[Field] = &[I16, Array(&[Str])];
pub const SASL_AUTHENTICATE_V0: &[Field] = &[I16, Str, Bytes];
pub const SASL_AUTHENTICATE_V1: &[Field] = &[I16, Str, Bytes, I64];
const METADATA_PARTITION: &[Field] =
    &[I16, I32, I32, I32, CompactArray(&[I32]), CompactArray(&[I32]), CompactArray(&[I32]), Tags];
const METADATA_BROKER: &[Field] = &[I32, CompactStr, I32, CompactStr, Tags];
pub const METADATA_V9: &[Field] = &[
    I32,
    CompactArray(METADATA_BROKER),
    CompactStr,
    I32,
    CompactArray(&[I16, CompactStr, Bool, CompactArray(METADATA_PARTITION), I32, Tags]),
    I32,
    Tags,
];
pub const METADATA_V12: &[Field] = &[
    I32,
    CompactArray(METADATA_BROKER),
    CompactStr,
    I32,
    CompactArray(&[I16, CompactStr, Uuid, Bool, CompactArray(METADATA_PARTITION), I32, Tags]),
    Tags,
];
pub const FETCH_V11: &[Field] =
    &[I32, I16, I32, Array(&[Str, Array(&[I32, I16, I64, I64, I64, Array(&[I64, I64]), I32, Bytes])])];
pub const FETCH_V13: &[Field] = &[
    I32,
    I16,
    I32,
    CompactArray(&[
        Uuid,
        CompactArray(&[
            I32,
            I16,
            I64,
            I64,
            I64,
            CompactArray(&[I64, I64, Tags]),
            I32,
            CompactBytes,
            // The known tags are the diverging epoch, the current leader and the snapshot id.
            KnownTags(&[(0, &[I32, I64, Tags]), (1, &[I32, I32, Tags]), (2, &[I64, I32, Tags])]),
        ]),
        Tags,
    ]),
    Tags,
];
pub const PRODUCE_V8: &[Field] =
    &[Array(&[Str, Array(&[I32, I16, I64, I64, I64, Array(&[I32, Str]), Str])]), I32];
pub const LIST_OFFSETS_V5: &[Field] = &[I32, Array(&[Str, Array(&[I32, I16, I64, I64, I32])])];
pub const OFFSET_FOR_LEADER_EPOCH_V3: &[Field] = &[I32, Array(&[Str, Array(&[I16, I32, I32, I64])])];
pub const DESCRIBE_LOG_DIRS_V1: &[Field] =
    &[I32, Array(&[I16, Str, Array(&[Str, Array(&[I32, I64, I64, Bool])])])];
pub const DESCRIBE_LOG_DIRS_V3: &[Field] = &[
    I32,
    I16,
    CompactArray(&[
        I16,
        CompactStr,
        CompactArray(&[CompactStr, CompactArray(&[I32, I64, I64, Bool, Tags]), Tags]),
        Tags,
    ]),
    Tags,
];
pub const CREATE_TOPICS_V7: &[Field] = &[
    I32,
    CompactArray(&[
        CompactStr,
        Uuid,
        I16,
        CompactStr,
        I32,
        I16,
        CompactArray(&[CompactStr, CompactStr, Bool, I8, Bool, Tags]),
        // The known tag is the error code that explains why the configs are omitted.
        KnownTags(&[(0, &[I16])]),
    ]),
    Tags,
];
pub const INIT_PRODUCER_ID_V1: &[Field] = &[I32, I16, I64, I16];
pub const FIND_COORDINATOR_V2: &[Field] = &[I32, I16, Str, I32, Str, I32];
pub const FIND_COORDINATOR_V4: &[Field] =
    &[I32, CompactArray(&[CompactStr, I32, CompactStr, I32, I16, CompactStr, Tags]), Tags];
pub const DESCRIBE_PRODUCERS_V0: &[Field] = &[
    I32,
    CompactArray(&[
        CompactStr,
        CompactArray(&[I32, I16, CompactStr, CompactArray(&[I64, I32, I32, I64, I32, I64, Tags]), Tags]),
        Tags,
    ]),
    Tags,
];
pub const LIST_GROUPS_V3: &[Field] = &[I32, I16, CompactArray(&[CompactStr, CompactStr, Tags]), Tags];
pub const LIST_GROUPS_V4: &[Field] =
    &[I32, I16, CompactArray(&[CompactStr, CompactStr, CompactStr, Tags]), Tags];
const OFFSET_FETCH_TOPIC: &[Field] =
    &[CompactStr, CompactArray(&[I32, I64, I32, CompactStr, I16, Tags]), Tags];
pub const OFFSET_FETCH_V7: &[Field] = &[I32, CompactArray(OFFSET_FETCH_TOPIC), I16, Tags];
pub const OFFSET_FETCH_V8: &[Field] =
    &[I32, CompactArray(&[CompactStr, CompactArray(OFFSET_FETCH_TOPIC), I16, Tags]), Tags];
pub const OFFSET_COMMIT_V4: &[Field] = &[I32, Array(&[Str, Array(&[I32, I16])])];
pub const ADD_PARTITIONS_TO_TXN_V1: &[Field] = &[I32, Array(&[Str, Array(&[I32, I16])])];
pub const END_TXN_V1: &[Field] = &[I32, I16];
pub const WRITE_TXN_MARKERS_V1: &[Field] =
    &[CompactArray(&[I64, CompactArray(&[CompactStr, CompactArray(&[I32, I16, Tags]), Tags]), Tags]), Tags];
/// Version 3 only adds a resource type and has the same schema. This also applies to CreateAcls and
/// DeleteAcls.
pub const DESCRIBE_ACLS_V2: &[Field] = &[
    I32,
    I16,
    CompactStr,
    CompactArray(&[I8, CompactStr, I8, CompactArray(&[CompactStr, CompactStr, I8, I8, Tags]), Tags]),
    Tags,
];
pub const CREATE_ACLS_V2: &[Field] = &[I32, CompactArray(&[I16, CompactStr, Tags]), Tags];
const DELETE_ACLS_MATCHING: &[Field] =
    &[I16, CompactStr, I8, CompactStr, I8, CompactStr, CompactStr, I8, I8, Tags];
pub const DELETE_ACLS_V2: &[Field] =
    &[I32, CompactArray(&[I16, CompactStr, CompactArray(DELETE_ACLS_MATCHING), Tags]), Tags];
pub const INCREMENTAL_ALTER_CONFIGS_V0: &[Field] = &[I32, Array(&[I16, Str, I8, Str])];
pub const DELETE_RECORDS_V1: &[Field] = &[I32, Array(&[Str, Array(&[I32, I64, I16])])];
pub const CREATE_PARTITIONS_V1: &[Field] = &[I32, Array(&[Str, I16, Str])];
pub const DELETE_TOPICS_V6: &[Field] = &[I32, CompactArray(&[CompactStr, Uuid, I16, CompactStr, Tags]), Tags];
pub const DESCRIBE_CONFIGS_V2: &[Field] =
    &[I32, Array(&[I16, Str, I8, Str, Array(&[Str, Str, Bool, I8, Bool, Array(&[Str, Str, I8])])])];

/// Walks `body` along its schema and checks that every count and length fits into the remaining bytes.
///
/// # Errors
/// Returns [`MalformedResponse`] if a count or length does not fit, or if bytes are left over.
pub fn check(body: &[u8], schema: &[Field]) -> Result<(), MalformedResponse> {
    let mut cursor = Cursor { body, at: 0 };
    cursor.fields(schema)?;
    if cursor.at == body.len() { Ok(()) } else { Err(cursor.error("trailing bytes after the response")) }
}

/// Returns the size of the tagged fields at the start of `body`.
///
/// # Errors
/// Returns [`MalformedResponse`] if the fields do not fit into `body`.
pub fn tags_bytes(body: &[u8]) -> Result<usize, MalformedResponse> {
    let mut cursor = Cursor { body, at: 0 };
    cursor.field(&Tags)?;
    Ok(cursor.at)
}

struct Cursor<'a> {
    body: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    fn error(&self, what: &'static str) -> MalformedResponse {
        MalformedResponse { what, at: self.at, length: self.body.len() }
    }

    fn fields(&mut self, fields: &[Field]) -> Result<(), MalformedResponse> {
        fields.iter().try_for_each(|field| self.field(field))
    }

    fn field(&mut self, field: &Field) -> Result<(), MalformedResponse> {
        match field {
            Bool | I8 => self.skip(1),
            I16 => self.skip(2),
            I32 => self.skip(4),
            I64 => self.skip(8),
            Uuid => self.skip(16),
            Str => {
                let length = i16::from_be_bytes(self.take()?);
                self.skip_nullable(i64::from(length))
            }
            Bytes => {
                let length = i32::from_be_bytes(self.take()?);
                self.skip_nullable(i64::from(length))
            }
            CompactStr | CompactBytes => {
                let length = self.varint()?;
                self.skip_nullable(i64::from(length) - 1)
            }
            Array(fields) => {
                let count = i32::from_be_bytes(self.take()?);
                self.elements(i64::from(count), fields)
            }
            CompactArray(fields) => {
                let count = self.varint()?;
                self.elements(i64::from(count) - 1, fields)
            }
            Tags => self.tags(&[]),
            KnownTags(known) => self.tags(known),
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
        let bytes_min: usize = fields.iter().map(Field::bytes_min).sum();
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

impl Field {
    /// Returns the smallest size that the field can have on the wire.
    fn bytes_min(&self) -> usize {
        match self {
            Bool | I8 | CompactStr | CompactBytes | CompactArray(_) | Tags | KnownTags(_) => 1,
            I16 | Str => 2,
            I32 | Bytes | Array(_) => 4,
            I64 => 8,
            Uuid => 16,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_the_frame_cannot_hold_is_refused() {
        let mut body = vec![0, 0];
        body.extend_from_slice(&i32::MAX.to_be_bytes());
        body.extend_from_slice(&[0; 12]);
        let error = check(&body, API_VERSIONS_V0).expect_err("hostile");
        assert_eq!(error.to_string(), "a count larger than the frame at byte 6 of 18");
    }

    #[test]
    fn a_well_formed_response_passes() {
        let body = [0, 0, 0, 0, 0, 1, 0, 18, 0, 0, 0, 4];
        assert_eq!(check(&body, API_VERSIONS_V0), Ok(()));
        assert!(check(&body[..11], API_VERSIONS_V0).is_err());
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
        assert_eq!(check(&tagged(13), FETCH_V13), Ok(()));
        for length in [0, 1, 12, 14, 15] {
            let error = check(&tagged(length), FETCH_V13).expect_err("a false length").to_string();
            assert!(
                error.starts_with("a tagged field whose size differs from its declared length"),
                "{length}: {error}"
            );
        }
    }
}
