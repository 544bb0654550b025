//! `lockstep link sync-offsets`: waits until groups stand at the destination as at the source, and says which don't.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::{Client, Failure, Remote, Scope, find, output, say, typed};
use crate::api::types::{GroupOffsetRow, GroupOffsets, ResetGroup};

/// Some rounds of the sync: where groups stand at the destination is looked at every ten seconds.
const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct SyncOffsets {
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// Have this group follow the source again, also back, though it went ahead at the destination; it may have no
    /// members there
    #[arg(long, value_name = "GROUP")]
    reset: Option<String>,
}

impl SyncOffsets {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { name, scope, reset } = self;
        let link = find(client, &name, &scope)?.replacen("/kafka/v3/", "/lockstep/v1/", 1);
        let offsets = format!("{link}/consumer-offsets");
        if let Some(group) = reset {
            client.post(&format!("{offsets}:reset"), &ResetGroup { consumer_group_id: group.clone() })?;
            say(&format!("Group '{group}' follows the source again."));
        }
        let deadline = Instant::now() + LIMIT;
        let mut goals = Goals::default();
        let mut metadata = MetadataWaits::default();
        let told = loop {
            let mut told: GroupOffsets = typed(&client.get(&offsets)?)?;
            metadata.update(&told.out_of_step);
            told.out_of_step.retain(|row| !goals.is_reached(row) || metadata.contains(row));
            let is_settled = told.errors.is_empty() && told.out_of_step.iter().all(is_ahead);
            if is_settled || Instant::now() >= deadline {
                break told;
            }
            thread::sleep(POLL);
        };
        output::show(remote.output, &json!(told), || table(&told.out_of_step))?;
        outcome(&name, &told)
    }
}

/// Where groups stood at the source when it was first heard of each: while they read on there, the sync is always a
/// moment behind.
#[derive(Default)]
struct Goals(BTreeMap<Place, i64>);

impl Goals {
    fn is_reached(&mut self, row: &GroupOffsetRow) -> bool {
        let goal = *self.0.entry(place(row)).or_insert(row.source_offset);
        let between = goal.min(row.source_offset)..=goal.max(row.source_offset);
        !is_ahead(row) && row.destination_offset.is_some_and(|offset| between.contains(&offset))
    }
}

/// A group, a mirror topic and a partition.
type Place = (String, String, i32);

fn place(row: &GroupOffsetRow) -> Place {
    (row.consumer_group_id.clone(), row.mirror_topic_name.clone(), row.partition)
}

/// The positions that had the right offset but other metadata in every answer so far.
#[derive(Default)]
struct MetadataWaits(Option<BTreeSet<Place>>);

impl MetadataWaits {
    fn update(&mut self, rows: &[GroupOffsetRow]) {
        let same_offset = rows.iter().filter(|row| row.destination_offset == Some(row.source_offset));
        let still = same_offset.filter(|row| self.0.is_none() || self.contains(row)).map(place).collect();
        self.0 = Some(still);
    }

    fn contains(&self, row: &GroupOffsetRow) -> bool {
        self.0.as_ref().is_some_and(|waits| waits.contains(&place(row)))
    }
}

fn is_ahead(row: &GroupOffsetRow) -> bool {
    row.state == "AHEAD"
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
            row.source_offset.to_string(),
            output::or_dash(row.destination_offset),
            row.state.clone(),
        ]
    });
    output::table(&["GROUP", "MIRROR TOPIC", "PARTITION", "SOURCE", "DESTINATION", "STATE"], cells)
}

fn outcome(link: &str, told: &GroupOffsets) -> Result<(), Failure> {
    let GroupOffsets { consumer_groups, out_of_step, more_out_of_step, errors } = told;
    let (ahead, pending): (Vec<_>, Vec<_>) = out_of_step.iter().partition(|row| is_ahead(row));
    if !errors.is_empty() || !pending.is_empty() || *more_out_of_step > 0 {
        let count = pending.len() + more_out_of_step;
        let errors: String = errors.iter().map(|error| format!("; {error}")).collect();
        let message = format!("positions not as at the source after {} s: {count}{errors}", LIMIT.as_secs());
        let hint = format!(
            "'lockstep link task list {link}' and 'lockstep mirror list --link {link}' say what is in the way"
        );
        return Err(Failure::new(message).hint(hint));
    }
    if let Some(first) = ahead.first() {
        let group = &first.consumer_group_id;
        let message = format!("positions ahead of the source, which stay: {}", ahead.len());
        let hint = format!(
            "'lockstep link sync-offsets {link} --reset {group}' has that group follow the source again"
        );
        return Err(Failure::new(message).hint(hint));
    }
    say(&match consumer_groups {
        0 => format!("No group that link '{link}' syncs has a position in what it mirrors."),
        _ => format!("Groups of link '{link}' that stand as at the source: all {consumer_groups}."),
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
            destination_offset,
            state: state.into(),
        }
    }

    #[test]
    fn a_group_that_reads_on_at_the_source_is_in_step_once_it_stands_where_it_stood_when_asked() {
        let mut goals = Goals::default();
        assert!(!goals.is_reached(&row(50, None, "PENDING")));
        assert!(!goals.is_reached(&row(60, Some(49), "PENDING")));
        assert!(goals.is_reached(&row(70, Some(55), "PENDING")));
        assert!(!goals.is_reached(&row(70, Some(90), "PENDING")), "it is to go back");
        assert!(!goals.is_reached(&row(70, Some(60), "AHEAD")));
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
    fn what_is_out_of_step_is_a_failure_with_the_way_out() {
        let told = |rows: &[GroupOffsetRow], errors: &[&str]| {
            let errors = errors.iter().map(|error| (*error).to_owned()).collect();
            let told =
                GroupOffsets { consumer_groups: 2, out_of_step: rows.to_vec(), more_out_of_step: 0, errors };
            outcome("l", &told).err().map(|failure| (failure.message, failure.hint.unwrap_or_default()))
        };
        assert_eq!(told(&[], &[]), None);
        let (message, hint) = told(&[row(5, Some(9), "AHEAD")], &[]).expect("ahead");
        assert!(
            message.starts_with("positions ahead")
                && message.ends_with(": 1")
                && hint.contains("l --reset app'"),
            "{message}; {hint}"
        );
        let (message, hint) = told(&[row(5, None, "PENDING")], &["the source: away"]).expect("pending");
        assert!(
            message.ends_with("30 s: 1; the source: away") && hint.contains("task list l'"),
            "{message}; {hint}"
        );
    }
}
