//! Checks a recovery record of each format: 18, which 0.3.0 to 0.5.0 wrote, and 20, which 0.5.0 wrote for a way back.

use catalog::events::LinkName;
use catalog::fleet::LEVEL;
use catalog::homes::WayBack;
use catalog::ownership::LinkOwnership;
use catalog::recovery::{LinkRecord, RecordedMirrors};
use catalog::upgrade::OLDEST_PEER_LEVEL;
use catalog::{Action, Catalog, Link, codec};

use super::{read_lines, values_18, values_20};
use crate::support::{apply_ok, founded};

/// Returns the record of the catalog's first link, after `change`.
fn record_of(catalog: &Catalog, change: impl FnOnce(&mut Link)) -> LinkRecord {
    let mut link = Link::clone(catalog.links.values().next().expect("a link"));
    // A reader refuses a mirror without partitions.
    link.mirrors.retain(|_, mirror| !mirror.partitions.is_empty());
    change(&mut link);
    LinkRecord::of(catalog, &link, |_, _| true, &mut RecordedMirrors::default())
}

fn wrapped(snapshot: &[u8]) -> Vec<u8> {
    [b"LSRR\x01".to_vec(), zstd::bulk::compress(snapshot, 1).expect("compressed")].concat()
}

#[test]
fn every_released_record_is_read_completely() {
    let newest = values_20::catalog();
    let left_behind = newest.routes().left_behind(newest.links.values().next().expect("a link")).cloned();
    assert!(left_behind.is_some());
    let expected = [
        (18, record_of(&values_18::catalog(), |_| {})),
        (
            20,
            record_of(&values_18::catalog(), |link| {
                link.homes.way_back = Some(WayBack::OfDeleted(left_behind))
            }),
        ),
    ];
    let read = read_lines("recovery.txt").into_iter().map(|bytes| {
        let snapshot = zstd::decode_all(&bytes[5..]).expect("a zstd frame");
        (snapshot[0], LinkRecord::decode(&bytes).expect("readable"))
    });
    assert_eq!(Vec::from_iter(read), expected);
}

#[test]
fn a_fleet_of_either_version_recovers_every_released_record() {
    for (bytes, level) in
        read_lines("recovery.txt").iter().flat_map(|bytes| [(bytes, OLDEST_PEER_LEVEL), (bytes, LEVEL)])
    {
        let record = LinkRecord::decode(bytes).expect("readable");
        let recorded = record.link();
        let mut catalog = founded(level, &[]);
        let (name, cluster_id) = (recorded.destination.clone(), recorded.destination_cluster_id.clone());
        apply_ok(&mut catalog, Action::CreateCluster { name, cluster_id, configs: Default::default() });
        let ownership = LinkOwnership { generation: 1, taken: None };
        let action = Action::RecoverLink { link: LinkName::of(recorded), record: bytes.clone(), ownership };
        assert_eq!(catalog.may_propose(&action), Ok(()));
        apply_ok(&mut catalog, action);
        let link = &catalog.links[&recorded.id];
        assert!(link.mirrors.keys().eq(recorded.mirrors.keys()) && link.homes == recorded.homes);
    }
}

/// A node of 0.5.0 applies the same command, and reads no more than that release writes.
#[test]
fn a_record_of_format_20_yields_only_what_the_release_reads() {
    let mut catalog = values_20::catalog();
    let mut link = record_of(&catalog, |_| {}).link().clone();
    assert!(link.following.is_some() && link.mirrors["orders"].history_skip.is_some());
    link.ownership = Default::default();
    catalog.links = [(link.id.clone(), link.into())].into();
    let snapshot = codec::encode_catalog(&catalog);
    assert_eq!(snapshot[0], 20);
    assert_eq!(LinkRecord::decode(&wrapped(&snapshot)), LinkRecord::decode(&read_lines("recovery.txt")[1]));
}
