//! Checks the snapshots that the released commits wrote and read back: formats 4 to 15 by b033b91, format 16 by
//! e6761b88, format 17 by 45663d1b (0.2.0), format 18 by 0.3.0, format 19 by 0.4.0, and format 20 by 0.5.0.

use std::ops::RangeInclusive;

use catalog::Catalog;
use catalog::codec::{CATALOG_VERSION, CodecError, decode_catalog, encode_catalog};

use super::{read_lines, values, values_16, values_17, values_18, values_19, values_20};

pub const FORMATS: RangeInclusive<u8> = 4..=20;

fn recorded() -> Vec<Vec<u8>> {
    let snapshots = read_lines("snapshots.txt");
    assert!(snapshots.iter().map(|bytes| bytes[0]).eq(FORMATS), "one snapshot of each format");
    snapshots
}

pub fn value_of(format: u8) -> Catalog {
    match format {
        20 => values_20::catalog(),
        19 => values_19::catalog(),
        18 => values_18::catalog(),
        17 => values_17::catalog(),
        16 => values_16::catalog(),
        _ => values::catalog(format),
    }
}

#[test]
fn every_released_snapshot_is_read_completely() {
    for bytes in recorded() {
        assert_eq!(decode_catalog(&bytes).expect("readable"), value_of(bytes[0]));
    }
}

#[test]
fn a_catalog_without_newer_fields_is_written_as_the_release_wrote_it() {
    assert_eq!(Some(encode_catalog(&value_of(20))), recorded().pop());
}

#[test]
fn a_truncated_or_extended_snapshot_is_rejected() {
    for mut bytes in recorded() {
        assert!(matches!(decode_catalog(&bytes[..bytes.len() - 1]), Err(CodecError::Malformed(_))));
        bytes.push(0);
        assert!(matches!(decode_catalog(&bytes), Err(CodecError::Trailing(1))));
    }
}

/// An upgraded fleet may store new enum variants, which a released build would take for damage.
#[test]
fn the_upgrade_of_the_last_member_selects_the_current_format() {
    for format in 15..=20 {
        let mut catalog = value_of(format);
        for id in catalog.nodes.clone().keys() {
            let bytes = encode_catalog(&catalog);
            assert_eq!(bytes[0], 20);
            assert_eq!(decode_catalog(&bytes).expect("readable"), catalog);
            catalog.nodes.get_mut(id).expect("a member").level = catalog::fleet::LEVEL;
        }
        assert_eq!(encode_catalog(&catalog)[0], CATALOG_VERSION);
    }
}
