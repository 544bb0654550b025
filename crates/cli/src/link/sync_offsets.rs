//! `lockstep link sync-offsets`: waits until the committed offsets at the destination match the source, and
//! lists those that do not.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use api_model::states::GroupOffsetState;
use api_model::text::{counted, flag, printable};
use api_model::{GroupOffsetRow, GroupOffsets, ResetGroup, ResetResult};
use clap::Args;
use serde_json::json;
use settings::link_keys::OFFSET_SYNC_BACK_ENABLE;

use super::{Client, Failure, Remote, Scope, find, output, print_message};
use crate::terminal::progress::{ProgressBar, Share};

/// The time to wait. It covers several sync rounds, because the link reads the destination's committed
/// offsets every ten seconds.
const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct SyncOffsets {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// Reset this group's destination offsets to the source's, even if that rewinds them, and remove its offsets
    /// in the mirrors where the source has none. The group must have no members at the destination. Repeat the flag for
    /// several groups
    #[arg(long, value_name = "GROUP")]
    reset: Vec<String>,
    /// Instead, copy what this group has committed at the source since its topics were promoted. Stop the group
    /// first. Its own commits at the destination stay, except for lower ones without a leader epoch in a reversed topic
    #[arg(long, value_name = "GROUP", conflicts_with = "reset")]
    late: Option<String>,
    /// With --late, show the offsets without changing anything
    #[arg(long, requires = "late", conflicts_with = "reset")]
    dry_run: bool,
}

impl SyncOffsets {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { name, scope, reset, late, dry_run } = self;
        let link = find(client, &name, &scope)?;
        if let Some(group) = late {
            return super::late_offsets::run(remote, client, &link, group, dry_run);
        }
        reset_groups(reset, |consumer_group_id| {
            Ok(client.reset_group(&link, &ResetGroup { consumer_group_id })?.body)
        })?;
        let deadline = Instant::now() + LIMIT;
        let mut targets = TargetOffsets::default();
        let mut metadata = MetadataWaits::default();
        let (mut bar, mut total) = (ProgressBar::start(), 0);
        let status = loop {
            let mut reported = client.group_offsets(&link)?.body;
            metadata.update(&reported.out_of_step);
            reported.out_of_step.retain(|row| !targets.is_reached(row) || metadata.contains(row));
            let is_settled = reported.errors.is_empty() && reported.out_of_step.iter().all(stays);
            if is_settled || Instant::now() >= deadline {
                break reported;
            }
            let pending = (reported.out_of_step.len() + reported.more_out_of_step) as i64;
            total = pending.max(total);
            let share = (pending > 0).then_some(Share { done: total - pending, total });
            bar.show(share, &format!("committed offsets not in sync: {pending}"));
            thread::sleep(POLL);
        };
        drop(bar);
        output::show(remote.output, &json!(status), || table(&status.out_of_step))?;
        outcome(&name, &status)
    }
}

/// An unknown group fails the command, but only after the others were reset.
fn reset_groups(
    groups: Vec<String>,
    reset: impl Fn(String) -> Result<ResetResult, Failure>,
) -> Result<(), Failure> {
    let mut unknown = Vec::new();
    for group in groups {
        match reset(group.clone())? {
            ResetResult { is_unknown_group: true, .. } => unknown.push(printable(&group)),
            result => print_message(&reset_message(&printable(&group), result)),
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    let named = api_model::text::groups(unknown.iter(), unknown.len());
    Err(Failure::new(format!("nothing was reset for {named}, which neither cluster has"))
        .hint("check the name with 'kafka-consumer-groups.sh --list' at the destination"))
}

fn reset_message(group: &str, result: ResetResult) -> String {
    match result {
        ResetResult { found_offsets: 0, .. } => format!(
            "Nothing was reset: consumer group '{group}' has no committed offset in the link's running mirrors. If \
             you expected any, check the group's name."
        ),
        ResetResult { removed_offsets: removed @ 1.., .. } => format!(
            "Reset group '{group}', and removed {} that the source does not have.",
            counted(removed, "offset")
        ),
        _ => format!("Reset group '{group}'. Its offsets are synced from the source again."),
    }
}

/// The first offset to copy that this command saw for each group, partition and state. The command waits for these
/// offsets, because the sync always trails a group that is still consuming.
#[derive(Default)]
struct TargetOffsets(BTreeMap<(GroupPartition, GroupOffsetState), i64>);

impl TargetOffsets {
    fn is_reached(&mut self, row: &GroupOffsetRow) -> bool {
        let (leading, following) = match row.destination_offset {
            Some(offset) if row.state == GroupOffsetState::PendingBack => (offset, Some(row.source_offset)),
            offset => (row.source_offset, offset),
        };
        let target = *self.0.entry((group_partition(row), row.state.clone())).or_insert(leading);
        let between = target.min(leading)..=target.max(leading);
        !stays(row) && following.is_some_and(|offset| between.contains(&offset))
    }
}

/// A consumer group, a mirror topic and a partition.
type GroupPartition = (String, String, i32);

fn group_partition(row: &GroupOffsetRow) -> GroupPartition {
    (row.consumer_group_id.clone(), row.mirror_topic_name.clone(), row.partition)
}

/// The committed offsets that matched the source in offset, but not in metadata, in every response so far.
#[derive(Default)]
struct MetadataWaits(Option<BTreeSet<GroupPartition>>);

impl MetadataWaits {
    fn update(&mut self, rows: &[GroupOffsetRow]) {
        let same_offset = rows.iter().filter(|row| row.destination_offset == Some(row.source_offset));
        let still =
            same_offset.filter(|row| self.0.is_none() || self.contains(row)).map(group_partition).collect();
        self.0 = Some(still);
    }

    fn contains(&self, row: &GroupOffsetRow) -> bool {
        self.0.as_ref().is_some_and(|waits| waits.contains(&group_partition(row)))
    }
}

/// The states that waiting does not change, each with its description.
const LASTING: [(GroupOffsetState, &str); 4] = [
    (GroupOffsetState::Ahead, "committed offsets ahead of the source, left unchanged"),
    (GroupOffsetState::Behind, "committed offsets that the policy keeps behind the source"),
    (GroupOffsetState::Obsolete, "committed offsets that the source does not have"),
    (
        GroupOffsetState::NotSyncedBack,
        "committed offsets on the opposite link's mirrors that do not reach the originals",
    ),
];

fn stays(row: &GroupOffsetRow) -> bool {
    LASTING.iter().any(|(state, _)| row.state == *state)
}

fn hint(link: &str, state: &GroupOffsetState, group: &str) -> String {
    let reset = format!("run 'lockstep link sync-offsets {link}{}'", flag("reset", group));
    match state {
        GroupOffsetState::NotSyncedBack => format!(
            "to copy the offsets of '{}', set {OFFSET_SYNC_BACK_ENABLE}=true on the opposite link",
            printable(group)
        ),
        GroupOffsetState::Obsolete => format!("to remove a group's obsolete offsets, {reset}"),
        GroupOffsetState::Behind => format!("to let a group skip to the source's offsets, {reset}"),
        _ => format!("to rewind a group to the source's offsets, {reset}"),
    }
}

fn table(rows: &[GroupOffsetRow]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let cells = rows.iter().map(|row| {
        vec![
            row.consumer_group_id.clone(),
            row.mirror_topic_name.clone(),
            row.partition.to_string(),
            output::or_dash(row.source_commit.or(Some(row.source_offset)).filter(|offset| *offset >= 0)),
            output::or_dash(row.destination_offset),
            row.state.to_string(),
        ]
    });
    output::table(&["GROUP", "MIRROR TOPIC", "PARTITION", "SOURCE", "DESTINATION", "STATE"], cells)
}

fn outcome(link: &str, status: &GroupOffsets) -> Result<(), Failure> {
    let GroupOffsets { consumer_groups, out_of_step, more_out_of_step, errors, remarks, .. } = status;
    output::warn(remarks);
    if let Some(count) = status.promoted_topics {
        print_message(&format!(
            "This leaves out {}. For a group that has read on at the source, run 'lockstep link sync-offsets {link} \
             --late GROUP'.",
            counted(count, "promoted topic")
        ));
    }
    let (lasting, pending): (Vec<_>, Vec<_>) = out_of_step.iter().partition(|row| stays(row));
    if !errors.is_empty() || !pending.is_empty() || *more_out_of_step > 0 {
        let count = pending.len() + more_out_of_step;
        let errors: String = errors.iter().map(|error| format!("; {}", printable(error))).collect();
        let message = format!(
            "committed offsets not in sync with the source after {} s: {count}{errors}",
            LIMIT.as_secs()
        );
        let hint = format!(
            "run 'lockstep link task list {link}' and 'lockstep mirror list --link {link}' to see what \
             blocks the sync"
        );
        return Err(Failure::new(message).hint(hint));
    }
    let describe = |(state, description): &(GroupOffsetState, &str)| {
        let mut rows = lasting.iter().filter(|row| row.state == *state);
        let hint = hint(link, state, &rows.next()?.consumer_group_id);
        Some((format!("{description}: {}", 1 + rows.count()), hint))
    };
    let (messages, hints): (Vec<_>, Vec<_>) = LASTING.iter().filter_map(describe).unzip();
    if !messages.is_empty() {
        return Err(Failure::new(messages.join("; ")).hint(hints.join("; ")));
    }
    print_message(&match consumer_groups {
        _ if !remarks.is_empty() => format!(
            "Apart from the warnings, the consumer groups of link '{link}' have the source's offsets \
             ({consumer_groups} in total)."
        ),
        0 => {
            format!("No consumer group that link '{link}' syncs has committed offsets for its mirror topics.")
        }
        _ => format!(
            "All consumer groups of link '{link}' are in sync with the source ({consumer_groups} in total)."
        ),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(source_offset: i64, destination_offset: Option<i64>, state: &str) -> GroupOffsetRow {
        GroupOffsetRow {
            consumer_group_id: "app".into(),
            mirror_topic_name: "orders".into(),
            partition: 0,
            source_offset,
            source_commit: None,
            destination_offset,
            state: state.into(),
        }
    }

    #[test]
    fn active_group_is_in_sync_once_it_reaches_its_first_observed_offset() {
        let mut targets = TargetOffsets::default();
        assert!(!targets.is_reached(&row(50, None, "PENDING")));
        assert!(!targets.is_reached(&row(60, Some(49), "PENDING")));
        assert!(targets.is_reached(&row(70, Some(55), "PENDING")));
        assert!(!targets.is_reached(&row(70, Some(90), "PENDING")), "the offset must be rewound");
        assert!(!targets.is_reached(&row(70, Some(60), "AHEAD")));
    }

    #[test]
    fn a_group_on_the_mirror_is_in_sync_once_the_source_has_its_first_observed_offset() {
        let mut targets = TargetOffsets::default();
        assert!(!targets.is_reached(&row(-1, Some(50), "PENDING_BACK")));
        assert!(!targets.is_reached(&row(49, Some(60), "PENDING_BACK")));
        assert!(targets.is_reached(&row(55, Some(70), "PENDING_BACK")));
    }

    #[test]
    fn a_change_of_metadata_is_waited_for_until_it_was_synced_once() {
        let (mut waits, pending) = (MetadataWaits::default(), [row(50, Some(50), "PENDING")]);
        waits.update(&pending);
        waits.update(&pending);
        assert!(waits.contains(&pending[0]));
        waits.update(&[]);
        waits.update(&pending);
        assert!(!waits.contains(&pending[0]), "this change came after the command started");
    }

    #[test]
    fn out_of_sync_offsets_fail_with_a_hint() {
        let failure_of = |rows: &[GroupOffsetRow], errors: &[&str]| {
            let errors = errors.iter().map(|error| (*error).to_owned()).collect();
            let status = GroupOffsets {
                consumer_groups: 2,
                out_of_step: rows.to_vec(),
                errors,
                ..GroupOffsets::default()
            };
            outcome("l", &status).err().map(|failure| (failure.message, failure.hint.unwrap_or_default()))
        };
        assert_eq!(failure_of(&[], &[]), None);
        let (message, hint) = failure_of(&[row(5, Some(9), "AHEAD")], &[]).expect("ahead");
        assert!(
            message.starts_with("committed offsets ahead")
                && message.ends_with(": 1")
                && hint.contains("l --reset app'"),
            "{message}; {hint}"
        );
        let like_a_flag = super::hint("l", &GroupOffsetState::Ahead, "--yes");
        assert!(like_a_flag.contains("l --reset=--yes'"), "{like_a_flag}");
        let (message, hint) = failure_of(&[row(5, None, "PENDING")], &["the source: away"]).expect("pending");
        assert!(
            message.ends_with("30 s: 1; the source: away") && hint.contains("task list l'"),
            "{message}; {hint}"
        );
    }

    #[test]
    fn the_reset_of_an_unknown_group_fails() {
        let reset =
            |group: String| Ok(ResetResult { is_unknown_group: group == "tpyo", ..Default::default() });
        assert!(reset_groups(vec!["app".into()], reset).is_ok());
        assert!(reset_groups(vec!["tpyo".into(), "app".into()], reset).is_err());
    }

    #[test]
    fn a_reset_says_what_it_has_found() {
        let message = |found_offsets, removed_offsets| {
            reset_message("app", ResetResult { found_offsets, removed_offsets, is_unknown_group: false })
        };
        assert!(message(0, 0).starts_with("Nothing was reset"));
        assert!(message(2, 1).contains("removed 1 offset "));
        assert!(message(2, 0).ends_with("synced from the source again."));
    }
}
