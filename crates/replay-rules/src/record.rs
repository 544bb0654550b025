//! Exported records in Kafka's encoding, and the fingerprints by which a replay recognises them.

use api_model::{ExportedRecord, RecordDigest, TransactionOutcome};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kafka::record::filler::GAP_KEY;
use kafka::record::records::{key_of, put_varint};
use ring::digest::{SHA256, digest};

/// The timestamp of a record that has none.
pub const NO_TIMESTAMP: i64 = -1;

/// The reason why no replay appends a record, whatever its partition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    Aborted,
    Undecided,
    Filler,
    Keyless,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The encoded key, value and headers.
    pub body: Vec<u8>,
    pub unfit: Option<Unfit>,
}

impl Candidate {
    /// # Errors
    /// Names the field that no export would contain.
    pub fn decode(record: &ExportedRecord) -> Result<Self, String> {
        let ExportedRecord { offset, timestamp_ms, .. } = *record;
        if offset < 0 {
            return Err("offset: must not be negative".into());
        }
        if timestamp_ms < NO_TIMESTAMP {
            return Err("timestamp_ms: must be -1 or more".into());
        }
        let mut body = Vec::new();
        put_field(&mut body, "key", record.key.as_deref())?;
        put_field(&mut body, "value", record.value.as_deref())?;
        put_varint(&mut body, record.headers.len() as i64);
        for header in &record.headers {
            put_varint(&mut body, header.key.len() as i64);
            body.extend_from_slice(header.key.as_bytes());
            put_field(&mut body, "headers", header.value.as_deref())?;
        }
        let is_filler =
            record.value.is_none() && matches!(&record.headers[..], [only] if only.key == GAP_KEY);
        let unfit = match &record.transaction {
            Some(TransactionOutcome::Unknown(_)) => {
                return Err(format!("transaction: must be one of {}", TransactionOutcome::NAMES.join(", ")));
            }
            _ if is_filler => Some(Unfit::Filler),
            Some(TransactionOutcome::Aborted) => Some(Unfit::Aborted),
            Some(TransactionOutcome::Undecided) => Some(Unfit::Undecided),
            None if record.transactional => Some(Unfit::Undecided),
            Some(TransactionOutcome::Committed) | None => None,
        };
        Ok(Self { offset, timestamp_ms, body, unfit })
    }

    /// # Errors
    /// Returns the reason why the record is skipped.
    pub fn fingerprint(&self, is_compacted: bool) -> Result<Fingerprint, Unfit> {
        match self.unfit {
            Some(unfit) => Err(unfit),
            None if is_compacted && key_of(&self.body).is_none() => Err(Unfit::Keyless),
            None => Ok(Fingerprint::of(self.offset, self.timestamp_ms, &self.body, is_compacted)),
        }
    }
}

fn put_field(body: &mut Vec<u8>, field: &str, text: Option<&str>) -> Result<(), String> {
    let bytes = text.map(|text| STANDARD.decode(text)).transpose();
    let bytes = bytes.map_err(|_| format!("{field}: must be in base64"))?;
    put_varint(body, bytes.as_ref().map_or(-1, |bytes| bytes.len() as i64));
    body.extend_from_slice(&bytes.unwrap_or_default());
    Ok(())
}

/// The timestamp and the hash of the key, value and headers. Records with the same identity are copies of each other.
pub type Identity = (i64, u128);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub offset: i64,
    pub identity: Identity,
    /// The hash of the key, in a compacted topic.
    pub key: Option<u128>,
    /// True for a record that a replay has written to the partition.
    pub is_replayed: bool,
}

impl Fingerprint {
    pub fn of(offset: i64, timestamp_ms: i64, body: &[u8], is_compacted: bool) -> Self {
        let key = key_of(body).filter(|_| is_compacted).map(hash);
        Self { offset, identity: (timestamp_ms, hash(body)), key, is_replayed: false }
    }

    pub fn to_digest(self) -> RecordDigest {
        let Self { offset, identity: (timestamp_ms, content), key, is_replayed: replayed } = self;
        let text = |hash: u128| format!("{hash:032x}");
        RecordDigest { offset, timestamp_ms, content: text(content), key: key.map(text), replayed }
    }

    /// Returns `None` if a hash is not hexadecimal.
    pub fn from_digest(digest: &RecordDigest) -> Option<Self> {
        let number = |text: &str| u128::from_str_radix(text, 16);
        Some(Self {
            offset: digest.offset,
            identity: (digest.timestamp_ms, number(&digest.content).ok()?),
            key: digest.key.as_deref().map(number).transpose().ok()?,
            is_replayed: digest.replayed,
        })
    }
}

/// A collision would drop a record, and producers choose the bytes, so the hash is cryptographic.
fn hash(bytes: &[u8]) -> u128 {
    u128::from_be_bytes(*digest(&SHA256, bytes).as_ref().first_chunk().expect("32 bytes"))
}

#[cfg(test)]
mod tests {
    use api_model::RecordHeader;

    use super::*;

    fn exported() -> ExportedRecord {
        ExportedRecord {
            topic: "t".into(),
            partition: 0,
            offset: 3,
            timestamp_ms: 5,
            key: None,
            value: Some("dg==".into()),
            headers: vec![RecordHeader { key: "h".into(), value: None }],
            transactional: false,
            transaction: None,
        }
    }

    fn unfit(record: &ExportedRecord, is_compacted: bool) -> Option<Unfit> {
        Candidate::decode(record).expect("valid").fingerprint(is_compacted).err()
    }

    #[test]
    fn only_plain_and_committed_records_are_fit() {
        for (transaction, expected) in [
            (Some(TransactionOutcome::Committed), None),
            (Some(TransactionOutcome::Aborted), Some(Unfit::Aborted)),
            (Some(TransactionOutcome::Undecided), Some(Unfit::Undecided)),
            (None, Some(Unfit::Undecided)),
        ] {
            assert_eq!(
                unfit(&ExportedRecord { transactional: true, transaction, ..exported() }, false),
                expected
            );
        }
        assert_eq!(
            [false, true].map(|compacted| unfit(&exported(), compacted)),
            [None, Some(Unfit::Keyless)]
        );
    }

    #[test]
    fn a_filler_is_unfit_even_with_the_key_of_a_real_record() {
        for value in [None, Some(String::new())] {
            let headers = vec![RecordHeader { key: GAP_KEY.into(), value }];
            let filler = ExportedRecord { key: Some("aw==".into()), value: None, headers, ..exported() };
            assert_eq!(unfit(&filler, true), Some(Unfit::Filler));
            assert_eq!(unfit(&ExportedRecord { headers: Vec::new(), ..filler }, true), None, "a tombstone");
        }
    }

    #[test]
    fn null_and_empty_fields_stay_apart() {
        let body = |record| Candidate::decode(&record).expect("valid").body;
        assert_eq!(body(exported()), [1, 2, b'v', 2, 2, b'h', 1]);
        assert_eq!(body(ExportedRecord { key: Some(String::new()), value: None, ..exported() })[..2], [0, 1]);
    }

    #[test]
    fn an_invalid_field_is_named() {
        for (field, record) in [
            ("value", ExportedRecord { value: Some("plain text".into()), ..exported() }),
            ("offset", ExportedRecord { offset: -1, ..exported() }),
            ("timestamp_ms", ExportedRecord { timestamp_ms: -2, ..exported() }),
            ("transaction", ExportedRecord { transaction: Some("aborted".into()), ..exported() }),
        ] {
            assert!(Candidate::decode(&record).expect_err(field).starts_with(field));
        }
    }
}
