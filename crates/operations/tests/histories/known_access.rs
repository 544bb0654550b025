//! The shrunk histories of faults against the rule that who may read a mirror may read its source.

use crate::events::Event::*;
use crate::events::Kind::*;
use crate::events::Requests::*;
use crate::events::Rule::*;
use crate::events::Site::*;
use crate::events::Topic::*;
use crate::events::Writers::*;
use crate::events::{Edge, Group, Reader, Stream, Via};
use crate::known::assert_no_fault;

const PAIR: &[Edge] = &[Edge(East, West, Plain)];
const ORDERS: Stream = Stream(East, A);
const OUT: Via = Via(East, West, 0);
const HOME: Via = Via(West, East, 0);

#[test]
fn the_standbys_auditor_reads_no_mirror_after_a_round_trip() {
    let events = [Switch(OUT, Unasked), Switch(HOME, Unasked), Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(ReadAll(West))], &events);
}

#[test]
fn a_copy_of_a_pattern_opens_nothing_that_its_own_cluster_denies() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadAll(West))], &[Leave(Via(West, South, 0))]);
}

#[test]
fn a_pattern_from_after_a_wave_opens_no_former_source() {
    let second = Stream(East, B);
    let events = [Wave(OUT, second, Unasked), Grant(ReadAll(East)), Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second), Create(Stream(West, A))], &events);
}

#[test]
fn a_revoked_pattern_leaves_the_mirrors_of_the_second_wave() {
    let before = [Create(ORDERS), Create(Stream(East, B)), Grant(ReadFamily(East))];
    assert_no_fault(PAIR, &before, &[Wave(OUT, ORDERS, Unasked), Revoke(ReadFamily(East)), Settle]);
}

#[test]
fn a_reader_whom_the_standby_refuses_gets_in_again_at_home() {
    let before = [Create(ORDERS), Grant(Read(ORDERS)), Grant(Distrust(West, ORDERS))];
    assert_no_fault(PAIR, &before, &[Recover(OUT), Resume, Leave(HOME)]);
}

#[test]
fn the_deletion_of_a_migrated_link_locks_no_reader_out() {
    let (first, edges) = (Via(East, West, 0), [Edge(East, West, Split)]);
    let events = [Migrate(first, Unasked), Dismantle(first), Dismantle(first), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadAll(East)), Create(Stream(West, A))], &events);
}

#[test]
fn a_pattern_waits_for_the_clients_that_have_moved_on() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let events =
        [Switch(OUT, Unasked), Create(Stream(East, New)), Failover(Via(West, South, 0)), Resume, Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn two_links_agree_on_a_pattern_that_only_one_of_them_may_copy() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(West, South, Plain)];
    let events = [Migrate(OUT, Unasked), Create(Stream(East, New)), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn the_copies_of_a_pattern_wait_for_the_clients_that_have_moved_on() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let events = [Switch(OUT, Unasked), Switch(Via(West, South, 0), Unasked), Leave(Via(South, West, 0))];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadAll(East)), Create(Stream(West, A))], &events);
}

#[test]
fn a_topic_that_has_yet_to_go_home_keeps_its_pattern() {
    let events = [Switch(OUT, Unasked), Create(Stream(East, New)), Wave(HOME, ORDERS, Unasked), Leave(HOME)];
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn the_writers_of_a_pattern_can_return_from_a_third_cluster_in_waves() {
    let (edges, new) = ([Edge(East, West, Plain), Edge(West, South, Plain)], Stream(East, New));
    let away = [Failover(OUT), Resume, Create(new), Switch(Via(West, South, 0), Unasked)];
    let events = [&away[..], &[Wave(Via(South, West, 0), new, Unasked), Settle]].concat();
    assert_no_fault(&edges, &[Create(ORDERS), Grant(WriteFamily(East))], &events);
}

#[test]
fn a_revocation_after_the_deletion_of_a_migrated_link_locks_no_reader_out() {
    let events = [Migrate(OUT, Unasked), Dismantle(OUT), Dismantle(OUT), Revoke(ReadFamily(East))];
    assert_no_fault(&[Edge(East, West, Split)], &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn a_topic_that_has_yet_to_go_home_is_treated_like_a_stopped_mirror() {
    let new = Stream(East, New);
    let start = [Switch(OUT, Unasked), Create(new), Wave(HOME, ORDERS, Unasked)];
    for end in [&[Revoke(ReadFamily(East))][..], &[Grant(Join(new)), Leave(HOME)]] {
        assert_no_fault(PAIR, &[Create(ORDERS), Grant(ReadFamily(East))], &[&start, end].concat());
    }
}

#[test]
fn a_topic_that_moved_clients_have_created_does_not_become_the_hosts_own() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Plain)];
    let events = [Switch(OUT, Unasked), Create(Stream(East, New)), Wave(HOME, ORDERS, Unasked), Leave(HOME)];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East)), Create(Stream(West, A))], &events);
}

#[test]
fn a_rebuilt_home_keeps_its_pattern_for_a_new_topic() {
    let before = [Create(ORDERS), Create(Stream(East, B)), Grant(ReadFamily(East))];
    let rebuilt = [Failover(OUT), Rebuild, Resume, Wave(HOME, ORDERS, Unasked)];
    let events = [Failover(HOME), Create(Stream(East, New)), Resume, Settle];
    assert_no_fault(PAIR, &before, &[rebuilt, events].concat());
}

#[test]
fn a_pattern_that_is_newer_than_a_wave_is_named_as_expanded() {
    let second = Stream(East, B);
    let waves = [Wave(OUT, second, Unasked), Grant(ReadFamily(East)), Wave(OUT, ORDERS, Unasked)];
    let events = [&waves[..], &[Create(Stream(East, New)), Settle]].concat();
    assert_no_fault(PAIR, &[Create(ORDERS), Create(second)], &events);
}

#[test]
fn a_write_pattern_returns_from_a_third_cluster_also_for_a_new_topic() {
    let (edges, further) = ([Edge(East, West, Plain), Edge(West, South, Plain)], Via(West, South, 0));
    let trip = [Switch(OUT, Unasked), Switch(further, Unasked), Switch(Via(South, West, 0), Unasked)];
    let events = [&trip[..], &[Create(Stream(East, New)), Settle]].concat();
    assert_no_fault(&edges, &[Create(ORDERS), Grant(WriteFamily(East))], &events);
}

#[test]
fn a_new_topic_from_a_third_cluster_ends_no_pattern() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain), Edge(South, West, Plain)];
    let events =
        [Switch(OUT, Unasked), Wave(Via(West, South, 0), ORDERS, Unasked), Create(Stream(East, New)), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(ReadFamily(East))], &events);
}

#[test]
fn a_drill_brings_no_revoked_grant_to_a_second_standby() {
    let edges = [Edge(East, West, Prefixed), Edge(East, South, Prefixed), Edge(West, South, Plain)];
    let events = [Drill(OUT, Group(South, Reader::Shared)), Revoke(Write(ORDERS)), Settle];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Write(ORDERS))], &events);
}

#[test]
fn the_copy_of_a_pattern_stays_on_the_mirror_of_a_parallel_way_back() {
    let (edges, theirs) = ([Edge(East, West, Plain), Edge(West, East, Plain)], Stream(West, B));
    let before = [Create(ORDERS), Grant(ReadAll(East)), Create(theirs), Create(Stream(West, Audit))];
    let drilled =
        [Switch(OUT, Unasked), Wave(HOME, theirs, Unasked), Drill(OUT, Group(East, Reader::Queue)), Resume];
    assert_no_fault(&edges, &before, &[&drilled[..], &[Failover(HOME), Resume, Settle]].concat());
}

#[test]
fn a_former_source_denies_whom_its_own_source_denies() {
    let edges = [
        Edge(East, West, Plain),
        Edge(East, South, Prefixed),
        Edge(West, East, Plain),
        Edge(South, East, Plain),
    ];
    let before = [Create(Stream(West, B)), Grant(ReadAll(West)), Create(Stream(South, A))];
    let tour = [Via(South, East, 0), OUT, HOME, Via(East, South, 1)].map(|via| Switch(via, Unasked));
    assert_no_fault(&edges, &before, &[&tour[..], &[Settle]].concat());
}

#[test]
fn the_origins_pattern_opens_no_mirror_of_a_parallel_link() {
    let edges = [
        Edge(East, South, Prefixed),
        Edge(West, South, Plain),
        Edge(South, East, Plain),
        Edge(South, West, Prefixed),
    ];
    let moves = [Failover(Via(West, South, 0)), Resume, Switch(Via(South, East, 0), Unasked)];
    let events = [&moves[..], &[Grant(ReadAll(East)), Settle]].concat();
    assert_no_fault(&edges, &[Create(Stream(West, A)), Create(Stream(South, Audit))], &events);
}

#[test]
fn a_topic_that_the_clients_have_left_behind_keeps_its_writers() {
    let events = [
        Wave(OUT, ORDERS, Unasked),
        Create(Stream(East, New)),
        Switch(HOME, Unasked),
        Revoke(WriteFamily(East)),
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(WriteFamily(East))], &events);
}

#[test]
fn a_former_host_brings_no_revoked_pattern_to_a_third_cluster() {
    let edges = [(East, West), (East, South), (West, East), (West, South), (South, East), (South, West)];
    let trip = [Switch(Via(West, South, 0), Unasked), Migrate(Via(South, West, 0), Unasked)];
    assert_no_fault(
        &edges.map(|(from, to)| Edge(from, to, Plain)),
        &[Create(ORDERS), Create(Stream(West, A)), Grant(WriteFamily(West))],
        &[trip, [Revoke(WriteFamily(West)), Settle]].concat(),
    );
}

#[test]
fn a_revoked_write_grant_sends_no_topic_of_the_standby_home() {
    let before = [Create(ORDERS), Create(Stream(West, A)), Grant(WriteFamily(West))];
    assert_no_fault(
        PAIR,
        &before,
        &[Recover(OUT), Create(Stream(West, New)), Resume, Revoke(WriteFamily(West)), Settle],
    );
}

#[test]
fn a_drill_in_a_chain_brings_no_revoked_pattern_to_a_second_standby() {
    let edges = [
        Edge(East, West, Plain),
        Edge(West, South, Plain),
        Edge(North, East, Prefixed),
        Edge(North, South, Prefixed),
    ];
    let events = [Drill(OUT, Group(West, Reader::Shared)), Revoke(WriteFamily(North)), Resume];
    assert_no_fault(&edges, &[Create(Stream(North, A)), Grant(WriteFamily(North))], &events);
}

#[test]
fn the_writers_of_a_new_topic_can_return_from_a_third_cluster() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(West, South, Plain)];
    let left = [Switch(OUT, Unasked), Create(Stream(East, New)), Wave(HOME, ORDERS, Unasked)];
    let events = [&left[..], &[Switch(Via(West, South, 0), Unasked), Settle]].concat();
    assert_no_fault(&edges, &[Create(ORDERS), Grant(WriteFamily(East))], &events);
}

#[test]
fn a_drill_at_home_takes_no_grant_from_a_former_host() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain)];
    let away = [Switch(OUT, Unasked), Switch(Via(West, South, 0), Unasked)];
    let events = [away, [Drill(HOME, Group(East, Reader::Job)), Settle]].concat();
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Read(ORDERS))], &events);
}

#[test]
fn a_hosts_deny_stays_when_a_link_takes_one_topic_home_and_another_out() {
    let (edges, out) = ([Edge(East, West, Plain), Edge(West, East, Plain)], Wave(OUT, ORDERS, Unasked));
    let before =
        [Create(ORDERS), Create(Stream(East, B)), Create(Stream(West, A)), Grant(Distrust(West, ORDERS))];
    let events =
        [out, Drill(OUT, Group(East, Reader::Job)), Grant(Read(ORDERS)), Resume, Switch(HOME, Unasked)];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_reader_whom_the_origin_refuses_loses_nothing_in_a_copy_of_a_copy() {
    let left = [Grant(Hide(ORDERS)), Wave(Via(East, South, 0), ORDERS, Unasked)];
    let events = [&left[..], &[Grant(ReadFamily(East)), Revoke(Hide(ORDERS)), Settle]].concat();
    assert_no_fault(&[Edge(East, West, Plain), Edge(East, South, Plain)], &[Create(ORDERS)], &events);
}

#[test]
fn a_write_pattern_returns_with_a_topic_that_was_born_in_a_third_cluster() {
    let (on, back) = (Via(West, South, 0), Via(South, West, 0));
    let away = [Switch(OUT, Unasked), Wave(on, ORDERS, Unasked), Create(Stream(East, New))];
    let events = [&away[..], &[Switch(on, Unasked), Switch(back, Unasked), Settle]].concat();
    let before = [Create(ORDERS), Grant(WriteFamily(East)), Create(Stream(West, A))];
    assert_no_fault(&[Edge(East, West, Plain), Edge(West, South, Plain)], &before, &events);
}

#[test]
fn the_deny_of_a_former_host_does_not_come_home_through_a_third_cluster() {
    let pairs = [(East, West), (East, South), (West, East), (West, South), (South, West)];
    let before = [Create(ORDERS), Create(Stream(West, A)), Grant(Distrust(South, ORDERS))];
    let events = [
        Switch(Via(East, South, 0), Unasked),
        Grant(Read(ORDERS)),
        Failover(Via(South, East, 0)),
        Resume,
        Switch(OUT, Unasked),
        Leave(HOME),
    ];
    assert_no_fault(&pairs.map(|(from, to)| Edge(from, to, Plain)), &before, &events);
}

#[test]
fn the_part_of_a_withheld_grant_ends_with_it_after_a_parallel_link_is_deleted() {
    let new = Stream(East, New);
    let events = [
        Create(new),
        Grant(Write(new)),
        Migrate(OUT, Unasked),
        Revoke(Write(new)),
        Dismantle(OUT),
        Dismantle(OUT),
        Settle,
    ];
    assert_no_fault(&[Edge(East, West, Split)], &[Create(ORDERS)], &events);
}

#[test]
fn a_new_pattern_opens_no_former_source_whose_original_link_is_deleted() {
    let events = [
        Wave(OUT, ORDERS, Unasked),
        Migrate(OUT, Unasked),
        Dismantle(OUT),
        Dismantle(OUT),
        Grant(ReadFamily(East)),
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn the_clients_of_a_deleted_mirror_keep_the_pattern_for_their_new_topic() {
    let events = [
        Switch(OUT, Unasked),
        Wave(HOME, ORDERS, Unasked),
        Migrate(OUT, Unasked),
        Dismantle(OUT),
        Switch(HOME, Unasked),
        Drill(OUT, Group(East, Reader::Queue)),
        Resume,
        Create(Stream(East, New)),
        Settle,
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B)), Grant(ReadFamily(East))], &events);
}

#[test]
fn a_withdrawn_write_pattern_reaches_the_end_of_a_chain() {
    let edges = [Edge(East, South, Plain), Edge(East, North, Plain), Edge(West, East, Plain)];
    let before = [Create(Stream(East, B)), Create(Stream(West, A)), Grant(WriteFamily(West))];
    let events = [
        Switch(HOME, Unasked),
        Wave(Via(East, South, 0), Stream(West, A), Unasked),
        Create(Stream(West, New)),
        Switch(Via(East, South, 0), Unasked),
        Leave(Via(East, North, 0)),
    ];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_pattern_that_only_a_parallel_link_has_copied_stays_for_the_new_topics_of_moved_clients() {
    let events = [
        Grant(ReadFamily(East)),
        SyncAcls(Via(East, West, 1), Answered),
        Failover(OUT),
        Resume,
        Create(Stream(East, New)),
        Settle,
    ];
    assert_no_fault(&[Edge(East, West, Split)], &[Create(ORDERS)], &events);
}

#[test]
fn no_link_deletes_a_revoked_deny_that_another_needs_against_a_reader() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(South, West, Plain)];
    let events = [
        Wave(Via(East, South, 0), ORDERS, Unasked),
        SyncOffsets(Via(South, West, 0), Unanswered),
        Grant(Hide(ORDERS)),
        Grant(ReadFamily(East)),
        Revoke(Hide(ORDERS)),
        Settle,
    ];
    assert_no_fault(&edges, &[Create(ORDERS)], &events);
}

#[test]
fn a_grant_returns_to_its_cluster_for_a_copy_that_an_upstream_link_has_renamed() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Prefixed), Edge(South, West, Plain)];
    let new = Stream(East, New);
    let events = [
        Drill(OUT, Group(South, Reader::Shared)),
        Create(new),
        Settle,
        Resume,
        Failover(OUT),
        Grant(Read(new)),
        Resume,
        Leave(Via(South, West, 0)),
    ];
    assert_no_fault(&edges, &[Create(ORDERS)], &events);
}

#[test]
fn the_way_back_leaves_the_topics_of_a_deleted_link_from_a_third_cluster() {
    let (third, second) = (Via(South, West, 0), Stream(South, B));
    let events = [
        Migrate(third, Unasked),
        Dismantle(third),
        Grant(Read(second)),
        Dismantle(third),
        Switch(OUT, Unasked),
        Dismantle(third),
        Settle,
    ];
    let before = [Create(ORDERS), Create(Stream(South, A)), Create(second)];
    assert_no_fault(&[Edge(East, West, Plain), Edge(South, West, Plain)], &before, &events);
}

#[test]
fn a_grant_whose_revocation_a_drill_has_missed_does_not_travel_down_a_chain() {
    let edges = [
        Edge(East, West, Plain),
        Edge(South, East, Plain),
        Edge(North, West, Prefixed),
        Edge(North, South, Prefixed),
    ];
    let events =
        [Revoke(WriteFamily(North)), Drill(Via(North, South, 0), Group(North, Reader::Shared)), Resume];
    assert_no_fault(&edges, &[Create(Stream(North, A)), Grant(WriteFamily(North))], &events);
}

#[test]
fn a_grant_that_a_deleted_link_has_left_under_another_name_keeps_no_mirror_open() {
    let edges = [
        Edge(East, West, Plain),
        Edge(West, East, Plain),
        Edge(South, East, Plain),
        Edge(South, West, Prefixed),
    ];
    let (stream, opposite) = (Stream(South, B), Via(West, East, 0));
    let events = [
        Switch(Via(South, East, 0), Unasked),
        Switch(Via(East, South, 0), Unasked),
        Migrate(opposite, Unasked),
        Dismantle(opposite),
        Grant(Write(stream)),
        Weeks,
        Dismantle(opposite),
        Revoke(Write(stream)),
        Settle,
    ];
    assert_no_fault(&edges, &[Create(Stream(West, A)), Create(stream)], &events);
}

#[test]
fn a_topic_that_the_failback_of_a_parallel_link_has_skipped_stays_behind() {
    let home = Via(West, East, 0);
    let events = [
        Wave(OUT, ORDERS, Unasked),
        Migrate(OUT, Unasked),
        Failover(home),
        Resume,
        Failover(Via(East, West, 1)),
        Create(Stream(West, New)),
        Resume,
        Leave(home),
    ];
    let before = [Create(ORDERS), Create(Stream(East, B)), Create(Stream(West, A))];
    assert_no_fault(&[Edge(East, West, Plain)], &before, &events);
}

#[test]
fn a_pattern_whose_creation_got_no_response_follows_its_revocation_after_a_round_trip() {
    let events = [
        Grant(ReadFamily(East)),
        SyncAcls(OUT, crate::events::Requests::Unanswered),
        Failover(OUT),
        Resume,
        Switch(Via(West, East, 0), Unasked),
        Revoke(ReadFamily(East)),
        Failover(OUT),
    ];
    assert_no_fault(&[Edge(East, West, Plain)], &[SkipHistory, Create(ORDERS)], &events);
}

#[test]
fn a_part_of_a_write_grant_whose_request_had_no_response_is_revoked_with_it() {
    assert_no_fault(
        &[Edge(East, West, Plain)],
        &[Create(Stream(East, A)), Grant(Write(Stream(East, A)))],
        &[
            Switch(Via(East, West, 0), Unasked),
            Recover(Via(West, East, 0)),
            Resume,
            SyncAcls(Via(East, West, 0), Unanswered),
            Grant(Read(Stream(East, A))),
            Revoke(Write(Stream(East, A))),
            Revoke(Read(Stream(East, A))),
            Settle,
        ],
    );
}

const CHAIN: &[Edge] = &[Edge(East, West, Plain), Edge(West, South, Plain)];

#[test]
fn a_revoked_pattern_leaves_a_topic_that_no_link_has_selected() {
    assert_no_fault(
        CHAIN,
        &[Create(ORDERS), Grant(ReadFamily(East))],
        &[
            ToggleNew,
            Switch(OUT, Unasked),
            Create(Stream(East, New)),
            Switch(Via(West, South, 0), Unasked),
            Revoke(ReadFamily(East)),
        ],
    );
}

#[test]
fn the_copy_of_a_deny_outlasts_its_lost_cluster() {
    assert_no_fault(
        CHAIN,
        &[Create(ORDERS), Grant(Read(ORDERS)), Grant(Distrust(West, ORDERS))],
        &[Migrate(OUT, Unasked), Dismantle(OUT), Failover(Via(West, South, 0)), Rebuild, Weeks],
    );
}

#[test]
fn the_standbys_auditor_reads_nothing_in_a_drill() {
    let events = [Drill(OUT, Group(East, Reader::Job)), Settle, Resume, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(ReadAll(West))], &events);
}

#[test]
fn the_homes_auditor_reads_a_topic_from_abroad_once_its_clients_have_arrived() {
    assert_no_fault(
        &[Edge(East, West, Plain), Edge(West, East, Plain)],
        &[Create(ORDERS), Grant(ReadAll(East)), Create(Stream(West, A))],
        &[Switch(OUT, Unasked), Create(Stream(East, New)), Leave(HOME)],
    );
}

#[test]
fn a_drill_of_the_way_back_opens_no_topic_from_abroad() {
    let drill = Drill(HOME, Group(East, Reader::Job));
    let events = [Switch(OUT, Unasked), Create(Stream(East, New)), Settle, drill, Settle, Resume, Settle];
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(ReadAll(East))], &events);
}
