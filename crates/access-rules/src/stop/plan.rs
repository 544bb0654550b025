//! Decides which ACLs a stop writes, without I/O. A stop writes the ACLs that allow writes to its topic,
//! narrowed to that topic unless their pattern has arrived.
//! After a promotion's final read of the source, it also writes all other literal
//! ACLs for the topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::acls::{ACL_NAME_BYTES_MAX, AclState};
use kafka::api::acls::{Acl, Permission};

use crate::deny_overlap::{self, MissingDenies};
use crate::grants::{grants_change_by_pattern, is_literal_for, is_part_of, narrowed};
use crate::placeholder::is_placeholder;
use crate::record::RecordedAcls;
use crate::settings::{AclSettings, WriteOnMirrors};

/// The inputs of a stop, except for the destination's ACL list. All ACLs are in their destination form.
pub struct StopPlanInput<'a> {
    pub topic: &'a Arc<str>,
    /// The complete result of the final read of the source. `None` if that read failed or was not made, in
    /// which case the recorded ACLs are used.
    pub at_source: Option<&'a BTreeSet<Acl>>,
    pub recorded: &'a RecordedAcls,
    pub settings: &'a AclSettings,
    pub own_principals: &'a BTreeSet<String>,
    pub from_destination: &'a BTreeSet<Acl>,
    /// True if the topic was the source of its own source topic before a failback.
    pub is_former_source: bool,
    /// The patterns that the destination has, and that need no literal copy.
    pub unexpanded: &'a BTreeSet<Acl>,
}

impl StopPlanInput<'_> {
    fn is_syncable(&self, acl: &Acl) -> bool {
        !self.own_principals.contains(&*acl.principal) && !self.from_destination.contains(acl)
    }

    fn is_selected(&self, acl: &Acl) -> bool {
        let is_bounded = [&acl.principal, &acl.host].iter().all(|name| name.len() <= ACL_NAME_BYTES_MAX);
        is_bounded && self.settings.selects(acl) && self.is_syncable(acl)
    }

    /// Returns the ACLs that the topic must have once it has stopped.
    pub fn wanted(&self, at_destination: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let withholds = self.settings.write_on_mirrors == WriteOnMirrors::AtStop;
        let for_topic = |acl: &Acl| match narrowed(acl, self.topic).filter(|_| withholds) {
            Some(narrowed) => Some(narrowed),
            None => is_literal_for(acl, self.topic).then(|| acl.clone()),
        };
        let counts = |acl: &Acl| !self.unexpanded.contains(acl) && self.is_selected(acl);
        match self.at_source {
            Some(all) => all.iter().filter(|acl| counts(acl)).filter_map(for_topic).collect(),
            None => {
                let selected = self.recorded.iter().filter(|(acl, _)| counts(acl));
                let open = selected.filter_map(|(acl, state)| match state {
                    AclState::Withheld => for_topic(acl),
                    // An earlier attempt or round intended to write the ACL, and the outcome is unknown.
                    AclState::Intended if is_literal_for(acl, self.topic) => Some(acl.clone()),
                    // The ACL was deleted, or never sent, because the topic became a mirror. Only the next
                    // round would record it as withheld.
                    AclState::Intended | AclState::Written if !at_destination.contains(acl) => {
                        narrowed(acl, self.topic).filter(|_| withholds)
                    }
                    AclState::Intended | AclState::Written => None,
                });
                open.collect()
            }
        }
    }

    /// Returns the prefixed and wildcard grants that were withheld from the topic.
    pub fn write_patterns(&self) -> Vec<Acl> {
        let is_withheld =
            |acl: &&Acl| grants_change_by_pattern(acl) && acl.covers(self.topic) && self.is_selected(acl);
        match self.at_source {
            _ if self.settings.write_on_mirrors != WriteOnMirrors::AtStop => Vec::new(),
            Some(all) => all.iter().filter(is_withheld).cloned().collect(),
            None => self.recorded.keys().filter(is_withheld).cloned().collect(),
        }
    }

    /// Returns the source's ACLs that the record must have, so that a stop without the source has the same result.
    pub fn needed_in_record(&self) -> Vec<Acl> {
        let is_needed = |acl: &&Acl| match acl.permission {
            Permission::Deny => self.is_syncable(acl),
            Permission::Allow => is_literal_for(acl, self.topic) && self.is_selected(acl),
        };
        self.at_source.into_iter().flatten().filter(is_needed).cloned().chain(self.write_patterns()).collect()
    }

    /// Returns the withheld ACLs that the source has revoked.
    pub fn obsolete_in_record(&self) -> Vec<Acl> {
        let Some(at_source) = self.at_source else { return Vec::new() };
        let withheld =
            self.recorded.iter().filter(|(_, state)| **state == AclState::Withheld).map(|(acl, _)| acl);
        withheld.filter(|acl| !at_source.contains(*acl) && !is_derived(acl, at_source)).cloned().collect()
    }

    /// Returns the source's known DENY ACLs that are not in `at_destination`.
    pub fn missing_denies(&self, at_destination: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let counts = |acl: &&Acl| {
            acl.permission == Permission::Deny && self.is_syncable(acl) && !at_destination.contains(*acl)
        };
        match self.at_source {
            Some(all) => all.iter().filter(counts).cloned().collect(),
            None => self.recorded.keys().filter(counts).cloned().collect(),
        }
    }

    /// Returns the synced ACLs for the topic that the source has revoked since the last round. The sync will
    /// no longer delete them.
    pub fn revoked(&self, at_destination: &BTreeSet<Acl>) -> Vec<Acl> {
        let Some(at_source) = self.at_source else { return Vec::new() };
        let wanted = self.wanted(at_destination);
        let written =
            self.recorded.iter().filter(|(_, state)| **state == AclState::Written).map(|(acl, _)| acl);
        let gone = written.filter(|acl| is_literal_for(acl, self.topic) && self.is_selected(acl));
        let gone = gone.filter(|acl| !at_source.contains(*acl) && !wanted.contains(*acl));
        let gone = gone.filter(|acl| !is_derived(acl, at_source));
        gone.filter(|acl| at_destination.contains(*acl)).cloned().collect()
    }

    /// Returns the ACLs that were withheld for the topic but are absent from the final read of the source.
    pub fn withdrawn(&self) -> Vec<Acl> {
        let Some(at_source) = self.at_source else { return Vec::new() };
        let withheld = self.recorded.iter().filter(|(_, state)| **state == AclState::Withheld);
        let withheld = withheld.map(|(acl, _)| acl).filter(|acl| self.is_selected(acl));
        let gone = withheld.filter(|acl| narrowed(acl, self.topic).is_some() && !at_source.contains(*acl));
        gone.cloned().collect()
    }

    /// Returns the write access that these ACLs grant to the topic, as literal ACLs.
    fn writers(&self, acls: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        acls.iter().filter_map(|acl| narrowed(acl, self.topic)).collect()
    }

    /// Returns the source's ALLOW ACLs for the topic that came from this destination, which no longer grants them.
    /// Their clients lose access when they move.
    pub fn not_copied_back(&self, at_destination: &BTreeSet<Acl>) -> Vec<Acl> {
        let granted = &self.writers(at_destination) | &self.wanted(at_destination);
        let copies = self.at_source.into_iter().flatten().filter(|acl| self.from_destination.contains(*acl));
        let applies = |acl: &Acl| is_literal_for(acl, self.topic) || narrowed(acl, self.topic).is_some();
        let allows = copies.filter(|acl| acl.permission == Permission::Allow && applies(acl));
        allows.filter(|acl| !is_derived(acl, at_destination) && !granted.contains(*acl)).cloned().collect()
    }

    /// Splits the missing ALLOW ACLs into those that may be written and those that a missing DENY blocks,
    /// each with a remark.
    pub fn allows(&self, at_destination: &BTreeSet<Acl>) -> (BTreeSet<Acl>, BTreeMap<Acl, String>) {
        let missing = self.missing_denies(at_destination);
        let mut allows = self.wanted(at_destination);
        allows.retain(|acl| acl.permission == Permission::Allow && !at_destination.contains(acl));
        if self.is_former_source {
            // An earlier stop may have derived the ACL from a pattern of this cluster, on a link that no longer
            // records it. A copy would outlast the revocation of that pattern.
            allows = &allows - &self.writers(at_destination);
        }
        let (writable, blocked) = missing
            .iter()
            .collect::<MissingDenies<'_>>()
            .split_blocked(&allows, |deny| at_destination.contains(deny));
        (writable, blocked.into_iter().map(|(acl, deny)| (acl, deny_overlap::blocked_remark(deny))).collect())
    }
}

/// Returns true if the ACL is a placeholder, or grants no more than one of `origins`.
fn is_derived(acl: &Acl, origins: &BTreeSet<Acl>) -> bool {
    is_placeholder(acl) || origins.iter().any(|wider| is_part_of(acl, wider))
}

#[cfg(test)]
mod tests {
    use settings::acl_filters::EXAMPLE;
    use settings::link_keys;

    use super::*;
    use crate::fixture::{acl, acls};

    const WRITE: &str = "ALLOW User:a WRITE TOPIC LITERAL team-a *";
    const TEAM: &str = "ALLOW User:b ALL TOPIC PREFIXED team- *";
    const TEAM_FOR_IT: &str = "ALLOW User:b ALL TOPIC LITERAL team-a *";
    const EVERY: &str = "ALLOW User:c WRITE TOPIC LITERAL * *";
    const EVERY_FOR_IT: &str = "ALLOW User:c WRITE TOPIC LITERAL team-a *";
    const OTHER: &str = "ALLOW User:a WRITE TOPIC LITERAL team-b *";
    const READ: &str = "ALLOW User:a READ TOPIC LITERAL team-a *";
    const DENY: &str = "DENY User:b WRITE TOPIC PREFIXED team- 10.0.0.1";

    struct World {
        at_source: Option<BTreeSet<Acl>>,
        recorded: RecordedAcls,
        settings: AclSettings,
    }

    fn world(configs: &[(&str, &str)], recorded: &[(&str, AclState)]) -> World {
        let configs =
            [&[(link_keys::ACL_SYNC_ENABLE.name, "true"), (link_keys::ACL_FILTERS.name, EXAMPLE)], configs]
                .concat();
        let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        World {
            at_source: None,
            recorded: recorded.iter().map(|(text, state)| (acl(text), *state)).collect(),
            settings: AclSettings::of(&configs).expect("enabled"),
        }
    }

    impl World {
        fn at_source(mut self, of: &[&str]) -> Self {
            self.at_source = Some(acls(of));
            self
        }

        fn with<T>(&self, own: &[&str], query: impl Fn(&StopPlanInput<'_>) -> T) -> T {
            let Self { at_source, recorded, settings } = self;
            let own = own.iter().map(|name| (*name).to_owned()).collect();
            query(&StopPlanInput {
                topic: &"team-a".into(),
                at_source: at_source.as_ref(),
                recorded,
                settings,
                own_principals: &own,
                from_destination: &BTreeSet::new(),
                is_former_source: false,
                unexpanded: &BTreeSet::new(),
            })
        }

        fn wanted(&self) -> BTreeSet<Acl> {
            self.with(&[], |input| input.wanted(&BTreeSet::new()))
        }
    }

    use AclState::{Intended, Withheld, Written};

    #[test]
    fn a_stop_narrows_withheld_acls_to_its_topic() {
        let world = world(&[], &[(WRITE, Withheld), (TEAM, Withheld), (EVERY, Withheld), (OTHER, Withheld)]);
        assert_eq!(world.wanted(), acls(&[WRITE, TEAM_FOR_IT, EVERY_FOR_IT]));
    }

    #[test]
    fn intended_acls_are_written_by_the_next_attempt() {
        let world = world(&[], &[(WRITE, Intended), (TEAM, Intended), (READ, Written)]);
        assert_eq!(world.wanted(), acls(&[WRITE, TEAM_FOR_IT]));
        assert_eq!(world.with(&[], |input| input.wanted(&acls(&[TEAM]))), acls(&[WRITE]));
    }

    #[test]
    fn an_acl_deleted_for_a_new_mirror_counts_as_withheld_immediately() {
        let world = world(&[], &[(WRITE, Written), (EVERY, Written), (OTHER, Written), (READ, Written)]);
        assert_eq!(world.wanted(), acls(&[WRITE, EVERY_FOR_IT]));
        let at_destination = acls(&[WRITE, EVERY]);
        assert!(world.with(&[], |input| input.wanted(&at_destination)).is_empty());
    }

    #[test]
    fn a_promotion_uses_the_sources_current_acls() {
        let world = world(&[], &[(WRITE, Withheld)]).at_source(&[TEAM, READ, OTHER, DENY]);
        assert_eq!(world.wanted(), acls(&[TEAM_FOR_IT, READ]));
    }

    #[test]
    fn the_current_filters_and_own_principals_apply() {
        let of_a = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"principal":"User:a"}}]}"#;
        let recorded = [(WRITE, Withheld), (TEAM, Withheld)];
        assert_eq!(world(&[(link_keys::ACL_FILTERS.name, of_a)], &recorded).wanted(), acls(&[WRITE]));
        assert_eq!(
            world(&[], &recorded).with(&["User:a"], |input| input.wanted(&BTreeSet::new())),
            acls(&[TEAM_FOR_IT])
        );
        let copied = world(&[(link_keys::ACL_WRITE_ON_MIRRORS.name, "copy")], &[]).at_source(&[WRITE, TEAM]);
        assert_eq!(copied.wanted(), acls(&[WRITE]), "the prefixed ACL was copied unchanged");
    }

    #[test]
    fn a_missing_deny_blocks_the_allows_that_it_restricts() {
        let recorded = [(WRITE, Withheld), (TEAM, Withheld), (DENY, Withheld)];
        let failed_over = world(&[], &recorded);
        let promoted = world(&[], &[]).at_source(&[WRITE, TEAM, DENY]);
        for world in [failed_over, promoted] {
            let (writable, blocked) = world.with(&[], |input| input.allows(&BTreeSet::new()));
            assert_eq!(writable, acls(&[WRITE]));
            assert!(blocked[&acl(TEAM_FOR_IT)].contains("DENY User:b WRITE"), "{blocked:?}");
            let (free, held) = world.with(&[], |facts| facts.allows(&acls(&[DENY, WRITE])));
            assert_eq!((free, held.len()), (acls(&[TEAM_FOR_IT]), 0));
        }
    }

    #[test]
    fn acls_revoked_since_the_last_round_are_detected() {
        let written = [(WRITE, Written), (READ, Written), (OTHER, Written), (TEAM_FOR_IT, Written)];
        let world = world(&[], &written).at_source(&[WRITE, TEAM]);
        let at_destination = acls(&[WRITE, READ, OTHER, TEAM_FOR_IT]);
        assert_eq!(world.with(&[], |input| input.revoked(&at_destination)), [acl(READ)]);
        let withheld = [(WRITE, Withheld), (TEAM, Withheld), (OTHER, Withheld)];
        let promoted = self::world(&[], &withheld).at_source(&[WRITE]);
        assert_eq!(promoted.with(&[], |facts| facts.withdrawn()), [acl(TEAM)]);
    }
}
