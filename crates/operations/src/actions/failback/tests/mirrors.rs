//! Tests the commands and rows of single mirrors.

use std::collections::BTreeMap;

use api_model::AlterMirrorRow;
use catalog::Action;
use catalog::MirrorStatus::Stopped;

use super::Found::{Ahead, Busy, Equal};
use super::*;
use crate::actions::failback::consent::Consent;
use crate::actions::failback::mirrors::MirrorDecision;
use crate::actions::failback::restore::decide::Restore;
use crate::actions::failback::reversal::Reversal;
use crate::actions::fixture;
use crate::error::ApiResult;

enum MirrorCommand<'a> {
    Reverse(Reversal),
    Restore(Restore<'a>),
}

fn reversal(is_paused: bool) -> MirrorCommand<'static> {
    MirrorCommand::Reverse(Reversal { is_paused, blocks: true })
}

/// Returns the command and the row of the stopped mirror `a`, whose restore keeps the offsets of `groups`.
fn decide(command: &MirrorCommand<'_>, found: Found, groups: &[&str]) -> (ApiResult<Action>, AlterMirrorRow) {
    let mut test = TestLink::with(&[("a", Stopped)]);
    test.apply(Action::CreateLink(fixture::reverse_link()));
    let link = test.link();
    let back = &test.catalog.links[&fixture::reverse_link().id];
    let mut facts = mirror_facts(link, back, &link.mirrors["a"], found);
    if let Ok(plan) = &mut facts.plan {
        plan.offsets.kept.extend(groups.iter().map(|group| (group.to_string(), Default::default())));
        plan.config_warnings.push("a config changes".into());
    }
    let facts = [("a".to_owned(), Ok(facts))].into();
    let mut decisions = match command {
        MirrorCommand::Reverse(reversal) => reversal.decide(&test.catalog, link, facts),
        MirrorCommand::Restore(restore) => restore.decide(&test.catalog, link, facts),
    };
    let MirrorDecision { action, details, .. } = decisions.remove(0);
    let mut row =
        AlterMirrorRow { error_code: action.as_ref().err().map(|error| error.code), ..Default::default() };
    details.add_to(&mut row);
    (action, row)
}

fn restore(previewed: &BTreeMap<String, Vec<i64>>, reports_partitions: bool) -> MirrorCommand<'_> {
    MirrorCommand::Restore(Restore {
        may_delete_history: false,
        consent: Consent::to_log_ends(previewed, previewed.is_empty()),
        reports_partitions,
    })
}

#[test]
fn a_restore_is_refused_if_its_log_ends_differ_from_the_preview() {
    for (topic, ends, ahead, is_allowed) in [
        ("a", vec![STOP_END + 2], 2, true),
        ("a", vec![STOP_END + 2], 3, false),
        ("a", vec![STOP_END + 2], 0, false),
        ("a", vec![STOP_END + 2; 2], 2, false),
        ("other", vec![0], 2, false),
        ("other", vec![0], 0, true),
    ] {
        let previewed = [(topic.to_owned(), ends)].into();
        let (action, row) = decide(&restore(&previewed, false), Ahead(ahead), &[]);
        assert_eq!(action.is_ok(), is_allowed, "{previewed:?} {ahead}");
        assert_eq!(row.source_partitions.unwrap()[0].log_end_offset, STOP_END + ahead);
        assert_eq!(row.messages_truncated, is_allowed.then_some(ahead));
        assert_eq!([row.reversed_mirror.is_some(), !row.warnings.is_empty()], [is_allowed; 2]);
    }
}

#[test]
fn a_restore_takes_the_newer_command_only_to_keep_offsets() {
    let (action, row) = decide(&restore(&BTreeMap::new(), false), Ahead(2), &[]);
    assert!(matches!(action, Ok(Action::Failback(_))), "{action:?}");
    assert!(row.restored_groups.is_empty() && row.partition_level_truncation_data.is_empty());

    let (action, row) = decide(&restore(&BTreeMap::new(), true), Ahead(2), &["billing"]);
    assert!(matches!(action, Ok(Action::RestoreWithOffsets { .. })), "{action:?}");
    assert_eq!(row.restored_groups, ["billing"]);
    assert_eq!(row.partition_level_truncation_data[0].offset_truncated_to, STOP_END);
}

#[test]
fn a_reversal_shows_its_new_mirror_and_no_deletion() {
    for is_paused in [false, true] {
        let (action, row) = decide(&reversal(is_paused), Equal, &[]);
        assert!(
            matches!(&action, Ok(Action::Failback(command)) if command.is_paused == is_paused),
            "{action:?}"
        );
        assert!(row.reversed_mirror.unwrap().ends_with("/links/back/mirrors/a"));
        assert_eq!(row.warnings, ["topic 'a': a config changes"]);
        assert_eq!((row.source_partitions, row.messages_truncated), (None, None));
    }
    let (action, row) = decide(&reversal(false), Busy, &[]);
    assert!(action.unwrap_err().message.contains("is not quiet"));
    assert_eq!(row.reversed_mirror, None);
}
