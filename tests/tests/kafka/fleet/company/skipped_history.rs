//! Judges a failback that leaves the history of the diverged partitions in the active cluster.

use anyhow::Result;
use serde_json::Value;

use super::Company;
use super::clients::View;
use super::names::{GROUPS, is_compacted};
use super::operator::{items, text};
use super::read_only::FORGOTTEN;

impl Company {
    /// Accepts that the standby lacks the history that the plan names. `before` is the standby before the failback.
    pub fn leave_history(&mut self, plan: &Value, before: &View) -> Vec<String> {
        let mut findings = Vec::new();
        for topic in items(&plan["skipped_history"]["topics"]) {
            let name = text(&topic["topic"]);
            if is_compacted(name) {
                findings.push(format!("the compacted topic {name} has lost its history"));
            }
            for row in items(&topic["partitions"]) {
                let [index, end] = ["partition", "end_offset"].map(|field| row[field].as_i64().unwrap_or(-1));
                eprintln!("    {name}-{index} leaves its history below {end}");
                // A forgotten producer can have written more since.
                let former = before.get(name).and_then(|logs| logs.get(index as usize));
                if former.is_none_or(|log| log.end > end) {
                    findings.push(format!("{name}-{index} did not end at {end} in the standby"));
                }
                self.ledger.leave_history(name, index as usize, end);
            }
        }
        findings
    }

    /// A failback that blocks writes plans again behind its block, because forgotten producers write until then. Their
    /// partitions may therefore leave more history than the dry run has named, if the command names their topics.
    pub fn leave_forgotten_history(&mut self) -> Result<Vec<String>> {
        let mut findings = Vec::new();
        let mut warnings = self.last_output.lines().filter(|line| line.contains("older offsets of"));
        let warning = warnings.next_back().unwrap_or_default().to_owned();
        for (topic, index) in FORGOTTEN {
            let mirror = self.get(&format!("/kafka/v3/{}/mirrors/{topic}", self.link_path()))?;
            let start = mirror["start_offsets"][index].as_i64().unwrap_or_default();
            if start <= self.ledger.partition(topic, index as i32).start {
                continue;
            }
            eprintln!("    {topic}-{index} leaves its history below {start}");
            if !warning.contains(&format!("'{topic}'")) {
                findings.push(format!("{topic}-{index} starts at {start}, and the failback does not say so"));
            }
            self.ledger.leave_history(topic, index, start);
        }
        Ok(findings)
    }

    /// Lets the groups that a risk names read the history that the standby lacks. A group that needs none stays where it
    /// is, so a false alarm lasts.
    pub fn catch_up_as_advised(&mut self, risk: &Value) -> Result<()> {
        for group in GROUPS.into_iter().filter(|group| items(&risk["groups"]).any(|named| named == *group)) {
            let mut topics = Vec::from_iter(self.ledger.topics.keys().copied());
            topics.retain(|topic| {
                let is_named = items(&risk["topics"]).any(|named| named == *topic);
                self.ledger.topics[topic].partitions.iter().any(|partition| {
                    partition.needs_history(group)
                        || partition.has_leftover_in_history(group)
                        || (is_named && partition.is_behind_purge(group))
                })
            });
            if !topics.is_empty() {
                eprintln!("    {group} reads the history of {topics:?}");
                self.consume(group, &topics)?;
            }
        }
        Ok(())
    }
}
