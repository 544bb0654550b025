//! Checks that no field is lost. These tests cover a new field without naming it.

use std::path::Path;

use proptest::prelude::*;

use super::arbitrary::arbitrary;
use crate::codec::released::snapshot::Snapshot;
use crate::codec::*;
use crate::{Node, NodeId};

proptest! {
    #[test]
    fn any_catalog_round_trips(seed in any::<u64>(), len_max in 0..4_u64) {
        let catalog: Catalog = arbitrary(seed, len_max);
        prop_assert_eq!(&decode_catalog(&encode_catalog(&catalog))?, &catalog);
        prop_assert_eq!(&decode_catalog(&encode_as(CATALOG_VERSION, &catalog))?, &catalog);
    }

    /// A node of 0.5.0 must be able to read the snapshots of an upgraded leader.
    #[test]
    fn any_older_snapshot_is_rewritten_in_format_20_while_a_member_needs_that(
        seed in any::<u64>(),
        len_max in 0..4_u64,
        version in 15..=released::VERSION,
    ) {
        let mut catalog: Catalog = match version {
            16 => arbitrary::<released::format_16::Catalog>(seed, len_max).into(),
            17 => arbitrary::<released::format_17::Catalog>(seed, len_max).into(),
            18 => arbitrary::<released::format_18::Catalog>(seed, len_max).into(),
            19 => arbitrary::<released::format_19::Catalog>(seed, len_max).into(),
            20 => arbitrary::<released::format_20::Catalog>(seed, len_max).into(),
            _ => arbitrary::<Snapshot>(seed, len_max).into(),
        };
        catalog.nodes.insert(NodeId(0), Node { level: released::LEVEL, ..Node::default() });
        let bytes = encode_catalog(&catalog);
        prop_assert_eq!(bytes[0], 20);
        prop_assert_eq!(decode_catalog(&bytes)?, catalog);
    }
}

/// The generator cannot see a field that serde skips, so this test forbids the means of skipping one.
#[test]
fn every_stored_type_uses_the_plain_derived_encoding() {
    fn customisations(directory: &Path) -> Vec<String> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(directory).expect("a source directory") {
            let path = entry.expect("a directory entry").path();
            if path.is_dir() {
                found.extend(customisations(&path));
            } else if path.extension().is_some_and(|extension| extension == "rs")
                && !path.ends_with("tests/round_trip.rs")
            {
                let source = std::fs::read_to_string(&path).expect("a source file");
                let is_custom = |line: &&str| {
                    ["serde(", "Serialize for", "Deserialize<'de> for"].iter().any(|mark| line.contains(mark))
                };
                found.extend(source.lines().filter(is_custom).map(|line| line.trim().to_owned()));
            }
        }
        found
    }
    let mut found = customisations(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    // The encoding holds no names, so a renaming does not change it.
    found.retain(|line| line != r#"#[serde(rename_all = "SCREAMING_SNAKE_CASE")]"#);
    // `tests/it/persistent.rs` compares the bytes of these two collections with those of the standard ones.
    found.retain(|line| {
        !line.ends_with(" for PersistentMap<K, V> {") && !line.ends_with(" for PersistentSet<K> {")
    });
    found.sort();
    let checks = ["super::batch::unnested", "unnested", "unnested"];
    assert_eq!(found, checks.map(|check| format!(r#"#[serde(deserialize_with = "{check}")]"#)));
}

/// The fingerprint covers the encoding of fixed random catalogs, so it changes with any field or variant.
#[test]
fn the_current_layout_changes_only_on_purpose() {
    let bytes = (0..200).flat_map(|seed| encode_as(CATALOG_VERSION, &arbitrary::<Catalog>(seed, 2)));
    let fingerprint = bytes.fold(0_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    assert_eq!(
        (CATALOG_VERSION, fingerprint),
        (21, 6_745_633_297_157_332_188),
        "The layout of the catalog has changed. If no release writes this format, record the new \
         fingerprint. Otherwise start a new format, as the documentation of `codec` describes."
    );
}
