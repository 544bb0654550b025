//! The shrunk histories of faults that the product has had. A search may need thousands of histories to find one again.

use crate::events::Event::{self, *};
use crate::events::Kind::*;
use crate::events::Reader::*;
use crate::events::Requests::*;
use crate::events::Rule::*;
use crate::events::Site::*;
use crate::events::Topic::*;
use crate::events::Writers::*;
use crate::events::{Edge, Group, History, Stream, Via};
use crate::search;
use crate::world::World;

const PAIR: &[Edge] = &[Edge(East, West, Plain)];
const ORDERS: Stream = Stream(East, A);
const OUT: Via = Via(East, West, 0);
const HOME: Via = Via(West, East, 0);

/// Every event must be possible, or the history would prove nothing.
#[track_caller]
pub fn assert_no_fault(edges: &[Edge], before: &[Event], events: &[Event]) {
    let history = History { edges: edges.to_vec(), before: before.to_vec(), events: events.to_vec() };
    let mut world = World::new(edges);
    let result = world.start(before).and_then(|()| {
        events.iter().try_for_each(|event| {
            assert!(world.is_possible(*event), "{event:?} is impossible");
            world.play(*event)
        })
    });
    assert!(result.is_ok(), "{}", search::describe(&history, true));
}

#[test]
fn no_grant_opens_an_excluded_topic_of_the_same_name() {
    let audit = Stream(East, Audit);
    assert_no_fault(PAIR, &[Create(audit), Grant(Write(audit)), Create(Stream(West, Audit))], &[]);
}

#[test]
fn the_way_back_leaves_the_denies_of_the_standby() {
    let before = [Create(ORDERS), Grant(Read(ORDERS)), Grant(Distrust(West, ORDERS))];
    assert_no_fault(PAIR, &before, &[Failover(OUT), Resume, Switch(HOME, Trusted)]);
}

#[test]
fn the_way_back_leaves_the_topics_of_the_standby() {
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(West, A))], &[Switch(OUT, Trusted), Settle]);
}

fn ring(kind: crate::events::Kind) -> [Edge; 3] {
    [Edge(East, West, kind), Edge(West, South, kind), Edge(South, East, kind)]
}

#[test]
fn no_acl_circles_in_a_ring() {
    assert_no_fault(&ring(Prefixed), &[Create(ORDERS), Grant(Read(ORDERS))], &[]);
}

#[test]
fn a_revoked_grant_does_not_return_through_a_ring() {
    assert_no_fault(&ring(Prefixed), &[Create(ORDERS), Grant(Join(ORDERS))], &[Revoke(Join(ORDERS)), Settle]);
}

#[test]
fn a_second_round_trip_has_the_present_filters() {
    let late = Consume(Group(East, Late));
    let (out, home) = (Switch(OUT, Trusted), Switch(HOME, Trusted));
    assert_no_fault(PAIR, &[Create(ORDERS)], &[out, home, SelectLate, out, late, home, late]);
}

#[test]
fn a_share_group_that_has_not_started_keeps_its_config() {
    let queue = Group(East, Queue);
    let events = [Switch(OUT, Trusted), Consume(queue), Switch(HOME, Trusted)];
    assert_no_fault(PAIR, &[Create(ORDERS), Configure(queue)], &events);
}

#[test]
fn synced_offsets_outlast_the_weeks_after_a_migration() {
    let job = Consume(Group(East, Job));
    assert_no_fault(PAIR, &[Create(ORDERS), job], &[Migrate(OUT, Trusted), Weeks, job]);
}

#[test]
fn a_revert_keeps_the_commits_that_go_back_to_an_active_source() {
    let job = Consume(Group(East, Job));
    let edges = [Edge(East, West, Prefixed), Edge(West, East, Prefixed)];
    assert_no_fault(&edges, &[Create(ORDERS)], &[Failover(OUT), job, Resume, job]);
}

#[test]
fn a_deny_locks_no_user_out_whose_grant_an_opposite_link_has_copied() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Plain)];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Read(ORDERS)), Grant(Distrust(West, ORDERS))], &[]);
}

#[test]
fn writers_that_have_moved_on_to_a_third_cluster_can_return() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let (on, back) = (Via(West, South, 0), Via(South, West, 0));
    for rule in [Write(ORDERS), WriteFamily(East)] {
        for writers in [Trusted, Blocked] {
            let events = [Switch(OUT, Trusted), Switch(on, writers), Switch(back, Trusted)];
            assert_no_fault(&edges, &[Create(ORDERS), Grant(rule)], &events);
        }
    }
}

#[test]
fn the_reverse_link_of_a_way_back_leaves_nothing_at_home() {
    let before = [Create(ORDERS), Create(Stream(East, B)), Grant(WriteFamily(East))];
    let events =
        [Wave(OUT, ORDERS, Trusted), Migrate(OUT, Trusted), Switch(HOME, Trusted), Leave(Via(East, West, 1))];
    assert_no_fault(PAIR, &before, &events);
}

#[test]
fn a_way_back_does_not_miss_the_mirrors_of_a_third_cluster() {
    let edges = [Edge(East, West, Plain), Edge(South, West, Plain)];
    assert_no_fault(
        &edges,
        &[Create(ORDERS), Create(Stream(South, A))],
        &[Switch(OUT, Trusted), Leave(HOME)],
    );
}

#[test]
fn a_way_back_carries_what_its_clients_have_made_in_a_third_cluster() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let events = [
        Switch(OUT, Trusted),
        Switch(Via(West, South, 0), Trusted),
        Grant(Hide(ORDERS)),
        Grant(Join(ORDERS)),
        Switch(Via(South, West, 0), Trusted),
        Switch(HOME, Trusted),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn the_loss_at_the_end_of_a_chain_includes_the_upstream_lag() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    assert_no_fault(&edges, &[Create(ORDERS)], &[Produce(ORDERS, 0), Leave(Via(West, South, 0))]);
}

#[test]
fn a_shared_group_keeps_its_commits_between_two_waves() {
    let (second, shared) = (Stream(East, B), Consume(Group(East, Shared)));
    let events =
        [Wave(OUT, ORDERS, Trusted), Produce(ORDERS, 0), Settle, shared, Wave(OUT, second, Trusted), shared];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second), shared], &events);
}

#[test]
fn a_former_fleet_brings_no_revoked_grant_back() {
    let (out, home, rule) = (Switch(OUT, Trusted), Switch(HOME, Trusted), Join(ORDERS));
    let events = [out, home, Recover(OUT), Resume, home, Grant(rule), Settle, Revoke(rule), Settle];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn writers_can_return_from_a_third_cluster_to_a_restored_topic() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let events = [
        Switch(OUT, Trusted),
        Produce(ORDERS, 0),
        Failover(Via(West, South, 0)),
        Resume,
        Leave(Via(South, West, 0)),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Write(ORDERS))], &events);
}

#[test]
fn a_rewind_reaches_an_offset_that_a_restore_has_kept() {
    let job = Group(East, Job);
    let away = [Consume(job), Produce(ORDERS, 0), Failover(OUT), Resume, Settle];
    for pause in [Settle, Restart] {
        let events = [&away[..], &[pause, Reset(job), Switch(HOME, Trusted), Consume(job)]].concat();
        assert_no_fault(PAIR, &[Create(ORDERS)], &events);
    }
}

#[test]
fn a_rewind_reaches_a_commit_whose_response_was_lost_before_a_restart() {
    let job = Group(East, Job);
    let unanswered = SyncOffsets(OUT, crate::events::Requests::Unanswered);
    assert_no_fault(PAIR, &[Create(ORDERS)], &[Consume(job), unanswered, Restart, Reset(job), Leave(OUT)]);
}

#[test]
fn a_share_group_of_the_destination_keeps_its_configs() {
    let (here, there) = (Group(East, Inbox), Group(West, Inbox));
    for own in [[Configure(here), Consume(there)], [Configure(there), Configure(there)]] {
        let before =
            [&[Create(Stream(East, Audit)), Create(Stream(West, Audit))], &own[..], &[Consume(here)]]
                .concat();
        assert_no_fault(&[Edge(East, West, Prefixed)], &before, &[Settle]);
    }
}

#[test]
fn a_drill_moves_no_group_at_an_active_source() {
    let job = Group(East, Job);
    let edges = [Edge(East, West, Prefixed), Edge(West, East, Prefixed)];
    assert_no_fault(&edges, &[Create(ORDERS)], &[Drill(OUT, job), Resume, Consume(job)]);
}

#[test]
fn a_grant_on_a_group_of_the_standby_is_named() {
    let audit = Stream(East, Audit);
    let before = [Create(ORDERS), Create(audit), Create(Stream(West, Audit)), Consume(Group(West, Clerk))];
    assert_no_fault(PAIR, &before, &[Grant(Join(audit)), Settle]);
}

#[test]
fn a_deny_locks_no_user_out_whose_grant_both_clusters_have() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Plain)];
    let before = [Create(ORDERS), Grant(Read(ORDERS)), Prepare(ORDERS, West), Grant(Distrust(West, ORDERS))];
    assert_no_fault(&edges, &before, &[]);
}

#[test]
fn no_link_brings_a_deny_home_while_the_clients_are_away() {
    let before = |site| [Create(ORDERS), Grant(Read(ORDERS)), Grant(Distrust(site, ORDERS))];
    let trip = [Switch(OUT, Trusted), Switch(HOME, Trusted)];
    assert_no_fault(
        &[Edge(East, West, Plain), Edge(West, East, Plain)],
        &[&before(West)[..], &[Create(Stream(West, A))]].concat(),
        &trip,
    );
    assert_no_fault(&[Edge(East, West, Plain), Edge(South, East, Plain)], &before(South), &trip);
}

#[test]
fn a_recovered_way_back_leaves_the_newer_topics_of_the_standby() {
    let events = [
        Switch(OUT, Trusted),
        Recover(HOME),
        Resume,
        Create(Stream(West, New)),
        Switch(OUT, Trusted),
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(West, A))], &events);
}

#[test]
fn a_grant_on_an_empty_topic_opens_no_mirror_from_a_third_cluster() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(West, South, Plain)];
    assert_no_fault(&edges, &[Create(ORDERS), Reserve(ORDERS, West)], &[]);
}

#[test]
fn a_write_grant_from_the_failover_leaves_no_mirror_open() {
    let new = Stream(East, New);
    let events = [Failover(OUT), Create(new), Grant(Write(new)), Resume, Switch(HOME, Trusted), Settle];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn a_way_back_mirrors_no_new_topic_after_its_last_wave() {
    let events = [
        Switch(OUT, Blocked),
        Wave(HOME, ORDERS, Trusted),
        Drill(OUT, Group(West, Job)),
        Create(Stream(West, New)),
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(West, A))], &events);
}

#[test]
fn the_way_out_creates_mirrors_again_after_the_last_wave_home() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let events = [Failover(OUT), Resume, Wave(HOME, ORDERS, Trusted), Leave(Via(West, South, 0))];
    assert_no_fault(&edges, &[Create(ORDERS)], &events);
}

#[test]
fn a_grant_from_a_drill_of_the_way_back_goes_home() {
    let events = [
        Wave(OUT, ORDERS, Trusted),
        Drill(HOME, Group(East, Job)),
        Grant(Write(ORDERS)),
        Settle,
        Resume,
        Leave(HOME),
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn a_renamed_mirror_gets_a_grant_that_an_opposite_link_has_recorded_too() {
    let edges = [
        Edge(East, South, Plain),
        Edge(West, East, Plain),
        Edge(West, South, Prefixed),
        Edge(South, West, Plain),
    ];
    let stream = Stream(West, B);
    let events = [
        Migrate(Via(East, South, 0), Blocked),
        Switch(Via(West, East, 0), Trusted),
        Grant(Write(stream)),
        Leave(Via(West, South, 0)),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Create(stream)], &events);
}

#[test]
fn a_renamed_mirror_gets_a_pattern_that_has_come_from_its_destination() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Prefixed)];
    let events = [Failover(OUT), Resume, Create(Stream(East, New)), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn a_revert_gives_a_group_of_the_destination_its_offsets_back() {
    let (second, shared) = (Stream(East, B), Group(East, Shared));
    let events = [Wave(OUT, second, Blocked), Drill(HOME, Group(East, Job)), Resume, Consume(shared)];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second), Consume(shared)], &events);
}

#[test]
fn the_way_back_may_report_the_group_of_a_migrated_topic() {
    let second = Stream(East, B);
    let events = [Migrate(Via(East, West, 1), Trusted), Grant(Join(second)), Failover(OUT), Resume, Settle];
    let before = [Create(ORDERS), Create(second), Grant(Read(ORDERS))];
    assert_no_fault(&[Edge(East, West, Split)], &before, &events);
}

#[test]
fn a_finished_migration_copies_no_deny_onto_a_topic_of_a_rebuilt_destination() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let own = Stream(West, A);
    let before = [Create(ORDERS), Grant(Distrust(East, own)), Create(own), Grant(Read(own))];
    let events = [
        Migrate(OUT, Trusted),
        Dismantle(OUT),
        Failover(Via(West, South, 0)),
        Rebuild,
        Resume,
        Switch(Via(South, West, 0), Trusted),
    ];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_drill_between_two_waves_leaves_the_commits_of_a_shared_group_on_their_way() {
    let (second, shared) = (Stream(East, B), Consume(Group(East, Shared)));
    let drill = Drill(OUT, Group(West, Shared));
    let events = [shared, Wave(OUT, second, Trusted), Produce(second, 1), drill, Copy(HOME), shared, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second)], &events);
}

#[test]
fn the_operator_changes_the_filters_of_a_way_back_whose_original_is_deleted() {
    let events = [
        Wave(OUT, ORDERS, Trusted),
        Migrate(OUT, Trusted),
        Dismantle(OUT),
        Dismantle(OUT),
        Switch(HOME, Trusted),
        Failover(OUT),
        Rebuild,
        SelectLate,
        Consume(Group(East, Late)),
        Resume,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn a_visitor_is_rewound_in_its_own_cluster() {
    let visitor = Group(West, Visitor(East));
    assert_no_fault(PAIR, &[Create(ORDERS)], &[Reset(visitor), Consume(visitor), Settle]);
}

#[test]
fn a_drill_does_not_wait_for_the_commits_of_a_group_that_a_wave_has_left_behind() {
    let shared = Consume(Group(East, Shared));
    let drill = Drill(OUT, Group(West, Shared));
    let events =
        [Produce(ORDERS, 1), Switch(OUT, Trusted), Wave(HOME, ORDERS, Blocked), shared, drill, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B)), shared], &events);
}

#[test]
fn a_new_visitor_of_a_former_source_is_reported_until_it_reads_a_new_record() {
    let visit = Consume(Group(West, Visitor(East)));
    let events = [
        Switch(OUT, Trusted),
        Switch(HOME, Trusted),
        visit,
        Settle,
        Produce(ORDERS, 0),
        Settle,
        visit,
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

const VISIT: Event = Consume(Group(West, Visitor(East)));
const VISITED_TRIP: [Event; 7] =
    [VISIT, Switch(OUT, Trusted), Switch(HOME, Trusted), Produce(ORDERS, 0), Settle, VISIT, Settle];

#[test]
fn a_visitor_reads_on_after_a_round_trip() {
    assert_no_fault(PAIR, &[Create(ORDERS)], &[VISITED_TRIP, VISITED_TRIP].concat());
}

#[test]
fn a_revert_does_not_rewind_a_visitor_to_its_copy_at_home() {
    let drill = [Drill(OUT, Group(East, Job)), Resume, Settle, VISIT, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS)], &[&VISITED_TRIP[..], &drill].concat());
}

#[test]
fn a_rewound_visitor_is_not_moved_to_its_copy_at_home() {
    let events = [VISIT, Switch(OUT, Trusted), Switch(HOME, Trusted), Settle];
    let rewind = [Reset(Group(West, Visitor(East))), VISIT];
    assert_no_fault(PAIR, &[Create(ORDERS)], &[&events[..], &rewind].concat());
}

#[test]
fn a_commit_that_is_synced_back_to_a_former_source_is_no_group_that_has_ended() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Prefixed), Edge(South, East, Prefixed)];
    let events = [Switch(OUT, Trusted), Consume(Group(South, Visitor(East))), Settle];
    assert_no_fault(&edges, &[Create(ORDERS)], &events);
}

#[test]
fn a_group_that_is_new_at_the_standby_during_an_outage_may_be_reported_after_the_return() {
    let events =
        [Failover(OUT), VISIT, Resume, Switch(HOME, Trusted), Produce(ORDERS, 0), Settle, VISIT, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn a_later_mirror_may_report_a_group_among_the_markers_of_a_skipped_history() {
    let shared = Consume(Group(East, Shared));
    let trip = [Failover(OUT), Resume, Switch(HOME, Blocked)];
    let before = [SkipHistory, Create(ORDERS), Create(Stream(East, B)), shared];
    assert_no_fault(PAIR, &before, &[&[Produce(ORDERS, 1)], &trip[..], &trip[..]].concat());
    let trips = [&[Produce(ORDERS, 1)], &trip[..], &[Produce(ORDERS, 0)], &trip[..]];
    assert_no_fault(PAIR, &before, &trips.concat());
}

#[test]
fn the_way_back_of_a_wave_returns_over_its_original_after_a_drill() {
    let late = Group(East, Late);
    let events = [
        Wave(OUT, ORDERS, Trusted),
        Drill(OUT, Group(East, Queue)),
        Resume,
        Switch(HOME, Blocked),
        SelectLate,
        Consume(late),
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn a_recovered_link_learns_that_its_source_had_an_acl_too() {
    let before = [Create(ORDERS), Grant(Read(ORDERS)), Prepare(ORDERS, West)];
    let again = [Revoke(Read(ORDERS)), Grant(Read(ORDERS)), Settle];
    assert_no_fault(PAIR, &before, &[&[Recover(OUT), Resume], &again[..]].concat());
    assert_no_fault(PAIR, &before, &[&[Recover(OUT), Resume, Settle], &again[..]].concat());
}

#[test]
fn the_reverse_link_of_a_way_back_follows_the_first_link() {
    let late = Consume(Group(East, Late));
    let events =
        [Wave(OUT, ORDERS, Trusted), Migrate(OUT, Trusted), Switch(HOME, Trusted), SelectLate, late, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn a_wave_promises_to_carry_no_group_whose_other_topic_has_migrated() {
    let (second, shared) = (Stream(East, B), Consume(Group(East, Shared)));
    let events = [
        Failover(OUT),
        shared,
        Resume,
        Switch(HOME, Trusted),
        Wave(OUT, second, Trusted),
        Migrate(OUT, Trusted),
        Produce(second, 0),
        Wave(HOME, second, Blocked),
    ];
    let mut world = World::new(PAIR);
    world.start(&[Create(ORDERS), Create(second)]).expect("a start");
    events.into_iter().try_for_each(|event| world.play(event)).expect("no fault");
    assert!(world.link_via(Via(East, West, 1)).expect("a third link").carried_groups.is_empty());
}

#[test]
fn a_drilled_way_back_keeps_a_revoked_grant_until_its_revert() {
    let second = Stream(East, B);
    let drill = Drill(HOME, Group(East, Late));
    let events = [
        Wave(OUT, second, Trusted),
        Grant(Join(second)),
        drill,
        Revoke(Join(second)),
        Settle,
        Resume,
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second), Grant(Read(ORDERS))], &events);
}

#[test]
fn a_share_group_stays_if_an_upstream_link_names_it() {
    let edges = [Edge(East, West, Plain), Edge(South, East, Prefixed)];
    let [east, south] = [East, South].map(|site| Create(Stream(site, Audit)));
    let before = [east, Consume(Group(East, Inbox)), south, Configure(Group(South, Inbox))];
    assert_no_fault(&edges, &before, &[Leave(OUT)]);
}

#[test]
fn a_topic_that_returns_under_a_prefix_is_not_its_clusters_own() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Prefixed)];
    let events = [Wave(OUT, ORDERS, Trusted), Create(Stream(East, New)), Settle, Leave(Via(West, East, 1))];
    assert_no_fault(&edges, &[Grant(ReadAll(West)), Create(ORDERS)], &events);
}

#[test]
fn a_ring_reports_a_pattern_that_does_not_return_with_a_new_topic() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Prefixed), Edge(South, East, Prefixed)];
    let events = [Migrate(OUT, Trusted), Create(Stream(East, New)), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn a_revoked_grant_does_not_return_from_a_drilled_third_cluster() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Prefixed), Edge(South, West, Prefixed)];
    let drill = Drill(Via(East, South, 0), Group(East, Late));
    let events = [Switch(OUT, Blocked), drill, Revoke(Join(ORDERS)), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Join(ORDERS))], &events);
}

#[test]
fn a_revoked_grant_does_not_return_from_a_standby_of_the_lost_source() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(South, West, Plain)];
    let before = [Create(ORDERS), Grant(Join(ORDERS)), Prepare(ORDERS, West)];
    assert_no_fault(&edges, &before, &[Failover(OUT), Revoke(Join(ORDERS)), Settle]);
}

#[test]
fn a_revoked_grant_that_two_clusters_had_does_not_return_through_a_ring() {
    let edges = [Edge(East, South, Plain), Edge(West, East, Plain), Edge(South, West, Prefixed)];
    let stream = Stream(West, A);
    let before = [Create(stream), Grant(Join(stream)), Prepare(stream, East)];
    let events =
        [Revoke(Join(stream)), SyncAcls(Via(South, West, 0), Unanswered), Leave(Via(East, South, 0))];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_topic_that_the_standby_creates_for_itself_in_an_outage_stays_there() {
    let before = [Create(ORDERS), Create(Stream(West, A)), Grant(ReadAll(West))];
    let events = [Failover(OUT), Create(Stream(West, New)), Resume, Settle, Switch(HOME, Unasked)];
    assert_no_fault(PAIR, &before, &events);
}

#[test]
fn a_link_is_protected_again_once_a_group_that_a_failover_has_missed_has_run() {
    let job = Consume(Group(East, Job));
    assert_no_fault(PAIR, &[Create(ORDERS)], &[job, Failover(OUT), Resume, Settle, job, Settle]);
}

#[test]
fn a_round_of_the_offset_sync_does_not_hide_a_first_copy() {
    let events = [Switch(OUT, Unasked), Switch(HOME, Unasked), SyncOffsets(OUT, Answered), Settle];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn a_forgotten_producer_is_refused_throughout_a_round_trip() {
    let forgotten = Forgotten(ORDERS);
    let failback = [Produce(ORDERS, 0), Failover(OUT), Resume, forgotten, StrayWrite(HOME)];
    let events =
        [&failback[..], &[Switch(HOME, Unasked), forgotten, Migrate(OUT, Unasked), forgotten]].concat();
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(Write(ORDERS))], &events);
}

#[test]
fn a_later_mirror_strands_no_group_in_a_skipped_history() {
    let shared = Consume(Group(East, Shared));
    let before = [SkipHistory, Create(ORDERS), Create(Stream(East, B)), shared];
    let skip = [Produce(ORDERS, 0), Settle, Produce(ORDERS, 0), Failover(OUT), Resume];
    // The round trip creates a mirror that has skipped nothing itself.
    let trip = [shared, Switch(HOME, Unasked), Switch(OUT, Unasked), Reset(Group(East, Shared))];
    let events = [&skip[..], &trip, &[Switch(HOME, Unasked), shared]].concat();
    assert_no_fault(PAIR, &before, &events);
}

#[test]
fn a_second_failover_can_miss_the_offsets_of_a_restored_topic() {
    let before = [Create(ORDERS), Create(Stream(East, B)), Consume(Group(East, Shared))];
    let events = [Produce(Stream(East, B), 1), Failover(OUT), Resume, Failover(HOME), Resume, Settle];
    assert_no_fault(PAIR, &before, &events);
}

#[test]
fn a_failover_can_miss_the_commits_of_a_group_that_a_wave_has_left_behind() {
    let (second, shared) = (Stream(East, B), Consume(Group(East, Shared)));
    let away = [Produce(second, 0), Switch(OUT, Unasked), Wave(HOME, second, Unasked), shared];
    let events = [&away[..], &[Failover(HOME), Resume, Settle, shared, Settle]].concat();
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second), shared], &events);
}
