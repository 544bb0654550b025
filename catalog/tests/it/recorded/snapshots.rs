//! Checks the snapshots of formats 4 to 15 that the released commit b033b91 wrote and read back.

use std::sync::Arc;

use catalog::codec::{CATALOG_VERSION, CodecError, decode_catalog, encode_catalog};
use catalog::model::SourceObservation;
use catalog::writers::Writers;
use catalog::{EarlyDeletion, KeylessRecords, MirrorTopic};

use super::{parse_hex, values};

fn recorded() -> Vec<Vec<u8>> {
    let snapshots: Vec<_> = include_str!("snapshots.txt").lines().map(parse_hex).collect();
    assert!(snapshots.iter().map(|bytes| bytes[0]).eq(4..CATALOG_VERSION), "one snapshot of each format");
    snapshots
}

#[test]
fn every_released_snapshot_is_read_completely() {
    for bytes in recorded() {
        assert_eq!(decode_catalog(&bytes).expect("readable"), values::catalog(bytes[0]));
    }
}

#[test]
fn a_catalog_without_newer_fields_is_written_as_the_release_wrote_it() {
    for bytes in recorded() {
        assert_eq!(encode_catalog(&values::catalog(bytes[0])), bytes);
    }
}

#[test]
fn a_truncated_or_extended_snapshot_is_rejected() {
    for mut bytes in recorded() {
        assert!(matches!(decode_catalog(&bytes[..bytes.len() - 1]), Err(CodecError::Malformed(_))));
        bytes.push(0);
        assert!(matches!(decode_catalog(&bytes), Err(CodecError::Trailing(1))));
    }
}

#[test]
fn a_single_newer_field_selects_the_current_format() {
    let changes: [fn(&mut MirrorTopic); 4] = [
        |mirror| mirror.writers = Writers::tracked(),
        |mirror| mirror.partitions[0].keyless = Some(KeylessRecords { count: 1, last: 2 }),
        |mirror| mirror.partitions[1].deleted_early = Some(EarlyDeletion { from: 1, to: 2 }),
        |mirror| {
            let seen = SourceObservation { high_watermark: 1, at_ms: 2, mirror_end: 3, in_transaction: None };
            mirror.partitions[1].last_seen = Some(seen);
        },
    ];
    for change in changes {
        let mut catalog = values::catalog(15);
        let link = Arc::make_mut(catalog.links.values_mut().next().expect("a link"));
        change(Arc::make_mut(link.mirrors.get_mut("refunds").expect("the mirror")));
        let bytes = encode_catalog(&catalog);
        assert_eq!(bytes[0], CATALOG_VERSION);
        assert_eq!(decode_catalog(&bytes).expect("readable"), catalog);
    }
}
