//! Tests where a mirror may start and which records it may delete.

use broker::Cluster;

use super::*;

fn violations_in(
    mirrors: &MirrorModels,
    invariants: &mut [Box<dyn Invariant>],
    history: &mut SourceHistory,
    (source, mirror): (&Cluster, &Cluster),
) -> Vec<&'static str> {
    check_logs_with(mirrors, invariants, history, source, mirror)
}

#[test]
fn mirror_may_start_later_if_configured() {
    let source = cluster(&[&["a", "b"], &["c"]]);
    let mirror = cluster(&[]);
    fill(&mirror, 0, 2);
    append(&mirror, &["c"]);
    cut(&mirror, 2);
    let both = (&source, &mirror);
    let begins = |offset| MirrorModels::single(TOPIC, TOPIC).with_start_offset(TOPIC, offset);
    assert!(violations_in(&begins(2), &mut log_invariants(), &mut SourceHistory::default(), both).is_empty());
    let found = violations_in(&begins(1), &mut log_invariants(), &mut SourceHistory::default(), both);
    assert!(found.contains(&"DP-1"), "record b must not be left out: {found:?}");
}

#[test]
fn mirror_that_follows_log_start_deletes_no_more_than_its_source() {
    let batches: &[&[&str]] = &[&["a", "b"], &["c"], &["d"]];
    let (source, mirror, mut history) = (cluster(batches), cluster(batches), SourceHistory::default());
    let mirrors = MirrorModels::single(TOPIC, TOPIC).with_log_start_sync();
    let mut invariants = log_invariants();
    let mut checker = || violations_in(&mirrors, &mut invariants, &mut history, (&source, &mirror));
    assert!(checker().is_empty());
    cut(&source, 2);
    cut(&mirror, 2);
    assert!(checker().is_empty());
    cut(&mirror, 3);
    assert_eq!(checker(), ["DP-1"]);
}

#[test]
fn first_batch_is_whole_if_the_log_starts_inside_it() {
    let (source, mirror) = (cluster(&[&["a"], &["b", "c"]]), cluster(&[]));
    cut(&source, 2);
    fill(&mirror, 0, 2);
    append(&mirror, &["c"]);
    assert_eq!(check_logs(&mut log_invariants(), &mut SourceHistory::default(), &source, &mirror), ["DP-3"]);
    let mirror = cluster(&[]);
    fill(&mirror, 0, 1);
    append(&mirror, &["b", "c"]);
    assert!(check_logs(&mut log_invariants(), &mut SourceHistory::default(), &source, &mirror).is_empty());
}

#[test]
fn prefix_may_follow_records_below_the_start_offset() {
    let source = cluster(&[&["a"], &["b"], &["c"]]);
    let mirror = cluster(&[&["a"]]);
    fill(&mirror, 1, 1);
    append(&mirror, &["c"]);
    let both = (&source, &mirror);
    let begins = |offset| MirrorModels::single(TOPIC, TOPIC).with_start_offset(TOPIC, offset);
    assert!(violations_in(&begins(2), &mut log_invariants(), &mut SourceHistory::default(), both).is_empty());
    assert!(
        violations_in(&begins(0), &mut log_invariants(), &mut SourceHistory::default(), both)
            .contains(&"DP-1")
    );
}
