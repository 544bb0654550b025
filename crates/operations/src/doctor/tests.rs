//! Tests the findings that follow from given facts.

use std::process::Command;
use std::sync::Arc;

use actors::sync::group_offsets::TASK;
use api_model::{
    DoctorReport, Finding, Problem, ProblemKind, Readiness, RelayProcess, RelayRow, RelayState, Severity,
};
use assessment::snapshot::{FleetSnapshot, ObservedLink, ObservedMirror, StatusRequest, StatusResponse};
use catalog::model::{MirrorPartition, ProducerIdentity};
use catalog::{Assignment, Catalog, Link, MirrorStatus, MirrorTopic, NodeId};
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::Resource;
use kafka::{PartitionMetadata, TopicMetadata};

use super::facts::{ClusterFacts, LinkFacts, SEND_BUFFER, Scope};
use super::reach::{self, Reach};
use super::{checks, grants};
use crate::actions::stop_forecast;
use crate::needs::{Grants, Side};
use crate::registries::RegistryProbe;
use crate::{shell, views};

const OWNER: Assignment = Assignment { node: NodeId(1), epoch: 1, unclean: false };
const SYNCS_APP_GROUPS: [(&str, &str); 2] = [
    ("consumer.offset.sync.enable", "true"),
    (
        "consumer.offset.group.filters",
        r#"{"groupFilters":[{"name":"app-","patternType":"PREFIXED","filterType":"INCLUDE"}]}"#,
    ),
];

/// Returns a link with the mirrors `t0`, `t1` and so on.
fn link(mirrors: usize, configs: &[(&str, &str)]) -> Link {
    let mirror = |index| {
        let name: Arc<str> = format!("t{index}").into();
        let mirror = MirrorTopic {
            name: name.clone(),
            source_topic: name.clone(),
            status: MirrorStatus::Active,
            producer: Some(ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
            partitions: vec![MirrorPartition { assignment: Some(OWNER), ..MirrorPartition::default() }]
                .into(),
            ..MirrorTopic::default()
        };
        (name, Arc::new(mirror))
    };
    Link {
        name: "dr".into(),
        destination: "west".into(),
        configs: configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        mirrors: (0..mirrors).map(mirror).collect(),
        ..Link::default()
    }
}

fn topic(partitions: i32, leader: Option<i32>) -> TopicMetadata {
    let partition =
        PartitionMetadata { leader, leader_epoch: 0, replicas: vec![1], in_sync_replicas: vec![1] };
    let partitions = (0..partitions).map(|index| (index, partition.clone())).collect();
    TopicMetadata { topic_id: Default::default(), is_internal: false, partitions: Arc::new(partitions) }
}

fn reach(round_trip_ms: u64) -> Reach {
    Reach {
        brokers: vec![1],
        round_trip_ms: Some(round_trip_ms),
        fetch_errors: Some([].into()),
        ..Reach::default()
    }
}

fn healthy(name: &str, link: &Link, needs: Grants) -> ClusterFacts {
    let allowed = needs
        .iter()
        .map(|(resource, needs)| (resource.clone(), needs.keys().map(|op| (*op, true)).collect()));
    ClusterFacts {
        name: Some(name.into()),
        bootstrap: Some(format!("{name}:9092")),
        principal: Some("User:me".into()),
        shows_principal: true,
        reach: [("n1".into(), Ok(reach(1)))].into(),
        is_reached: true,
        allowed: allowed.collect(),
        needs,
        topics: link.mirrors.keys().map(|name| (name.to_string(), Ok(topic(1, Some(1))))).collect(),
        acls: Some(Ok(Default::default())),
        ..ClusterFacts::default()
    }
}

/// Returns the report for a healthy link with a lag of 7 in each mirror, after `change` has changed its facts.
fn report(link: &Link, change: impl FnOnce(&mut LinkFacts)) -> DoctorReport {
    let catalog = Catalog::default();
    let scope = Scope::new(&catalog, link, None);
    let row = |mirror| {
        let facts =
            assessment::protection::Facts { catalog: &catalog, link, snapshot: &FleetSnapshot::default() };
        let mut row = views::mirror(&facts.report(), mirror).body;
        row.health = "OK".into();
        row.mirror_lags[0].lag = Some(7);
        row.mirror_lags[0].state = "RUNNING".into();
        row.mirror_lags[0].last_known_lag = Some(7);
        row
    };
    let needs = grants::checked(&scope, &Default::default(), &Default::default(), &[]);
    let mut facts = LinkFacts {
        source: healthy("east", link, needs.grants(Side::Source)),
        destination: healthy("west", link, needs.grants(Side::Destination)),
        has_majority: true,
        mirrors: scope.running().map(row).collect(),
        ..LinkFacts::default()
    };
    change(&mut facts);
    for row in &facts.mirrors {
        let report = ObservedMirror { partitions: row.mirror_lags.clone(), ..ObservedMirror::default() };
        facts.snapshot.mirrors.insert(
            link.key(&row.mirror_topic_name.as_str().into()),
            [(OWNER.node, Box::new(report))].into(),
        );
    }
    let source = kafka::Metadata { topics: facts.source.topics.clone(), ..Default::default() };
    let link =
        stop_forecast::compare_topics(link, &scope.mirrors, &source).add_to(link, &mut facts.snapshot, 0);
    checks::link(&Scope::new(&catalog, &link, None), &facts)
}

fn problems(link: &Link, change: impl FnOnce(&mut LinkFacts)) -> Vec<Finding> {
    report(link, change)
        .findings
        .into_iter()
        .filter(|finding| finding.severity >= Severity::Warning)
        .collect()
}

fn deny_topic_writes(facts: &mut LinkFacts) {
    for (_, allowed) in
        facts.destination.allowed.iter_mut().filter(|(resource, _)| resource.kind == ResourceType::Topic)
    {
        allowed.insert(Operation::Write, false);
    }
}

fn write_acl(permission: Permission, principal: &str, prefix: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Prefixed,
        resource_name: prefix.into(),
        principal: principal.into(),
        host: "*".into(),
        operation: Operation::Write,
        permission,
    }
}

#[test]
fn thousands_of_mirrors_with_one_cause_share_a_finding_whose_commands_name_them_all() {
    let link = link(5_000, &[]);
    assert_eq!(problems(&link, |_| ()), []);
    let [finding] = &problems(&link, deny_topic_writes)[..] else { panic!("expected one finding") };
    assert!(finding.message.contains("lacks WRITE on topics 't0'") && finding.message.contains("4995 more"));
    assert_eq!(finding.commands.concat().matches(" --topic ").count(), 5_000);
}

#[test]
fn a_deny_is_removed_before_the_grant() {
    let found = problems(&link(1, &[]), |facts| {
        deny_topic_writes(facts);
        let denies = [("User:me", "t"), ("User:me", "u"), ("User:other", "t")];
        facts.destination.acls =
            Some(Ok(denies.map(|(who, prefix)| write_acl(Permission::Deny, who, prefix)).into()));
    });
    let flags: Vec<_> =
        found[0].commands.iter().map(|command| command.split_once(".properties ").unwrap().1).collect();
    assert_eq!(
        flags,
        [
            "--remove --deny-principal User:me --deny-host '*' --operation Write --topic t --resource-pattern-type prefixed",
            "--add --allow-principal User:me --operation Write --topic t0",
        ]
    );
}

#[test]
fn another_writer_is_reported_unless_a_deny_stops_it() {
    let found = problems(&link(3, &[]), |facts| {
        let allows = [("User:me", "t"), ("User:app", "t"), ("User:far", "s")];
        let allows = allows.into_iter().map(|(who, prefix)| write_acl(Permission::Allow, who, prefix));
        facts.destination.acls =
            Some(Ok(allows.chain([write_acl(Permission::Deny, "User:app", "t1")]).collect()));
    });
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].commands[0].ends_with("--deny-principal User:app --operation Write --topic t0 --topic t2")
    );
}

fn printed(report: &DoctorReport, way_back: bool) -> String {
    let grants = report.acl_grants.iter().filter(|grant| grant.way_back == way_back);
    Vec::from_iter(grants.flat_map(|grant| [&grant.purposes, &grant.commands]).flatten().cloned()).join("\n")
}

#[test]
fn only_the_way_back_changes_the_source_and_it_covers_stopped_mirrors() {
    let mut link = link(1, &[]);
    let stopped = MirrorTopic { status: MirrorStatus::Stopped, ..MirrorTopic::clone(&link.mirrors["t0"]) };
    link.mirrors.insert("t0".into(), stopped.into());
    let report = report(&link, |_| ());
    let writes_source =
        |line: &str| line.contains("east:9092") && line.contains("Write") && line.ends_with("t0");
    assert!(!printed(&report, false).lines().any(writes_source));
    let back = printed(&report, true);
    assert!(back.lines().any(writes_source) && back.contains("ALTER, DESCRIBE to block writes"), "{back}");
}

#[test]
fn a_destination_in_which_synced_offsets_expire_is_named() {
    for (syncs, count) in [("true", 1), ("false", 0)] {
        let link = link(1, &[(Link::OFFSET_SYNC_KEY, syncs)]);
        let found = problems(&link, |facts| facts.destination.expires_offsets = true);
        assert_eq!(found.iter().filter(|finding| finding.message.contains("offsets expire")).count(), count);
    }
}

#[test]
fn a_cluster_that_deletes_no_topic_is_named_with_the_operation_that_suffers() {
    let found = problems(&link(1, &[]), |facts| facts.source.deletes_topics = Some(false));
    assert!(found[0].message.starts_with("cluster 'east' has delete.topic.enable=false, so a failback"));
    let found = problems(&link(1, &[]), |facts| facts.destination.deletes_topics = Some(false));
    assert!(found[0].message.starts_with("cluster 'west' has delete.topic.enable=false, so a revert"));
}

#[test]
fn a_read_only_mirror_that_stays_open_asks_for_the_own_principal() {
    let found = problems(&link(1, &[("mirror.read.only", "true")]), |facts| {
        let wide = Acl { operation: Operation::All, ..write_acl(Permission::Allow, "User:app", "t") };
        facts.destination.principal = Some("User:ANONYMOUS".into());
        facts.destination.acls = Some(Ok([wide].into()));
    });
    assert!(found[0].commands[0].contains("acl.sync.own.principals="), "{found:?}");
}

#[test]
fn the_printed_acls_follow_the_settings() {
    let printed = |configs: &[(&str, &str)]| printed(&report(&link(1, configs), |_| ()), false);
    assert!(printed(&[]).contains("ClusterAction") && !printed(&[]).contains("--group"));
    assert!(!printed(&[("gap.fill", "record")]).contains("ClusterAction"));
    let prefixed = [("cluster.link.prefix", "e."), ("consumer.group.prefix.enable", "true")];
    let text = printed(&[SYNCS_APP_GROUPS, prefixed].concat());
    assert!(text.contains("User:me --operation Describe --group app- "), "{text}");
    assert!(text.contains("Read --operation Describe --group e.app- "), "{text}");
    assert!(
        !Resource::prefixed(ResourceType::Group, "*").covers(&Resource::prefixed(ResourceType::Group, ""))
    );
}

#[test]
fn the_forecast_never_takes_unknown_for_good() {
    use Readiness::{Blocked, Ready, Uncertain};
    let forecast = |change: fn(&mut LinkFacts)| {
        let forecast = report(&link(2, &[]), change).failover.unwrap();
        (forecast.readiness, forecast.lost_offsets, forecast.lost_offsets_min)
    };
    assert_eq!(forecast(|_| ()), (Ready, Some(14), 14));
    assert_eq!(forecast(|facts| facts.source = ClusterFacts::default()), (Ready, None, 14));
    assert_eq!(forecast(|facts| facts.mirrors[0].mirror_lags[0].lag = None), (Ready, None, 14));
    let never_measured = |facts: &mut LinkFacts| {
        let row = &mut facts.mirrors[0].mirror_lags[0];
        row.lag = None;
        row.last_known_lag = None;
    };
    assert_eq!(forecast(never_measured), (Ready, None, 7));
    assert_eq!(
        forecast(|facts| drop(facts.source.topics.insert("t0".into(), Ok(topic(2, Some(1)))))).1,
        None
    );
    assert_eq!(forecast(|facts| facts.destination.allowed.clear()).0, Uncertain);
    assert_eq!(forecast(|facts| facts.mirrors[0].mirror_lags[0].state = "FAILED".into()).1, None);
    assert_eq!(forecast(deny_topic_writes).0, Uncertain);
    assert_eq!(forecast(|facts| facts.has_majority = false).0, Blocked);
    assert_eq!(forecast(|facts| facts.destination = ClusterFacts::default()).0, Blocked);
    assert_eq!(
        forecast(|facts| drop(facts.destination.topics.insert("t0".into(), Ok(topic(1, None))))).0,
        Blocked
    );
}

#[test]
fn a_topic_that_waits_for_a_preparation_is_a_risk_and_blocks_no_failover() {
    use catalog::preparation::{Preparation, PreparationPhase};
    let forecast = |phase| {
        let mut link = link(2, &[]);
        let preparation = Some(Arc::new(Preparation { phase, ..Preparation::default() }));
        let mirror = MirrorTopic { producer: None, preparation, ..MirrorTopic::clone(&link.mirrors["t0"]) };
        link.mirrors.insert("t0".into(), Arc::new(mirror));
        report(&link, |facts| drop(facts.destination.topics.remove("t0"))).failover.unwrap()
    };
    let waiting = forecast(PreparationPhase::Waiting);
    assert_eq!((waiting.readiness, waiting.lost_offsets), (Readiness::Ready, None));
    assert!(
        waiting.remarks.iter().any(|remark| remark.contains("prepared directories")),
        "{:?}",
        waiting.remarks
    );
    assert_eq!(forecast(PreparationPhase::Creating).readiness, Readiness::Blocked);
}

#[test]
fn small_buffers_matter_only_at_a_distance() {
    let found = |round_trip_ms, bytes| {
        problems(&link(1, &[]), |facts| {
            facts.source.reach.insert("n1".into(), Ok(reach(round_trip_ms / 2)));
            facts.source.reach.insert("n2".into(), Ok(reach(round_trip_ms)));
            facts.source.broker_configs.insert(SEND_BUFFER.into(), bytes);
        })
    };
    assert!(found(80, 102_400)[0].message.ends_with("about 1.3 MB/s"));
    assert_eq!([found(1, 102_400), found(80, -1), found(80, 8 << 20)].concat(), []);
}

#[test]
fn a_slow_node_is_named_instead_of_the_brokers() {
    let found = problems(&link(1, &[]), |facts| {
        facts.source.reach.insert("n2".into(), Ok(reach(200)));
        facts.source.broker_configs.insert(SEND_BUFFER.into(), 102_400);
        facts.snapshot.slow_nodes.insert(NodeId(2), "it fell behind".into());
    });
    assert_eq!(found.len(), 2, "{found:?}");
    assert_eq!(found[0].commands, [format!("lockstep node drain {}", NodeId(2))]);
    assert!(found[1].message.contains("200 ms from node 'n2', but 1 ms"), "{found:?}");
    assert!(found[1].commands.is_empty());
}

#[test]
fn a_filter_is_reported_only_if_the_names_are_known_and_none_matches() {
    let link = link(1, &SYNCS_APP_GROUPS);
    let found = |group: Option<&str>| {
        problems(&link, |facts| facts.source_groups = group.map(|id| vec![id.into()])).len()
    };
    assert_eq!([found(None), found(Some("app-1")), found(Some("other"))], [0, 0, 1]);
    let hidden = problems(&link, |facts| {
        facts.source_groups = Some(Vec::new());
        let groups = Resource::prefixed(ResourceType::Group, "app-");
        facts.source.allowed.insert(groups, [(Operation::Describe, false)].into());
    });
    assert!(hidden[1].check == "filters" && hidden[1].commands.is_empty(), "{hidden:?}");
}

#[test]
fn another_response_is_not_taken_for_a_check() {
    let response = serde_json::to_vec(&StatusResponse::default()).unwrap();
    assert!(reach::decode(&response).is_err());
    let status = serde_json::to_vec(&StatusRequest::default()).unwrap();
    assert!(serde_json::from_slice::<reach::Request>(&status).is_err());
}

#[test]
fn a_quoted_name_reaches_a_command_unchanged() {
    for name in
        ["", "a b", "it's", "$(echo x)`echo y`", "*", "~", "a;b\\", "'\n\u{1b}[0m1", "é\u{202e}", "{a,b}"]
    {
        let word = api_model::text::quote(name);
        assert_eq!(api_model::text::printable(&word), word);
        let output = Command::new("bash").args(["-c", &format!("printf '<%s>' {word}")]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("<{name}>"));
    }
    assert_eq!(shell::lockstep("mirror resume", "-t", " --link l"), "lockstep mirror resume --link l -- -t");
}

#[test]
fn a_relay_must_reach_every_node_with_more_than_one_process() {
    let link = link(1, &[]);
    let process = RelayProcess { nodes: vec!["n1".into()], ..RelayProcess::default() };
    let with = |processes| RelayRow {
        name: "dc".into(),
        processes: vec![process.clone(); processes],
        ..RelayRow::default()
    };
    let check = |relay: RelayRow| {
        let found = problems(&link, |facts| {
            facts.source.relay = Some(relay);
            facts.source.relay_addresses = vec!["n1:7783".into()];
        });
        let mut found = found.into_iter().filter(|finding| finding.check == "relay");
        found.next().map(|finding| (finding.severity, finding.commands[0].clone()))
    };
    let run = "lockstep relay run --connect n1:7783 --token file:relay.token --allow east:9092".to_owned();
    assert_eq!(check(with(2)), None);
    assert_eq!(check(with(1)), Some((Severity::Warning, run.clone())));
    assert_eq!(check(RelayRow { missing_on: vec!["n2".into()], ..with(2) }), Some((Severity::Error, run)));
    let deleted = check(RelayRow { state: RelayState::Deleted, ..with(0) });
    assert_eq!(deleted, Some((Severity::Error, "lockstep relay create dc > relay.token".to_owned())));
}

#[test]
fn share_groups_are_in_the_forecast_and_a_group_that_has_moved_is_no_error() {
    let remark = "share groups are not synced: 'queue'".to_owned();
    let link = link(1, &SYNCS_APP_GROUPS);
    let mut observed = ObservedLink::default();
    observed.set_task(TASK, vec![Problem::of_link(ProblemKind::ShareGroupsNotSynced, &remark)]);
    let response = StatusResponse { links: vec![(link.id.clone(), observed)], ..StatusResponse::default() };
    let report = report(&link, |facts| {
        facts.snapshot.add(NodeId(2), None, response);
        add_group_error(facts, &link, "app-1", ProblemKind::GroupInUse);
    });
    let forecast = report.failover.unwrap();
    assert!(forecast.remarks.contains(&remark));
    assert!(forecast.obstacles.iter().any(|text| text.ends_with("SHARE_GROUPS_NOT_SYNCED")), "{forecast:?}");
    let tasks = report.findings.iter().find(|finding| finding.check == "tasks");
    assert_eq!(tasks.map(|finding| finding.severity), Some(Severity::Warning));
}

#[test]
fn a_registry_is_an_error_only_while_the_sync_needs_it() {
    use Severity::{Error, NotChecked, Warning};
    use catalog::schemas::SchemaPhase::{Idle, Importing, Released, Releasing};

    for (phase, source, destination, worst) in [
        (Importing, Some(3), Some(true), Severity::Ok),
        (Idle, Some(3), Some(false), NotChecked),
        (Importing, Some(3), Some(false), Error),
        (Importing, None, Some(true), Error),
        (Releasing { reserved_id: 9 }, Some(3), None, Error),
        (Released { reserved_id: None }, None, Some(false), Warning),
        (Released { reserved_id: None }, Some(3), Some(true), Warning),
    ] {
        let mut link = link(0, &[("schema.sync.enable", "true")]);
        link.schemas.phase = phase;
        let probe = RegistryProbe {
            source: source.ok_or_else(String::new),
            destination: destination.ok_or_else(String::new),
        };
        let findings = report(&link, |facts| facts.registries = Some(Ok(probe))).findings;
        let first = findings.iter().find(|finding| finding.check == "schemas").unwrap();
        assert_eq!(first.severity, worst, "{phase:?}: {first:?}");
    }
}

/// Adds the status of a node that has an error of the offset sync about one group.
fn add_group_error(facts: &mut LinkFacts, link: &Link, group: &str, kind: ProblemKind) {
    let mut observed = ObservedLink { state: "ACTIVE".into(), ..ObservedLink::default() };
    observed.set_task(TASK, vec![Problem::of_group(kind, group, "refused")]);
    let response = StatusResponse { links: vec![(link.id.clone(), observed)], ..StatusResponse::default() };
    facts.snapshot.add(OWNER.node, None, response);
    facts.observed = facts.snapshot.link(link);
}

#[test]
fn the_check_of_one_topic_keeps_the_error_of_a_group_that_has_the_name_of_another() {
    let link = link(2, &SYNCS_APP_GROUPS);
    let mut facts = LinkFacts::default();
    facts.source.is_reached = true;
    facts.destination.is_reached = true;
    add_group_error(&mut facts, &link, "t1", ProblemKind::NotAuthorized);
    let report = checks::link(&Scope::new(&Catalog::default(), &link, Some("t0")), &facts);
    assert!(report.findings.iter().any(|finding| finding.check == "tasks"), "{report:#?}");
}

#[test]
fn the_grants_for_held_acls_say_how_to_cover_later_names() {
    let link = link(1, &[SYNCS_APP_GROUPS[0], SYNCS_APP_GROUPS[1], ("acl.sync.enable", "true")]);
    let advice = |kind, name| {
        let mut preview = actors::sync::acls::preview::AclPreview::default();
        preview.findings.needed_grants.insert(Resource::literal(kind, name));
        let findings = report(&link, |facts| facts.acl_preview = Some(Ok(preview))).findings;
        findings.into_iter().find(|finding| finding.check == "acls").unwrap().advice.unwrap()
    };
    assert!(advice(ResourceType::Group, "app-1").contains("closes the group prefix 'app-'"));
    assert!(!advice(ResourceType::Topic, "t0").contains("--print-acls"));
}

#[test]
fn an_admitted_reader_is_a_finding_unless_the_task_reports_it() {
    let link = link(1, &[("acl.sync.enable", "true")]);
    let readers = |task_error: &str| {
        let mut preview = actors::sync::acls::preview::AclPreview::default();
        preview.findings.exposures = vec!["User:a can read".into(), "User:b can read".into()];
        let mut observed = ObservedLink::default();
        let error = api_model::Problem::of_link(api_model::ProblemKind::Misconfigured, task_error);
        observed.set_task(actors::sync::acls::TASK, vec![error]);
        let found = problems(&link, |facts| {
            facts.acl_preview = Some(Ok(preview));
            facts.observed = Some(observed);
        });
        found.iter().filter(|finding| finding.check == "acls").count()
    };
    assert_eq!(readers("too many ACLs would be deleted"), 2);
    assert_eq!(readers("User:a can read; User:b can read"), 0);
}
