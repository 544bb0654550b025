//! Checks the snapshots that the released commits wrote and read back: formats 4 to 15 by b033b91, format 16 by
//! e6761b88, format 17 by 45663d1b (0.2.0), format 18 by 0.3.0, and format 19 by 0.4.0.

use std::ops::RangeInclusive;
use std::sync::Arc;

use catalog::codec::{CATALOG_VERSION, CodecError, decode_catalog, encode_catalog};
use catalog::model::SourceObservation;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::writers::Writers;
use catalog::{Catalog, EarlyDeletion, KeylessRecords, MirrorTopic};

use super::{read_lines, values, values_16, values_17, values_18, values_19};

pub const FORMATS: RangeInclusive<u8> = 4..=19;

fn recorded() -> Vec<Vec<u8>> {
    let snapshots = read_lines("snapshots.txt");
    assert!(snapshots.iter().map(|bytes| bytes[0]).eq(FORMATS), "one snapshot of each format");
    snapshots
}

pub fn value_of(format: u8) -> Catalog {
    match format {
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
    for bytes in recorded() {
        assert_eq!(encode_catalog(&value_of(bytes[0])), bytes);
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
fn a_single_field_of_format_16_selects_that_format() {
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
        assert_eq!(bytes[0], 16);
        assert_eq!(decode_catalog(&bytes).expect("readable"), catalog);
    }
}

#[test]
fn a_single_field_of_format_17_selects_that_format() {
    for is_of_link in [true, false] {
        let mut catalog = value_of(16);
        let link = Arc::make_mut(catalog.links.values_mut().next().expect("a link"));
        let (kind, observed) = (RiskKind::SyncError, Some(ObservedRisk::new("a")));
        let change = match is_of_link {
            true => RiskChange::of_link(kind, observed),
            false => RiskChange::of_mirror(&link.mirrors["orders"], kind, observed),
        };
        assert!(link.record_risks([change], 1));
        let bytes = encode_catalog(&catalog);
        assert_eq!(bytes[0], 17);
        assert_eq!(decode_catalog(&bytes).expect("readable"), catalog);
    }
}

/// An upgraded fleet may store new enum variants, which a released build would take for damage.
#[test]
fn the_upgrade_of_the_last_member_selects_the_current_format() {
    for format in [15, 16, 17, 18] {
        let mut catalog = value_of(format);
        for id in catalog.nodes.clone().keys() {
            assert_eq!(encode_catalog(&catalog)[0], format);
            catalog.nodes.get_mut(id).expect("a member").level = catalog::fleet::LEVEL;
        }
        assert_eq!(encode_catalog(&catalog)[0], CATALOG_VERSION);
    }
}
