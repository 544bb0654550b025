use kafka::authorizer::{Authorizer, Rules};
use settings::link_keys;

use super::*;
use crate::fixture::{acl, acls};

const READ: &str = "ALLOW User:a READ TOPIC LITERAL orders *";
const WRITE: &str = "ALLOW User:a WRITE TOPIC LITERAL orders *";
const WRITE_ALL: &str = "ALLOW User:a ALL TOPIC LITERAL * *";
const DENY: &str = "DENY User:b WRITE TOPIC LITERAL orders 10.0.0.1";
const GROUP: &str = "ALLOW User:a READ GROUP PREFIXED app- *";

struct World {
    at_source: BTreeSet<Acl>,
    at_destination: BTreeSet<Acl>,
    recorded: RecordedAcls,
    settings: AclSettings,
    from_destination: BTreeSet<Acl>,
    written_by_others: BTreeSet<Acl>,
    mirrors: DestinationMirrors,
    adoptable: BTreeSet<Acl>,
    kept_users: BTreeSet<Arc<str>>,
}

fn world(configs: &[(&str, &str)]) -> World {
    let mut all = BTreeMap::from([
        (link_keys::ACL_SYNC_ENABLE.name.to_owned(), "true".to_owned()),
        (link_keys::ACL_FILTERS.name.to_owned(), settings::acl_filters::EXAMPLE.to_owned()),
    ]);
    all.extend(configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    World {
        at_source: BTreeSet::new(),
        at_destination: BTreeSet::new(),
        recorded: RecordedAcls::new(),
        settings: AclSettings::of(&all).expect("enabled"),
        from_destination: BTreeSet::new(),
        written_by_others: BTreeSet::new(),
        mirrors: DestinationMirrors::default(),
        adoptable: BTreeSet::new(),
        kept_users: BTreeSet::new(),
    }
}

impl World {
    fn at_source(mut self, of: &[&str]) -> Self {
        self.at_source = acls(of);
        self
    }

    fn at_destination(mut self, of: &[&str]) -> Self {
        self.at_destination = acls(of);
        self
    }

    fn written(self, of: &[&str]) -> Self {
        self.recorded(of, AclState::Written)
    }

    fn recorded(mut self, of: &[&str], state: AclState) -> Self {
        self.recorded.extend(of.iter().map(|text| (acl(text), state)));
        self
    }

    fn mirrored(mut self, topic: &str) -> Self {
        self.mirrors.mirrored.insert(topic.into());
        self
    }

    fn stopped(mut self, topic: &str) -> Self {
        self.mirrors.stopped.insert(topic.into());
        self
    }

    fn plan(&self) -> AclPlan {
        let own = BTreeSet::from(["User:lockstep".to_owned()]);
        let Self {
            at_source,
            at_destination,
            recorded,
            settings,
            from_destination,
            written_by_others,
            mirrors,
            adoptable,
            kept_users,
        } = self;
        let closed = Rules { configured_open: Some(false), ..Rules::default() };
        let destination = Authorizer::new(&closed, at_destination);
        let own = &own;
        plan(AclPlanInput {
            at_source,
            at_destination,
            recorded,
            settings,
            own_principals: own,
            held: &Holds::new(),
            homes: &Homes { not_carried: from_destination.clone(), ..Homes::default() },
            own_topics: &OwnTopics::default(),
            written_by_others,
            mirrors,
            adoptable,
            moved_users: &MovedUsers::of(&mirrors.stopped, &destination, at_destination.iter()),
            local_topics: &["orders-new".into()].into(),
            kept_users: Some(kept_users),
        })
    }

    /// Returns the planned changes, one line each.
    fn changes(&self) -> Vec<String> {
        let AclPlan { record, create, delete, .. } = self.plan();
        let recorded = record.iter().map(|(acl, state)| match state {
            Some(state) => format!("{state:?} {acl}"),
            None => format!("forget {acl}"),
        });
        let created = create.iter().map(|acl| format!("create {acl}"));
        recorded.chain(created).chain(delete.iter().map(|acl| format!("delete {acl}"))).collect()
    }
}

fn line(what: &str, text: &str) -> String {
    format!("{what} {}", acl(text))
}

#[test]
fn missing_acls_are_created_and_split_by_permission() {
    let world = world(&[]).at_source(&[READ, DENY, GROUP]).at_destination(&[GROUP]);
    assert_eq!(world.changes(), [line("create", READ), line("create", DENY)]);
    let plan = world.plan();
    assert_eq!(plan.creations(Permission::Deny), acls(&[DENY]));
    assert_eq!(plan.creations(Permission::Allow), acls(&[READ]));
}

#[test]
fn an_allow_waits_for_a_deny_that_is_missing_for_any_reason() {
    const LIMIT: &str = "DENY User:* READ TOPIC PREFIXED ord *";
    let groups = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"permissionType":"ALLOW"}}]}"#;
    let waits = |world: World, written: &[&str]| {
        let (plan, written) = (world.plan(), acls(written));
        let held = plan.blocked(&written).into_iter().map(|(acl, deny)| (acl, deny.clone()));
        held.collect::<Vec<_>>()
    };
    let expected = [(acl(READ), acl(LIMIT))];
    let both = || world(&[]).at_source(&[READ, GROUP, LIMIT]);
    assert_eq!(waits(both(), &[]), expected, "the DENY was rejected or not sent");
    assert_eq!(waits(both(), &[LIMIT]), [], "written just now");
    assert_eq!(waits(both().at_destination(&[LIMIT]), &[]), []);
    assert_eq!(waits(both().stopped("ord-1"), &[]), expected, "the DENY applies to a stopped mirror");
    let unselected = world(&[("acl.filters", groups)]).at_source(&[READ, GROUP, LIMIT]);
    assert_eq!(waits(unselected, &[]), expected, "the DENY does not match the filters");
    let mut from_here = both();
    from_here.from_destination = acls(&[LIMIT]);
    assert_eq!(waits(from_here, &[]), [], "the DENY was revoked at the destination");
    let own = world(&[])
        .at_source(&["ALLOW User:* READ TOPIC LITERAL x *", "DENY User:lockstep READ TOPIC LITERAL x *"]);
    assert_eq!(waits(own, &[]), [], "the DENY is for Lockstep's own principal");
}

#[test]
fn an_unwritten_deny_is_recorded_for_a_failover() {
    const FROZEN: &str = "DENY User:a WRITE TOPIC PREFIXED o *";
    let frozen = world(&[]).at_source(&[FROZEN]).stopped("old");
    assert_eq!(frozen.changes(), [line("Withheld", FROZEN)]);
    assert!(frozen.recorded(&[FROZEN], AclState::Withheld).changes().is_empty());
    let allows = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"permissionType":"ALLOW"}}]}"#;
    let unselected =
        || world(&[("acl.filters", allows)]).at_source(&[WRITE, FROZEN, DENY]).mirrored("orders");
    assert_eq!(
        unselected().changes(),
        [line("Withheld", WRITE), line("Withheld", FROZEN)],
        "the DENY restricts a withheld ACL"
    );
    assert!(unselected().recorded(&[FROZEN, WRITE], AclState::Withheld).changes().is_empty());
}

#[test]
fn an_intended_acl_is_confirmed_when_found_and_never_deleted_unconfirmed() {
    let intended = |world: World| world.recorded(&[READ], AclState::Intended);
    assert_eq!(intended(world(&[]).at_source(&[READ])).changes(), [line("create", READ)]);
    assert_eq!(
        intended(world(&[]).at_source(&[READ]).at_destination(&[READ])).changes(),
        [line("Written", READ)]
    );
    let revoked = intended(world(&[]).at_destination(&[READ]));
    assert!(revoked.changes().is_empty());
    assert!(revoked.plan().remarks[&acl(READ)].contains("delete it manually"));
    assert_eq!(intended(world(&[])).changes(), [line("forget", READ)]);
    let withheld = world(&[]).at_source(&[WRITE]).at_destination(&[WRITE]).mirrored("orders");
    let withheld = withheld.recorded(&[WRITE], AclState::Intended);
    assert_eq!(withheld.changes(), [line("Written", WRITE)], "the next round withdraws it");
}

#[test]
fn an_intended_acl_of_a_stopped_mirror_is_dropped() {
    let intended = world(&[]).at_source(&[READ]).recorded(&[READ], AclState::Intended).stopped("orders");
    assert_eq!(intended.changes(), [line("forget", READ)]);
}

#[test]
fn literal_acls_of_a_stopping_mirror_are_left_to_the_stop() {
    for state in [AclState::Intended, AclState::Written, AclState::Withheld] {
        for (at_source, at_destination) in
            [(&[WRITE][..], &[WRITE][..]), (&[], &[WRITE]), (&[WRITE], &[]), (&[], &[])]
        {
            let world = world(&[]).mirrored("orders").stopped("orders").recorded(&[WRITE], state);
            let plan = world.at_source(at_source).at_destination(at_destination).plan();
            let (changes, reported) =
                (plan.record.len() + plan.delete.len(), plan.errors.len() + plan.remarks.len());
            assert_eq!((changes, reported), (0, 0), "{state:?} {at_source:?} {at_destination:?}");
        }
    }
}

#[test]
fn a_manually_deleted_acl_is_recreated_and_an_existing_acl_is_not_claimed() {
    assert_eq!(world(&[]).at_source(&[READ]).written(&[READ]).changes(), [line("create", READ)]);
    assert!(world(&[]).at_source(&[READ]).at_destination(&[READ]).changes().is_empty());
}

#[test]
fn owned_deletes_what_lockstep_wrote_and_nothing_else() {
    let world = world(&[]).at_destination(&[READ, GROUP]).written(&[READ]);
    assert_eq!(world.changes(), [line("delete", READ)]);
}

#[test]
fn an_acl_shared_with_another_link_is_not_deleted() {
    let both = |world: World| World { written_by_others: acls(&[READ]), ..world.at_destination(&[READ]) };
    assert_eq!(both(world(&[]).at_source(&[READ])).changes(), [line("Written", READ)]);
    let revoked = both(world(&[]).written(&[READ]));
    assert_eq!(revoked.changes(), [line("forget", READ)]);
    let plan = revoked.plan();
    assert!(plan.leaves_to_others() && plan.orphans(&acls(&[READ])).is_empty());
    assert_eq!(plan.orphans(&acls(&[])), acls(&[READ]), "both links dropped it at the same time");
    let opens =
        World { written_by_others: acls(&[WRITE]), ..world(&[]).at_destination(&[WRITE]).written(&[WRITE]) };
    assert_eq!(
        opens.mirrored("orders").changes(),
        [line("delete", WRITE)],
        "no link may keep a write ACL on a mirror"
    );
}

#[test]
fn mirror_mode_deletes_extra_acls_unless_another_link_wrote_them() {
    let mut world = world(&[("acl.sync.mode", "mirror")]).at_destination(&[READ, GROUP]).at_source(&[READ]);
    assert_eq!(world.changes(), [line("delete", GROUP)]);
    world.written_by_others = acls(&[GROUP]);
    assert!(world.changes().is_empty());
}

#[test]
fn deletions_above_the_percentage_limit_are_blocked() {
    let names: Vec<String> = (0..30).map(|i| format!("ALLOW User:a READ TOPIC LITERAL t{i} *")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let has = |gone: usize, of: usize| {
        let world = world(&[]).at_destination(&names[..of]).written(&names[..of]).at_source(&names[gone..of]);
        world.plan()
    };
    for (gone, of, percent, is_deleted) in [
        (9, 9, 50, true),
        (10, 10, 50, false),
        (10, 10, 100, true),
        (10, 20, 50, true),
        (11, 20, 50, false),
        (11, 30, 50, true),
        (16, 30, 50, false),
        (10, 30, 10, false),
    ] {
        let mut plan = has(gone, of);
        let limited = world(&[("acl.sync.delete.max.percent", &percent.to_string())]).settings;
        let message = plan.guard_mass_deletion(&limited);
        let what = format!("{gone} of {of}, {percent} percent");
        assert_eq!(
            (plan.delete.len(), message.is_none()),
            (if is_deleted { gone } else { 0 }, is_deleted),
            "{what}"
        );
        if let Some(reported) = message {
            assert!(
                reported.contains(&format!("{gone} of the link's {of} ACLs"))
                    && reported.contains("set acl.sync.delete.max.percent=100")
            );
        }
    }
    // By default, the limit applies only to a doubtful list. It covers the withheld ACLs too.
    let mut withheld = world(&[]).recorded(&names[..12], AclState::Withheld).plan();
    assert_eq!(withheld.guard_mass_deletion(&world(&[]).settings), None);
    withheld.doubt = Some("is empty");
    assert!(withheld.record.len() == 12 && withheld.guard_mass_deletion(&world(&[]).settings).is_some());
    assert!(withheld.record.is_empty());
}

#[test]
fn additive_mode_deletes_nothing_and_adds_a_remark() {
    let world = world(&[("acl.sync.mode", "additive")]).at_destination(&[READ]).written(&[READ]);
    assert!(world.changes().is_empty());
    let remark = &world.plan().remarks[&acl(READ)];
    assert_eq!(remark, "the source does not have it, but it is kept: acl.sync.mode is additive");
}

#[test]
fn a_stop_keeps_only_the_acls_that_its_clients_can_need() {
    const OTHERS: [&str; 2] =
        ["ALLOW User:a READ TOPIC LITERAL payments *", "ALLOW User:b READ GROUP LITERAL b *"];
    let all = [READ, GROUP, OTHERS[0], OTHERS[1]];
    for mode in ["owned", "mirror"] {
        let world = world(&[("acl.sync.mode", mode)]).at_destination(&all).written(&all);
        let plan = world.stopped("orders").mirrored("payments").plan();
        assert_eq!(plan.delete, acls(&OTHERS));
        assert!(plan.remarks[&acl(GROUP)].contains("may have moved with a stopped topic"));
    }
}

#[test]
fn a_revoked_pattern_leaves_the_running_mirrors_and_stays_on_the_topics_of_the_moved_clients() {
    const PATTERN: &str = "ALLOW User:a READ TOPIC PREFIXED ord *";
    let revoked = || world(&[]).at_destination(&[PATTERN]).written(&[PATTERN]).stopped("orders");
    assert!(revoked().changes().is_empty(), "no mirror runs under the pattern");
    let plan = revoked().mirrored("ordinals").plan();
    let copies = acls(&[READ, "ALLOW User:a READ TOPIC LITERAL orders-new *"]);
    assert_eq!((plan.delete, plan.replaced), (acls(&[PATTERN]), [(acl(PATTERN), copies)].into()));
}

#[test]
fn the_part_of_a_withheld_grant_ends_once_the_stop_has_created_the_whole() {
    const ALL: &str = "ALLOW User:a ALL TOPIC LITERAL orders *";
    let world = world(&[]).at_source(&[ALL]).at_destination(&[ALL, READ]).written(&[ALL, READ]);
    assert_eq!(world.stopped("orders").changes(), [line("delete", READ)]);
}

#[test]
fn a_grant_of_both_clusters_follows_its_revocation() {
    let shared =
        |text| World { adoptable: acls(&[text]), ..world(&[]).at_destination(&[text]).mirrored("orders") };
    assert_eq!(shared(READ).at_source(&[READ]).changes(), [line("Written", READ)]);
    assert_eq!(shared(WRITE).at_source(&[WRITE]).changes(), [line("Withheld", WRITE)]);
    assert_eq!(shared(WRITE).recorded(&[WRITE], AclState::Withheld).changes(), [line("delete", WRITE)]);
}

#[test]
fn no_copy_lets_a_user_delete_a_mirror_unless_an_older_version_has_made_it() {
    const DELETE: &str = "ALLOW User:a DELETE TOPIC LITERAL orders *";
    let new = || world(&[]).at_source(&[DELETE]).mirrored("orders");
    assert_eq!(new().changes(), [line("Withheld", DELETE)]);
    let copied = || new().at_destination(&[DELETE]).written(&[DELETE]);
    assert_eq!(copied().changes(), [line("delete", DELETE)]);
    assert!(World { kept_users: ["User:a".into()].into(), ..copied() }.changes().is_empty());
}

#[test]
fn lockstep_never_touches_acls_of_its_own_principal() {
    let own = "ALLOW User:lockstep ALL CLUSTER LITERAL kafka-cluster *";
    assert!(world(&[]).at_source(&[own]).changes().is_empty());
    let mirror = world(&[("acl.sync.mode", "mirror")]).at_destination(&[own]);
    assert!(mirror.changes().is_empty());
    assert!(mirror.written(&[own]).changes().is_empty());
}

#[test]
fn an_acl_from_the_destination_is_not_copied_back() {
    for mode in ["owned", "mirror"] {
        let mut world = world(&[("acl.sync.mode", mode)]).at_source(&[READ]);
        world.from_destination = acls(&[READ]);
        assert!(world.changes().is_empty(), "revoked at the destination, but not yet at the source");
        assert!(
            world.at_source(&[]).at_destination(&[READ]).changes().is_empty(),
            "granted at the destination"
        );
    }
}

#[test]
fn acls_outside_the_filters_are_left_alone() {
    let groups = r#"{"aclFilters":[{"resourceFilter":{"resourceType":"group"},"accessFilter":{}}]}"#;
    for mode in ["owned", "mirror"] {
        let world = world(&[("acl.filters", groups), ("acl.sync.mode", mode)]);
        let world = world.at_source(&[DENY]).at_destination(&[READ]).written(&[READ]);
        assert!(world.changes().is_empty(), "{mode}");
    }
}

#[test]
fn write_acls_on_a_mirror_are_withheld_and_reported() {
    for text in [WRITE, WRITE_ALL] {
        let world = world(&[]).at_source(&[text]).mirrored("orders");
        assert_eq!(world.changes(), [line("Withheld", text)]);
        assert_eq!(
            world.plan().remarks[&acl(text)],
            "allows writes to mirror topic 'orders': it is withheld until the promotion or failover"
        );
        let known = world.recorded(&[text], AclState::Withheld);
        assert!(known.changes().is_empty());
        assert_eq!(known.plan().remarks.len(), 1);
        assert_eq!(known.at_source(&[]).changes(), [line("forget", text)]);
    }
    let denied = world(&[]).at_source(&[DENY]).mirrored("orders");
    assert_eq!(denied.changes(), [line("create", DENY)], "a DENY is not withheld");
    let copied = world(&[("acl.sync.write.on.mirrors", "copy")]).at_source(&[WRITE]).mirrored("orders");
    assert_eq!(copied.changes(), [line("create", WRITE)]);
}

#[test]
fn a_synced_write_acl_is_deleted_when_its_topic_becomes_a_mirror() {
    let world = world(&[]).at_source(&[WRITE]).at_destination(&[WRITE]).mirrored("orders");
    let manual = world.plan();
    assert!(manual.delete.is_empty());
    assert!(
        manual.remarks[&acl(WRITE)]
            .starts_with("exists at the destination and is kept, because it is not recorded")
    );
    let written = world.recorded(&[WRITE], AclState::Written);
    assert_eq!(written.changes(), [line("delete", WRITE)]);
    assert_eq!(written.at_destination(&[]).changes(), [line("Withheld", WRITE)]);
}

#[test]
fn acls_of_a_stopped_mirror_are_unchanged_and_reported() {
    for mode in ["owned", "mirror"] {
        let world = || world(&[("acl.sync.mode", mode)]).stopped("orders");
        let created = world().at_source(&[READ, WRITE_ALL]);
        assert_eq!(created.changes(), [line("Withheld", WRITE_ALL)], "future mirrors need the ACL");
        assert!(created.plan().remarks[&acl(READ)].contains("which has stopped"));
        for text in [READ, WRITE_ALL] {
            let revoked = world().at_destination(&[text]).written(&[text]);
            assert!(revoked.changes().is_empty() && revoked.plan().errors.is_empty());
            assert!(
                revoked.plan().remarks[&acl(text)]
                    .contains("it is kept: it applies to mirror topic 'orders'")
            );
        }
        let withheld = world().at_source(&[WRITE]).recorded(&[WRITE], AclState::Withheld);
        assert_eq!(withheld.changes(), [line("forget", WRITE)]);
        // The record may still be needed while the stop is in progress.
        assert!(withheld.mirrored("orders").changes().is_empty());
    }
}

#[test]
fn a_blocked_deletion_that_leaves_a_mirror_writable_is_an_error() {
    let open = || world(&[]).at_destination(&[WRITE_ALL]).written(&[WRITE_ALL]).mirrored("payments");
    let revoked = || open().stopped("orders");
    let withheld = || open().stopped("orders").at_source(&[WRITE_ALL]);
    assert!(withheld().changes().is_empty(), "only a withdrawal deletes the pattern");
    assert!(revoked().changes().is_empty());
    let error = &revoked().plan().errors[&acl(WRITE_ALL)];
    assert!(error.starts_with("it allows writes to mirror topic 'payments': delete it manually"), "{error}");
    let additive = world(&[("acl.sync.mode", "additive")]).at_destination(&[WRITE_ALL]).written(&[WRITE_ALL]);
    assert!(additive.mirrored("payments").plan().errors.is_empty(), "the operator chose additive mode");
}

#[test]
fn a_deletion_needs_a_second_read() {
    let world = world(&[]).at_source(&[DENY]).at_destination(&[READ]).written(&[READ, GROUP]);
    let mut first = world.plan();
    let before = first.removals();
    first.confirm(&BTreeSet::new());
    assert!(first.delete.is_empty() && first.record.is_empty() && first.gone.is_empty());
    assert_eq!(first.create, acls(&[DENY]), "a creation needs no confirmation");
    let mut second = world.plan();
    second.confirm(&before);
    assert_eq!(second.delete, acls(&[READ]));
    assert_eq!(second.record[&acl(GROUP)], None, "written by Lockstep, and now absent in both clusters");
}

/// An earlier version wrote ACLs without the link's prefix.
#[test]
fn an_acl_written_without_the_prefix_is_deleted() {
    const MIRROR: &str = "ALLOW User:a READ TOPIC LITERAL east.orders *";
    let world =
        world(&[("cluster.link.prefix", "east.")]).at_source(&[MIRROR]).at_destination(&[READ, GROUP]);
    assert_eq!(world.changes(), [line("create", MIRROR)], "an ACL of another client is kept");
    assert_eq!(world.written(&[READ]).changes(), [line("create", MIRROR), line("delete", READ)]);
}

const GUARD: &str = "DENY User:a ALL TOPIC PREFIXED __lockstep-staging- *";

fn with_staging() -> World {
    let allows = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"permissionType":"allow"}}]}"#;
    let mut world = world(&[(link_keys::ACL_FILTERS.name, allows)]);
    world.mirrors.has_staging = true;
    world
}

#[test]
fn an_allow_that_covers_staging_topics_is_written_after_its_guard_and_deleted_before_it() {
    for pattern in
        ["LITERAL *", "PREFIXED _", "PREFIXED __lockstep-staging-1", "LITERAL __lockstep-staging-1"]
    {
        let allow = &*format!("ALLOW User:a READ TOPIC {pattern} *");
        assert_eq!(world(&[]).at_source(&[allow]).plan().create, acls(&[allow]));
        let plan = with_staging().at_source(&[allow]).plan();
        assert_eq!(plan.create, acls(&[allow, GUARD]));
        assert!(plan.blocked(&BTreeSet::new()).contains_key(&acl(allow)));
        for left in [&[allow, GUARD][..], &[GUARD]] {
            assert_eq!(with_staging().written(left).at_destination(left).plan().delete, acls(&left[..1]));
        }
    }
}

#[test]
fn no_guard_locks_lockstep_out_of_the_staging_topics() {
    let everyone = "ALLOW User:* READ TOPIC LITERAL * *";
    let plan =
        with_staging().at_source(&[READ, everyone, "ALLOW User:lockstep READ TOPIC LITERAL * *"]).plan();
    assert_eq!(plan.create, acls(&[READ]));
    assert!(plan.errors.contains_key(&acl(everyone)));
}

#[test]
fn a_former_sources_own_wildcard_reader_has_a_guard_for_as_long_as_its_grant() {
    let allow = "ALLOW User:a READ TOPIC LITERAL * *";
    let reversed = || {
        let mut world = with_staging();
        world.from_destination = acls(&[allow, GUARD]);
        world
    };
    assert_eq!(reversed().at_source(&[allow, GUARD]).at_destination(&[allow]).plan().create, acls(&[GUARD]));
    let guarded =
        |left: &[&str]| reversed().at_source(&[GUARD]).written(&[GUARD]).at_destination(left).plan();
    assert_eq!(guarded(&[allow, GUARD]).delete, acls(&[]));
    assert_eq!(guarded(&[GUARD]).delete, acls(&[GUARD]));
}

#[test]
fn a_pattern_that_could_change_recovery_records_waits_for_its_guards() {
    let plan = |allow: &str| {
        let mut world = world(&[]);
        world.mirrors.has_records = true;
        world.at_source(&[allow]).plan()
    };
    let guard =
        |operation: &&str| acl(&format!("DENY User:a {operation} TOPIC PREFIXED __lockstep-recovery- *"));
    for (allow, guarded) in [
        ("ALLOW User:a ALL TOPIC LITERAL * *", &["WRITE", "DELETE", "ALTER", "ALTER_CONFIGS"][..]),
        ("ALLOW User:a WRITE TOPIC PREFIXED __ *", &["WRITE"]),
        ("ALLOW User:a DELETE TOPIC LITERAL __lockstep-recovery-1 *", &["DELETE"]),
        ("ALLOW User:a READ TOPIC LITERAL * *", &[]),
        ("ALLOW User:a ALL GROUP LITERAL * *", &[]),
        ("ALLOW User:* DELETE TOPIC LITERAL * *", &[]),
        ("ALLOW User:lockstep ALL TOPIC LITERAL * *", &[]),
    ] {
        assert_eq!(
            plan(allow).creations(Permission::Deny),
            BTreeSet::from_iter(guarded.iter().map(guard)),
            "{allow}"
        );
    }
    let deletes = "ALLOW User:a DELETE TOPIC LITERAL * *";
    assert!(plan(deletes).blocked(&BTreeSet::new()).contains_key(&acl(deletes)));
}

#[test]
fn one_stale_list_does_not_make_a_written_grant_somebody_elses() {
    let mut world = world(&[]).at_source(&[WRITE]);
    world.recorded.insert(acl(WRITE), AclState::Written);
    world.mirrors.mirrored.insert("orders".into());
    let mut plan = world.plan();
    assert_eq!(plan.record[&acl(WRITE)], Some(AclState::Withheld));
    plan.confirm(&BTreeSet::new());
    assert!(plan.record.is_empty(), "{plan:?}");
}
