//! Adds a checksum to large values. redb verifies its pages only when a store is opened, and a disk may later
//! return different bytes than were written.
//!
//! The first byte marks a value that has a checksum. Values from earlier builds start with the codec version
//! instead, and are returned unchecked.

use super::StoreError;

const CHECKSUM_MARKER: u8 = 0xC5;
const HEADER_BYTES: usize = 1 + size_of::<u32>();

pub(super) fn add(value: Vec<u8>) -> Vec<u8> {
    let mut checksummed = Vec::with_capacity(HEADER_BYTES + value.len());
    checksummed.push(CHECKSUM_MARKER);
    checksummed.extend_from_slice(&crc32c::crc32c(&value).to_le_bytes());
    checksummed.extend_from_slice(&value);
    checksummed
}

pub(super) fn verify<'a>(what: &str, bytes: &'a [u8]) -> Result<&'a [u8], StoreError> {
    let Some((&CHECKSUM_MARKER, rest)) = bytes.split_first() else { return Ok(bytes) };
    let mismatch = || StoreError::Inconsistent(format!("{what} does not match its checksum"));
    let (sum, value) = rest.split_first_chunk().ok_or_else(mismatch)?;
    if crc32c::crc32c(value) == u32::from_le_bytes(*sum) { Ok(value) } else { Err(mismatch()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_with_a_checksum_keeps_its_bytes() {
        // The expected checksum is the standard CRC-32C check value for "123456789".
        let checksummed = add(b"123456789".to_vec());
        assert_eq!(checksummed, [&[0xC5, 0x83, 0x92, 0x06, 0xE3], &b"123456789"[..]].concat());
        assert_eq!(verify("it", &checksummed).expect("as written"), b"123456789");
    }

    #[test]
    fn any_changed_or_missing_byte_is_noticed() {
        let checksummed = add(vec![1, 2, 3]);
        for at in 1..checksummed.len() {
            let mut changed = checksummed.clone();
            changed[at] ^= 0x10;
            let error = verify("log entry 7", &changed).expect_err("noticed").to_string();
            assert_eq!(error, "log entry 7 does not match its checksum");
            assert!(verify("it", &checksummed[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_value_without_a_checksum_is_returned_unchanged() {
        assert_eq!(verify("it", &[1, 7]).expect("a value without a checksum is accepted"), [1, 7]);
        assert_eq!(verify("it", &[]).expect("a value without a checksum is accepted"), [0_u8; 0]);
    }
}
