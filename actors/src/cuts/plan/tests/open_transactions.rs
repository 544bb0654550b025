//! The planner with parts that were read while they were open.

use super::*;

/// Producer 8 has an open record at offset 10 of log 0.
fn with_open_part() -> Planner {
    let mut planner = warmed_up();
    planner.on_uncommitted_read(&at(0), 13);
    planner.on_transactional_batch(&at(0), 8, 10..11, Vec::new());
    planner.advance(&at(0), 13);
    planner
}

#[test]
fn a_commit_behind_an_open_transaction_is_in_the_next_cut() {
    let mut planner = with_open_part();
    prepare(&mut planner, &[("t", 0)]).unwrap();
    planner.on_state("app", TransactionState::CompleteCommit, true).unwrap();
    planner.on_transactional_batch(&at(0), 7, 11..12, Vec::new());
    planner.on_commit_marker(&at(0), (7, 0), 12);
    assert_eq!(planner.finish_round(), Ok(Some(5)));
    assert_eq!(planner.cut(&at(0)), (12, vec![Range { start: 10, end: 11 }]));
    assert!(planner.outcomes(&at(0)).is_open_at_limit);
}

#[test]
fn a_removal_behind_an_open_part_ends_the_term() {
    assert!(with_open_part().on_removal(&at(0)).unwrap_err().contains("offset 10 of t[0]"));
}

#[test]
fn a_commit_that_has_consumed_an_open_record_waits_for_it() {
    let mut planner = with_open_part();
    prepare(&mut planner, &[(CONSUMER_OFFSETS, 3)]).unwrap();
    planner.on_state("app", TransactionState::CompleteCommit, true).unwrap();
    planner.on_transactional_batch(&at(OFFSETS), 7, 10..11, vec![commit("g", 10, 11)]);
    planner.on_commit_marker(&at(OFFSETS), (7, 0), 11);
    assert_eq!(planner.finish_round(), Ok(None));
    assert_eq!(planner.obstacle(), Some(describe_open(&at(0), 10)));
}

#[test]
fn an_abort_stays_listed_across_terms_until_the_mirror_has_passed_it() {
    let mut first = with_open_part();
    first.on_abort_marker(&at(0), 8, 20);
    let mut next = planner(|_| 15);
    next.inherit_outcomes(&at(0), &first.outcomes(&at(0)));
    next.on_mirrored(&at(0), 14);
    assert_eq!(next.outcomes(&at(0)).aborted[0].offsets, 10..15);
    next.on_mirrored(&at(0), 15);
    assert_eq!(next.outcomes(&at(0)), catalog::cuts::Outcomes { known_from: 15, ..Default::default() });
}
