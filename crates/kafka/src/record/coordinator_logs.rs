//! Decodes the records that Apache Kafka's coordinators write to their internal topics. An unknown version is an error.

use bytes::Buf;

pub const TRANSACTION_STATE: &str = "__transaction_state";
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";

pub fn is_internal(topic: &str) -> bool {
    [CONSUMER_OFFSETS, TRANSACTION_STATE].contains(&topic)
}

/// A record of `__transaction_state` (`TransactionLogValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionState<'a> {
    /// The markers will have this producer id and epoch.
    PrepareCommit {
        producer: (i64, i16),
        partitions: Vec<(&'a str, i32)>,
    },
    CompleteCommit,
    /// Any other state, or the expiry of the transactional id.
    Other,
}

/// A record of `__consumer_offsets` that commits or deletes an offset (`OffsetCommitValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    /// The offset and its metadata, or `None` for a deletion.
    pub committed: Option<(i64, &'a str)>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("a record has the unknown {0} {1}")]
    Unknown(&'static str, i16),
    #[error("a record does not have the format of Apache Kafka")]
    Malformed,
}

impl From<bytes::TryGetError> for FormatError {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Malformed
    }
}

/// Returns the transactional id and its new state.
///
/// # Errors
/// Fails if the record has another format.
pub fn transaction_state<'a>(
    key: &'a [u8],
    value: Option<&'a [u8]>,
) -> Result<(&'a str, TransactionState<'a>), FormatError> {
    let mut key = Fields::new(key, None)?.up_to_version(0)?;
    let id = key.string()?;
    let Some(value) = value else { return Ok((id, TransactionState::Other)) };
    let mut value = Fields::new(value, Some(1))?.up_to_version(1)?;
    let producer = (value.rest.try_get_i64()?, value.rest.try_get_i16()?);
    let _timeout_ms = value.rest.try_get_i32()?;
    let state = match value.rest.try_get_i8()? {
        2 => TransactionState::PrepareCommit { producer, partitions: value.partitions()? },
        4 => TransactionState::CompleteCommit,
        0 | 1 | 3 | 5..=7 => TransactionState::Other,
        unknown => return Err(FormatError::Unknown("transaction state", unknown.into())),
    };
    Ok((id, state))
}

/// Returns the producer id in a value of `__transaction_state`.
///
/// # Errors
/// Fails if the value has another format.
pub fn transaction_producer(value: &[u8]) -> Result<i64, FormatError> {
    Ok(Fields::new(value, Some(1))?.up_to_version(1)?.rest.try_get_i64()?)
}

/// Returns `None` for the other records of a group, such as its members.
///
/// # Errors
/// Fails if the record has another format.
pub fn offset_commit<'a>(
    key: &'a [u8],
    value: Option<&'a [u8]>,
) -> Result<Option<OffsetCommit<'a>>, FormatError> {
    let mut key = Fields::new(key, None)?;
    if !matches!(key.version, 0 | 1) {
        return Ok(None);
    }
    let (group, topic, partition) = (key.string()?, key.string()?, key.rest.try_get_i32()?);
    let mut committed = None;
    if let Some(value) = value {
        let mut value = Fields::new(value, Some(4))?.up_to_version(4)?;
        let offset = value.rest.try_get_i64()?;
        if value.version >= 3 {
            let _leader_epoch = value.rest.try_get_i32()?;
        }
        committed = Some((offset, value.string()?));
    }
    Ok(Some(OffsetCommit { group, topic, partition, committed }))
}

/// A key or a value, which starts with its version.
struct Fields<'a> {
    version: i16,
    is_flexible: bool,
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    fn new(mut rest: &'a [u8], flexible_from: Option<i16>) -> Result<Self, FormatError> {
        let version = rest.try_get_i16()?;
        Ok(Self { version, is_flexible: flexible_from.is_some_and(|from| version >= from), rest })
    }

    fn up_to_version(self, max: i16) -> Result<Self, FormatError> {
        if (0..=max).contains(&self.version) {
            Ok(self)
        } else {
            Err(FormatError::Unknown("version", self.version))
        }
    }

    fn varint(&mut self) -> Result<usize, FormatError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.rest.try_get_u8()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(FormatError::Malformed)
    }

    /// Reads the length of a string or an array. Null counts as empty.
    fn length(&mut self, fixed_bytes: usize) -> Result<usize, FormatError> {
        match self.is_flexible {
            true => Ok(self.varint()?.saturating_sub(1)),
            false => Ok(self.rest.try_get_int(fixed_bytes)?.try_into().unwrap_or(0)),
        }
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], FormatError> {
        self.rest.split_off(..length).ok_or(FormatError::Malformed)
    }

    fn string(&mut self) -> Result<&'a str, FormatError> {
        let length = self.length(2)?;
        str::from_utf8(self.take(length)?).map_err(|_| FormatError::Malformed)
    }

    fn partitions(&mut self) -> Result<Vec<(&'a str, i32)>, FormatError> {
        let mut partitions = Vec::new();
        for _ in 0..self.length(4)? {
            let topic = self.string()?;
            for _ in 0..self.length(4)? {
                partitions.push((topic, self.rest.try_get_i32()?));
            }
            let tags = if self.is_flexible { self.varint()? } else { 0 };
            for _ in 0..tags {
                let (_tag, length) = (self.varint()?, self.varint()?);
                self.take(length)?;
            }
        }
        Ok(partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &[u8] = b"\0\0\0\x02id";
    const PRODUCER_AND_TIMEOUT: &[u8] = b"\0\0\0\0\0\0\0\x07\0\x03\0\0\0\x01";

    fn state(version: u8, rest: &[u8]) -> Vec<u8> {
        [&[0, version], PRODUCER_AND_TIMEOUT, rest].concat()
    }

    #[test]
    fn both_versions_of_a_prepared_commit_are_read_and_a_truncated_one_is_refused() {
        let old = state(0, b"\x02\0\0\0\x02\0\x01a\0\0\0\x01\0\0\0\x05\0\x01b\0\0\0\x01\0\0\0\0");
        let with_a_tag = state(1, b"\x02\x03\x02a\x02\0\0\0\x05\x01\x09\x02xy\x02b\x02\0\0\0\0\0");
        let prepared =
            TransactionState::PrepareCommit { producer: (7, 3), partitions: vec![("a", 5), ("b", 0)] };
        for value in [old, with_a_tag] {
            assert_eq!(transaction_state(ID, Some(&value)), Ok(("id", prepared.clone())));
            for length in 0..value.len() {
                assert_eq!(transaction_state(ID, Some(&value[..length])), Err(FormatError::Malformed));
            }
        }
    }

    #[test]
    fn an_unknown_version_or_state_is_named() {
        assert_eq!(transaction_state(ID, Some(&state(2, b"\x04"))), Err(FormatError::Unknown("version", 2)));
        assert_eq!(
            transaction_state(ID, Some(&state(1, b"\x08"))),
            Err(FormatError::Unknown("transaction state", 8))
        );
    }

    #[test]
    fn every_version_of_an_offset_commit_is_read() {
        let key = b"\0\x01\0\x01g\0\x01t\0\0\0\x02";
        let value = |version: u8, rest: &[u8]| [&[0, version][..], &9i64.to_be_bytes(), rest].concat();
        let commit = |committed| Ok(Some(OffsetCommit { group: "g", topic: "t", partition: 2, committed }));
        for value in [value(1, b"\0\x01m"), value(3, b"\0\0\0\0\0\x01m"), value(4, b"\0\0\0\0\x02m")] {
            assert_eq!(offset_commit(key, Some(&value)), commit(Some((9, "m"))));
        }
        assert_eq!(offset_commit(key, None), commit(None));
        assert_eq!(offset_commit(b"\0\x02\0\x01g", None), Ok(None));
        assert_eq!(offset_commit(key, Some(&value(5, b""))), Err(FormatError::Unknown("version", 5)));
    }
}
