//! Compares what clients see with what they have done. Each function is pure, and returns all its findings.

use serde_json::Value;

use super::access::{Right, Rights};
use super::clients::{Log, Record, View};
use super::ledger::{Ledger, Partition, Topic};
use super::names::{SHIPPING, is_compacted};
use super::operator::{items, text};
use super::shop::VALUE_PREFIX;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Occasion {
    /// The link runs, and so does the shop.
    Check,
    Promotion,
    /// `loss` is the number of offsets that the result has counted, or `None` if it calls the loss unknown.
    Failover {
        loss: Option<u64>,
    },
}

/// Returns whether the log has the record, or a later one for which compaction may have removed it.
pub fn holds(log: &Log, record: &Record) -> bool {
    match log.records.get(&record.offset) {
        Some(found) => found == record,
        None => {
            is_compacted(&record.topic)
                && log.records.range(record.offset..).any(|(_, later)| later.key == record.key)
        }
    }
}

/// Returns a topic's partitions, or none if the cluster lacks it or still has an earlier topic of its name.
pub fn logs_of<'a>(view: &'a View, name: &str, topic: &Topic) -> &'a [Log] {
    let logs = view.get(name).map_or(&[][..], Vec::as_slice);
    let has_own_record = topic.partitions.iter().zip(logs).any(|(partition, log)| {
        log.records.iter().any(|(offset, record)| partition.records.get(offset) == Some(record))
    });
    // A failback that leaves a topic's history behind has made a mirror of that very topic.
    let was_emptied = topic.partitions.iter().any(|partition| partition.last_left_behind.is_some());
    if topic.is_confirmed || has_own_record || was_emptied || logs.iter().all(|log| log.end == 0) {
        logs
    } else {
        &[]
    }
}

/// Judges the records and offsets of the cluster to which the clients move, or would move.
pub fn destination(ledger: &Ledger, view: &View, occasion: Occasion) -> Vec<String> {
    let is_failover = matches!(occasion, Occasion::Failover { .. });
    let mut findings = Vec::new();
    let mut lost = Vec::new();
    let absent = Log::default();
    for (name, topic) in &ledger.topics {
        let logs = logs_of(view, name, topic);
        if logs.is_empty() && (topic.is_confirmed || !is_failover) {
            findings.push(format!("{name} is missing, or is an earlier topic of that name"));
            continue;
        }
        if logs.len() != topic.partitions.len() && !is_failover {
            findings.push(format!(
                "{name} has {} partitions instead of {}",
                logs.len(),
                topic.partitions.len()
            ));
        }
        for (index, partition) in topic.partitions.iter().enumerate() {
            let log = logs.get(index).unwrap_or(&absent);
            let (late, missing): (Vec<_>, Vec<_>) = partition
                .kept()
                .filter(|record| !holds(log, record))
                .partition(|record| is_failover && record.offset >= partition.confirmed_end);
            lost.extend(late);
            findings.extend(describe("are missing", &missing));
            let foreign = log.records.values().filter(|record| match partition.records.get(&record.offset) {
                Some(written) => written != *record,
                None => !record.value.starts_with(VALUE_PREFIX),
            });
            findings.extend(describe("are not what a client has committed", &Vec::from_iter(foreign)));
            let of_groups = groups(partition, log, occasion);
            findings.extend(of_groups.into_iter().map(|finding| format!("{name}-{index}: {finding}")));
        }
    }
    if let Occasion::Failover { loss: Some(counted) } = occasion
        && lost.len() as u64 > counted
    {
        findings.extend(describe(&format!("are lost, but the result counts {counted}"), &lost));
    }
    findings
}

fn groups(partition: &Partition, log: &Log, occasion: Occasion) -> Vec<String> {
    let is_failover = matches!(occasion, Occasion::Failover { .. });
    let has_record = |from: i64, to: i64| {
        log.records.range(from.max(partition.start)..).next().is_some_and(|(offset, _)| *offset < to)
    };
    let mut findings = Vec::new();
    for (group, offset) in &log.offsets {
        let position = partition.positions.get(group).copied().unwrap_or_default();
        let unread =
            if is_failover || position.committed.is_none() { position.unread_max } else { position.unread };
        let is_reading = occasion == Occasion::Check && *group == SHIPPING;
        if *offset > log.end {
            findings.push(format!("{group} is at {offset}, beyond the log end {}", log.end));
        } else if has_record(unread, *offset) && !is_reading {
            findings.push(format!("{group} skips the records from {unread} to {offset}"));
        }
    }
    for (group, position) in &partition.positions {
        let Some(committed) = position.committed else { continue };
        let is_reading = occasion == Occasion::Check && *group == SHIPPING;
        if partition.needs_history(group) && !is_reading && !is_failover {
            findings
                .push(format!("{group} is at {committed}, and skips the history that a failback has left"));
        }
        match log.offsets.get(group) {
            None if position.is_confirmed || !is_failover => {
                findings.push(format!("{group} has no offset, but has committed {committed}"));
            }
            Some(offset) if has_record(*offset, committed) && !is_failover => {
                findings.push(format!("{group} repeats the records from {offset} to {committed}"));
            }
            _ => {}
        }
    }
    findings
}

/// Reports the records that none of the clusters has.
pub fn vanished<'a>(
    what: &str,
    records: impl IntoIterator<Item = &'a Record>,
    views: &[&View],
) -> Option<String> {
    let exists = |record: &Record| {
        let mut logs =
            views.iter().filter_map(|view| view.get(&record.topic)?.get(record.partition as usize));
        logs.any(|log| holds(log, record))
    };
    let gone: Vec<_> = records.into_iter().filter(|record| !exists(record)).collect();
    describe(&format!("{what} have vanished"), &gone)
}

/// Reports each right that a move gives or takes, unless the plan names it.
pub fn access(before: &Rights, after: &Rights, plan: &Value) -> Vec<String> {
    let messages = ["protection", "warnings", "outcomes"].map(|field| messages(&plan[field])).concat();
    let changed = before.symmetric_difference(after);
    let unsaid = changed.filter(|right| {
        let is_listed =
            items(&plan["clients"]["differences"]).any(|row| lists(row, right, before.contains(right)));
        !is_listed && !messages.iter().any(|message| right.is_named_in(message))
    });
    let finding = |right: &Right| {
        let verb = if before.contains(right) { "loses" } else { "gains" };
        format!(
            "{} {verb} {} on {}, and the plan does not say so",
            right.user, right.operation, right.resource
        )
    };
    unsaid.map(finding).collect()
}

/// Returns whether one of a plan's differences announces that the right is lost, or that it is gained.
fn lists(difference: &Value, right: &Right, is_lost: bool) -> bool {
    let covers = |resource: &Value| match text(&resource["name"]) {
        _ if (resource["resource_type"] == "GROUP") != right.is_on_group() => false,
        prefix if resource["pattern_type"] == "PREFIXED" => right.resource.starts_with(prefix),
        name => name == "*" || name == right.resource,
    };
    let kinds: &[_] = if is_lost {
        &["ACCESS_LOST", "WRITE_LOST", "ACCESS_NOT_SYNCED"]
    } else {
        &["ACCESS_GAINED", "ACCESS_RETURNS"]
    };
    kinds.contains(&text(&difference["kind"]))
        && [right.user, "*"].contains(&text(&difference["principal"]).trim_start_matches("User:"))
        && items(&difference["operations"]).any(|operation| operation == right.operation)
        && items(&difference["resources"]).any(covers)
}

/// Returns every text in a JSON value.
pub fn messages(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(messages).collect(),
        Value::Object(fields) => fields.values().flat_map(messages).collect(),
        _ => Vec::new(),
    }
}

fn describe(what: &str, records: &[&Record]) -> Option<String> {
    Some(format!("{} records {what}, first {:?}", records.len(), records.first()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN_LOSS: Occasion = Occasion::Failover { loss: None };

    /// Judges a log of these offsets. Clients have written 0 to 3, and a check has confirmed 0, 1 and a commit of 2.
    fn verdict(offsets: &[i64], commit: Option<i64>, occasion: Occasion) -> String {
        let record = |offset| Record {
            topic: "jobs".into(),
            partition: 0,
            offset,
            key: "k".into(),
            value: "v".into(),
        };
        let mut ledger = Ledger::default();
        ledger.create("jobs", 1);
        ledger.add(vec![record(0), record(1)]);
        let position = ledger.partition("jobs", 0).positions.entry("billing").or_default();
        position.committed = Some(2);
        position.read_to(2);
        ledger.confirm();
        ledger.add(vec![record(2), record(3)]);
        let log = Log {
            end: offsets.last().unwrap() + 1,
            records: offsets.iter().map(|offset| (*offset, record(*offset))).collect(),
            offsets: commit.map(|offset| ("billing", offset)).into_iter().collect(),
        };
        destination(&ledger, &[("jobs".into(), vec![log])].into(), occasion).join("\n")
    }

    #[test]
    fn only_a_declared_loss_covers_a_record_and_never_a_mirrored_one() {
        assert_eq!(verdict(&[0, 1], Some(2), UNKNOWN_LOSS), "");
        assert_eq!(verdict(&[0, 1], Some(2), Occasion::Failover { loss: Some(2) }), "");
        assert!(verdict(&[0, 1], Some(2), Occasion::Failover { loss: Some(1) }).contains("are lost"));
        assert!(verdict(&[0, 1], Some(2), Occasion::Promotion).contains("are missing"));
        assert!(verdict(&[1, 2, 3], Some(2), UNKNOWN_LOSS).contains("are missing"));
        assert!(verdict(&[0, 1, 2, 3, 4], Some(2), UNKNOWN_LOSS).contains("not what a client"));
    }

    #[test]
    fn no_group_may_need_the_history_that_a_failback_has_left() {
        let verdict = |committed| {
            let (key, value) = ("k".into(), "v".into());
            let mut ledger = Ledger::default();
            ledger.create("jobs", 1);
            ledger.add(vec![Record { topic: "jobs".into(), partition: 0, offset: 0, key, value }]);
            ledger.partition("jobs", 0).positions.entry("billing").or_default().committed = Some(committed);
            ledger.leave_history("jobs", 0, 5);
            let log = Log { end: 5, offsets: [("billing", 5)].into(), ..Log::default() };
            destination(&ledger, &[("jobs".into(), vec![log])].into(), Occasion::Promotion).join("\n")
        };
        assert!(verdict(0).contains("skips the history"));
        assert_eq!(verdict(1), "", "only markers follow the record");
    }

    #[test]
    fn no_group_skips_and_only_a_failover_repeats() {
        let all = [0, 1, 2, 3];
        assert_eq!(verdict(&all, Some(2), Occasion::Promotion), "");
        assert_eq!(verdict(&all, Some(1), UNKNOWN_LOSS), "");
        assert!(verdict(&all, Some(1), Occasion::Promotion).contains("repeats"));
        assert!(verdict(&all, Some(3), UNKNOWN_LOSS).contains("skips"));
        assert!(verdict(&[0, 1], Some(3), UNKNOWN_LOSS).contains("beyond the log end"));
        assert!(verdict(&all, None, UNKNOWN_LOSS).contains("has no offset"));
    }
}
