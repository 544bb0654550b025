//! The steps that check the syncs of topic configs, committed offsets and ACLs.

use anyhow::{Result, ensure};
use tests::kafka::acls::{self, Acls};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::own_topic_configs;
use tests::kafka::groups::{CommittedOffsets, commit_offsets, committed_offsets};

use super::fixture::{Fixture, PARTITIONS};
use super::records::CODECS;

pub const GROUP: &str = "readers";
/// The destination gets this ACL only when the mirror stops.
pub const WRITE_ACL: &str = "ALLOW User:writer WRITE TOPIC LITERAL codecs *";
/// The mirror has this part of [`WRITE_ACL`] meanwhile.
const WRITERS_PART: &str = "ALLOW User:writer DESCRIBE TOPIC LITERAL codecs *";
const READ_ACLS: [&str; 3] = [
    "ALLOW User:former READ TOPIC LITERAL codecs *",
    "ALLOW User:reader READ TOPIC LITERAL codecs *",
    "ALLOW User:reader READ GROUP LITERAL readers *",
];

pub fn check_topic_configs(fixture: &mut Fixture) -> Result<()> {
    const KEY: &str = "retention.ms";
    // A shorter retention would wait for the link's delay.
    const SOURCE_VALUE: &str = "1728000000";
    let has_source_value = || {
        let configs = own_topic_configs(&fixture.destination(), CODECS)?;
        ensure!(configs.get(KEY).is_some_and(|value| value == SOURCE_VALUE), "it has {configs:?}");
        Ok(())
    };
    set_topic_config(&fixture.source(), CODECS, KEY, SOURCE_VALUE)?;
    fixture.wait_until("the mirror has the source's new retention.ms", has_source_value)
}

pub fn check_committed_offsets(fixture: &mut Fixture) -> Result<()> {
    // The second commit moves one offset forwards and one backwards.
    for offsets in [[(0, 10), (1, 20)], [(0, 30), (1, 5)]] {
        commit_offsets(&fixture.source(), GROUP, CODECS, &offsets)?;
        fixture.wait_until(&format!("the group has the offsets {offsets:?} at the destination"), || {
            let found = committed_offsets(&fixture.destination(), GROUP, CODECS, PARTITIONS)?;
            ensure!(found == CommittedOffsets::from(offsets), "it has {found:?}");
            Ok(())
        })?;
    }
    Ok(())
}

pub fn check_acls(fixture: &mut Fixture) -> Result<()> {
    let wait_for_exactly = |wanted: &[&str]| {
        let wanted: Acls = wanted.iter().chain(&[WRITERS_PART]).map(ToString::to_string).collect();
        fixture.wait_until(&format!("the destination has exactly the ACLs {wanted:?}"), || {
            let found = acls::acls(&fixture.destination())?;
            ensure!(found == wanted, "it has {found:?}");
            Ok(())
        })
    };
    // Each round that copies or deletes one of the later ACLs has also read this one.
    acls::create(&fixture.source(), &[WRITE_ACL])?;
    acls::create(&fixture.source(), &READ_ACLS)?;
    wait_for_exactly(&READ_ACLS)?;
    let (revoked, kept) = READ_ACLS.split_at(1);
    acls::delete(&fixture.source(), revoked)?;
    wait_for_exactly(kept)
}
