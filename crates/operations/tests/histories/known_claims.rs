//! The shortest histories in which a link has claimed more than its failover gave.

use crate::events::Event::*;
use crate::events::Kind::*;
use crate::events::Mishap::*;
use crate::events::Reader::*;
use crate::events::Requests::*;
use crate::events::Rule::*;
use crate::events::Site::*;
use crate::events::Topic::*;
use crate::events::Writers::*;
use crate::events::{Edge, Group, Stream, Via};
use crate::known::assert_no_fault;

const PAIR: &[Edge] = &[Edge(East, West, Plain)];
const FAN_OUT: &[Edge] = &[Edge(East, West, Plain), Edge(East, South, Plain)];
const CHAIN: &[Edge] = &[Edge(East, West, Plain), Edge(West, South, Plain)];
const ORDERS: Stream = Stream(East, A);
const OUT: Via = Via(East, West, 0);
const JOB: Group = Group(East, Job);

#[test]
fn a_deny_of_the_destination_ends_the_protection() {
    assert_no_fault(PAIR, &[Create(ORDERS), Grant(Read(ORDERS))], &[Trial(OUT, Deny(ORDERS))]);
}

#[test]
fn a_stray_commit_ends_the_protection() {
    let queue = Group(East, Queue);
    let events = [Trial(OUT, Stray(JOB)), Consume(JOB), Trial(OUT, Stray(JOB)), Trial(OUT, Stray(queue))];
    assert_no_fault(PAIR, &[Create(ORDERS), Consume(queue)], &events);
}

#[test]
fn no_standby_is_protected_after_the_clients_have_left_with_another() {
    assert_no_fault(FAN_OUT, &[Create(ORDERS)], &[Trial(OUT, Departure)]);
    let events = [Migrate(OUT, Trusted), Settle, Dismantle(OUT), Settle, Dismantle(OUT), Settle];
    assert_no_fault(FAN_OUT, &[Create(ORDERS)], &events);
}

#[test]
fn a_drill_leaves_another_standby_protected_and_not_the_end_of_its_chain() {
    for edges in [FAN_OUT, CHAIN] {
        assert_no_fault(edges, &[Create(ORDERS)], &[Drill(OUT, JOB), Settle, Resume, Settle]);
    }
}

#[test]
fn a_share_group_that_cannot_get_its_config_ends_the_protection() {
    let edges = [Edge(East, West, Prefixed), Edge(West, East, Prefixed)];
    let [east, west] = [East, West].map(|site| Create(Stream(site, Audit)));
    assert_no_fault(&edges, &[east, Configure(Group(East, Inbox)), west, Consume(Group(West, Inbox))], &[]);
}

#[test]
fn a_deny_at_home_ends_the_protection_of_a_recovered_way_back() {
    let before = [Create(ORDERS), Grant(Read(ORDERS)), Prepare(ORDERS, West)];
    assert_no_fault(PAIR, &before, &[Recover(OUT), Resume, Trial(Via(West, East, 0), Deny(ORDERS))]);
}

#[test]
fn a_stray_start_ends_the_protection_after_a_hasty_failover() {
    let queue = Group(East, Queue);
    let events = [Consume(queue), Recover(OUT), Resume, Trial(Via(West, East, 0), Stray(queue))];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn a_drill_does_not_hide_a_share_group_that_lacks_its_config() {
    let edges = [Edge(East, West, Prefixed), Edge(West, East, Prefixed)];
    let [east, west] = [East, West].map(|site| Create(Stream(site, Audit)));
    let before = [east, Configure(Group(East, Inbox)), west, Consume(Group(West, Inbox))];
    assert_no_fault(&edges, &before, &[Drill(Via(West, East, 0), JOB), Settle]);
}

const PAIR_AND_THIRD: &[Edge] = &[Edge(East, West, Plain), Edge(West, East, Plain), Edge(South, East, Plain)];

#[test]
fn a_grant_from_a_third_cluster_goes_home_over_an_operators_link() {
    let stream = Stream(South, A);
    let [there, onward] = [Via(South, East, 0), Via(East, West, 0)].map(|via| Switch(via, Trusted));
    let events = [there, onward, Grant(Join(stream)), Settle];
    assert_no_fault(PAIR_AND_THIRD, &[Create(Stream(West, A)), Create(stream)], &events);
}

#[test]
fn a_grant_from_a_third_cluster_goes_home_after_its_clients_have_left_that_cluster() {
    let stream = Stream(South, A);
    let events = [
        Switch(Via(South, East, 0), Trusted),
        Failover(Via(East, West, 0)),
        Resume,
        Grant(Join(stream)),
        Switch(Via(West, East, 0), Trusted),
    ];
    assert_no_fault(PAIR_AND_THIRD, &[Create(Stream(West, A)), Create(stream)], &events);
}

#[test]
fn a_way_back_carries_a_write_pattern_that_another_link_has_withheld() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Plain)];
    let second = Stream(East, B);
    let before = [Create(ORDERS), Create(second), Grant(WriteFamily(East)), Create(Stream(West, A))];
    let events = [
        Wave(OUT, second, Trusted),
        Migrate(OUT, Blocked),
        Switch(Via(West, East, 0), Trusted),
        Leave(Via(East, West, 1)),
    ];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_writer_of_a_stream_that_has_returned_under_a_prefix_keeps_its_access() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Prefixed), Edge(South, East, Plain)];
    let before = [Create(ORDERS), Create(Stream(South, A)), Grant(WriteFamily(South))];
    let events = [
        Failover(Via(South, East, 0)),
        Resume,
        Create(Stream(South, New)),
        Wave(OUT, ORDERS, Trusted),
        Switch(Via(East, South, 1), Blocked),
        Switch(Via(South, East, 0), Trusted),
    ];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_second_standby_gets_a_group_grant_that_was_made_between_two_waves() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(West, South, Plain)];
    let moving = Stream(East, B);
    let before = [Create(Stream(East, A)), Create(moving), Create(Stream(West, A))];
    let trip = [Failover(Via(East, West, 0)), Resume, Switch(Via(West, East, 0), Trusted)];
    let wave = [Wave(Via(East, West, 0), moving, Blocked), Grant(Join(moving)), Settle];
    assert_no_fault(&edges, &before, &[&[Switch(Via(West, South, 0), Trusted)], &trip[..], &wave].concat());
}

#[test]
fn a_group_grant_follows_its_topic_around_a_ring_that_a_way_back_has_shortened() {
    let edges = [
        Edge(East, South, Plain),
        Edge(West, East, Plain),
        Edge(South, West, Prefixed),
        Edge(North, South, Prefixed),
    ];
    let (moving, audit) = (Stream(East, B), Stream(North, Audit));
    let events = [Wave(Via(East, South, 0), moving, Blocked), Grant(Join(audit)), Settle];
    assert_no_fault(&edges, &[Create(moving), Create(audit)], &events);
}

#[test]
fn a_ring_reports_a_pattern_that_does_not_return_under_an_earlier_links_prefix() {
    let edges = [Edge(East, West, Plain), Edge(West, South, Plain), Edge(South, East, Prefixed)];
    assert_no_fault(
        &edges,
        &[Create(Stream(West, A)), Grant(ReadFamily(West))],
        &[
            Wave(Via(West, South, 0), Stream(West, A), Trusted),
            Create(Stream(West, New)),
            Settle,
            Leave(Via(East, West, 0)),
        ],
    );
}

#[test]
fn a_commit_that_is_synced_back_to_a_mirror_may_be_ahead_of_its_source() {
    assert_no_fault(
        &[
            Edge(West, East, Plain),
            Edge(West, South, Prefixed),
            Edge(South, East, Plain),
            Edge(South, West, Prefixed),
        ],
        &[Create(Stream(West, A)), Create(Stream(South, A))],
        &[
            Consume(Group(West, Visitor(South))),
            Switch(Via(West, East, 0), Trusted),
            Switch(Via(South, East, 0), Blocked),
            Produce(Stream(South, A), 0),
            Switch(Via(East, West, 0), Trusted),
            Consume(Group(West, Visitor(South))),
            Settle,
        ],
    );
}

#[test]
fn a_mirror_that_returns_to_its_home_through_a_third_cluster_is_not_protected() {
    let edges = [
        Edge(East, West, Plain),
        Edge(East, South, Prefixed),
        Edge(West, South, Plain),
        Edge(South, West, Plain),
    ];
    let events = [
        Switch(OUT, Trusted),
        Drill(Via(South, West, 0), Group(East, Visitor(East))),
        Resume,
        Switch(Via(West, South, 0), Trusted),
        Grant(Write(ORDERS)),
        Settle,
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Create(Stream(East, Audit))], &events);
}

#[test]
fn a_mirror_that_returns_to_its_home_over_the_opposite_link_is_not_protected() {
    let edges = [Edge(East, West, Plain), Edge(West, East, Prefixed)];
    let events = [
        Wave(OUT, ORDERS, Trusted),
        Create(Stream(East, New)),
        Failover(OUT),
        Resume,
        Switch(Via(West, East, 0), Blocked),
        Switch(OUT, Trusted),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn a_revoked_deny_does_not_return_from_a_drilled_standby() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(South, West, Plain)];
    let hidden = Stream(East, B);
    let before = [Create(hidden), Grant(ReadFamily(East)), Grant(Hide(hidden))];
    let events = [Drill(Via(East, South, 0), Group(West, Inbox)), Revoke(Hide(hidden)), Settle];
    assert_no_fault(&edges, &before, &events);
}

#[test]
fn a_chain_states_a_lower_bound_while_its_upstream_link_may_lack_topics() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Plain), Edge(West, East, Plain)];
    let (moving, back) = (Stream(East, B), Via(West, East, 0));
    let events = [
        Switch(OUT, Trusted),
        Wave(back, moving, Trusted),
        Migrate(back, Blocked),
        Wave(OUT, moving, Trusted),
        Leave(Via(East, South, 0)),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Create(moving)], &events);
}

#[test]
fn a_drill_keeps_no_revoked_deny_on_the_mirror_of_a_parallel_link() {
    let hidden = Stream(East, B);
    let before = [Create(ORDERS), Create(hidden), Grant(ReadFamily(East)), Grant(Hide(hidden))];
    let events = [Drill(OUT, Group(East, Shared)), Revoke(Hide(hidden)), Settle];
    assert_no_fault(&[Edge(East, West, Split)], &before, &events);
}

#[test]
fn a_reader_that_starts_with_a_reset_at_the_standby_is_a_newcomer() {
    let (visitor, back) = (Group(West, Visitor(East)), Via(West, East, 0));
    let events = [
        Switch(OUT, Trusted),
        Reset(visitor),
        Wave(back, ORDERS, Trusted),
        Switch(back, Trusted),
        Consume(visitor),
        Wave(OUT, Stream(East, B), Trusted),
    ];
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn a_reader_of_a_rebuilt_cluster_resumes_from_the_copy_of_its_offsets() {
    let read = Consume(Group(West, Visitor(East)));
    let events = [Switch(OUT, Trusted), read, Weeks, Failover(Via(West, East, 0)), Rebuild, Resume, read];
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn a_failover_in_the_middle_of_a_chain_ends_the_protection_of_its_end() {
    let edges = [
        Edge(East, West, Prefixed),
        Edge(West, South, Prefixed),
        Edge(South, West, Prefixed),
        Edge(South, North, Plain),
    ];
    assert_no_fault(&edges, &[Create(ORDERS)], &[Failover(Via(West, South, 0)), Settle]);
}

#[test]
fn a_former_home_brings_no_revoked_grant_to_the_mirror_of_another_link() {
    let edges = [
        Edge(East, West, Plain),
        Edge(East, South, Plain),
        Edge(West, East, Plain),
        Edge(West, South, Plain),
    ];
    let events = [
        Switch(OUT, Blocked),
        Migrate(Via(West, East, 0), Trusted),
        Revoke(Read(ORDERS)),
        Leave(Via(East, South, 0)),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Read(ORDERS))], &events);
}

#[test]
fn a_write_grant_whose_request_had_no_response_leaves_a_later_mirror() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Prefixed), Edge(West, South, Prefixed)];
    let events = [
        Drill(OUT, JOB),
        Resume,
        SyncAcls(Via(West, South, 0), Unanswered),
        Switch(OUT, Blocked),
        Switch(Via(West, East, 0), Blocked),
    ];
    assert_no_fault(&edges, &[Create(ORDERS), Grant(Write(ORDERS))], &events);
}

#[test]
fn a_revert_undoes_the_drill_of_a_group_that_a_failover_has_missed() {
    let home = Via(West, East, 0);
    let missed = [Produce(ORDERS, 0), Consume(JOB), Failover(OUT), Resume, Produce(ORDERS, 1), Settle];
    let events = [&missed[..], &[Drill(home, JOB), Resume, Settle, Leave(home)]].concat();
    assert_no_fault(PAIR, &[Create(ORDERS)], &events);
}

#[test]
fn no_commit_goes_back_to_a_mirror_whose_link_would_overwrite_it() {
    let edges = [Edge(East, West, Plain), Edge(East, South, Prefixed), Edge(South, East, Prefixed)];
    let reads = Consume(Group(South, Visitor(East)));
    assert_no_fault(
        &edges,
        &[Create(ORDERS)],
        &[reads, Produce(ORDERS, 0), Switch(OUT, Unasked), reads, Settle],
    );
}

#[test]
fn a_carried_group_follows_the_source_after_a_failover_has_missed_its_last_commit() {
    let (reads, home) = (Consume(Group(East, Shared)), Via(West, East, 0));
    let wave = [Wave(OUT, ORDERS, Unasked), Settle, Produce(ORDERS, 1), Copy(home), reads];
    let events = [wave, [Failover(OUT), Produce(ORDERS, 1), reads, Resume, Settle]].concat();
    assert_no_fault(PAIR, &[Create(ORDERS), Create(Stream(East, B)), reads], &events);
}

#[test]
fn a_missed_group_is_no_own_reader_although_another_link_has_copied_it() {
    let (shared, home) = (Group(East, Shared), Via(West, East, 0));
    let missed = [Consume(shared), Failover(OUT), Resume, Produce(ORDERS, 0), Settle];
    let events =
        [&missed[..], &[Drill(home, shared), Resume, Switch(Via(East, West, 1), Unasked), Settle]].concat();
    assert_no_fault(&[Edge(East, West, Split)], &[Create(ORDERS), Create(Stream(East, B))], &events);
}

#[test]
fn commits_go_back_to_a_source_that_a_migration_has_promoted() {
    let edges = [
        Edge(East, West, Plain),
        Edge(East, South, Prefixed),
        Edge(West, East, Plain),
        Edge(South, East, Prefixed),
    ];
    let events = [
        Switch(OUT, Unasked),
        Migrate(Via(West, East, 0), Unasked),
        Failover(Via(East, South, 0)),
        Consume(JOB),
        Resume,
    ];
    assert_no_fault(&edges, &[Create(ORDERS)], &events);
}

#[test]
fn a_way_back_reports_the_users_that_it_leaves_in_a_topics_possible_home() {
    let (opposite, guest) = (Via(West, East, 0), Stream(West, A));
    let events = [
        Failover(OUT),
        Resume,
        Wave(opposite, guest, Blocked),
        Migrate(OUT, Trusted),
        Grant(ReadAll(East)),
        Failover(opposite),
        Resume,
        Settle,
    ];
    assert_no_fault(
        &[Edge(East, West, Plain), Edge(West, East, Plain)],
        &[Create(ORDERS), Create(guest)],
        &events,
    );
}

#[test]
fn a_group_that_has_moved_before_the_last_wave_keeps_its_rewind() {
    let (out, shared) = (Via(West, South, 0), Group(West, Shared));
    let (first, second) = (Stream(West, A), Stream(West, B));
    let before = [Create(ORDERS), Create(first), Create(second), Consume(shared)];
    let events =
        [Wave(out, second, Unasked), Wave(out, first, Unasked), Reset(shared), Leave(Via(South, West, 0))];
    assert_no_fault(CHAIN, &before, &events);
}

#[test]
fn a_carried_group_waits_for_no_topic_of_another_link() {
    let edges = &[
        Edge(East, West, Plain),
        Edge(East, South, Prefixed),
        Edge(West, South, Plain),
        Edge(South, West, Prefixed),
    ];
    assert_no_fault(
        edges,
        &[
            Create(Stream(East, A)),
            Create(Stream(West, A)),
            Create(Stream(West, B)),
            Consume(Group(West, Shared)),
            Create(Stream(South, A)),
        ],
        &[
            Switch(Via(West, South, 0), Trusted),
            Wave(Via(South, West, 1), Stream(West, A), Trusted),
            Switch(Via(East, West, 0), Trusted),
            Produce(Stream(West, A), 1),
            Consume(Group(West, Shared)),
            Failover(Via(South, West, 1)),
            Resume,
            Consume(Group(West, Shared)),
            Switch(Via(West, East, 0), Trusted),
        ],
    );
}

#[test]
fn a_copy_that_returns_under_a_prefix_is_not_protected_behind_a_drill() {
    assert_no_fault(
        &[Edge(East, South, Prefixed), Edge(South, East, Plain)],
        &[Create(Stream(South, A))],
        &[
            Switch(Via(South, East, 0), Unasked),
            Create(Stream(South, New)),
            Switch(Via(East, South, 1), Unasked),
            Drill(Via(South, East, 0), Group(South, Queue)),
            Weeks,
        ],
    );
}

#[test]
fn a_way_back_reports_the_auditor_that_its_failover_leaves_in_a_possible_home() {
    assert_no_fault(
        &[Edge(East, West, Plain), Edge(West, East, Plain)],
        &[Create(Stream(East, A)), Create(Stream(East, B)), Create(Stream(West, A))],
        &[
            Wave(Via(East, West, 0), Stream(East, A), Unasked),
            Grant(ReadAll(East)),
            Migrate(Via(East, West, 0), Unasked),
            Switch(Via(West, East, 0), Unasked),
            Leave(Via(East, West, 1)),
        ],
    );
}
