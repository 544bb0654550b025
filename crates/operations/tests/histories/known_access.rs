//! The shrunk histories of faults against the rule that who may read a mirror may read its source.

use crate::events::Event::*;
use crate::events::Kind::*;
use crate::events::Rule::*;
use crate::events::Site::*;
use crate::events::Topic::*;
use crate::events::Writers::*;
use crate::events::{Edge, Stream, Via};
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
