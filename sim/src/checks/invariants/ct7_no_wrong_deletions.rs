//! CT-7: an incomplete listing from the source never causes a deletion at the destination.
//!
//! An ACL that the source has had all along stays at the destination. The exception is an ACL that allows
//! writes to a mirror topic, which is not created until the mirror stops, and a pattern that gives way to a grant on
//! each mirror. A topic is deleted only at the operator's request, and a committed offset only with its topic. A staging topic stays while a mirror reads it.
//! `ct7_copies` has the exceptions for the copies of deleted topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker::{Acl, State};
use catalog::MirrorStatus;
use catalog::cuts::STAGING_PREFIX;
use catalog::ownership::{POSITIONS_SUFFIX, RECORD_PREFIX};
use consensus::Applied;
use data_path::clusters::capabilities::TRIAL_TOPIC_PREFIX;

use super::Invariant;
use super::ct7_copies::Copies;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::env::clusters::DESTINATION;
use crate::model::expected_failures::Excuse;
use crate::model::intent::Intent;
use crate::model::source_history::TopicPartition;
use crate::workload::acl_admin::{LITERAL, allows_write_to, is_group_acl, matches_topic};

/// The time within which requests that were in flight when a topic became a mirror have arrived.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct KeepsAcls {
    at_source: BTreeSet<Acl>,
    at_destination: BTreeSet<Acl>,
    /// The ACLs that the source has revoked at least once.
    revoked: BTreeSet<Acl>,
    /// The mirrors that are not stopping, each with the time at which that was first seen.
    mirrored: BTreeMap<String, Option<Duration>>,
    /// Every topic that has ever been a mirror.
    mirrors: BTreeSet<String>,
}

impl Invariant for KeepsAcls {
    fn id(&self) -> &'static str {
        "CT-7"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Owners(applied, _) => self.record_catalog(applied),
            Observation::Logs(logs) => {
                if let (Some(source), Some(destination)) = (&logs.source.acls, &logs.destination.acls) {
                    return self.check(source, destination, logs.at);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl KeepsAcls {
    fn record_catalog(&mut self, applied: &Applied) {
        let links = applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
        let mirrors = links.flat_map(|link| link.mirrors.values());
        let mirrors = mirrors.filter(|mirror| !mirror.is_fenced() && mirror.status != MirrorStatus::Stopped);
        let names: BTreeSet<String> = mirrors.map(|mirror| mirror.name.to_string()).collect();
        self.mirrored.retain(|name, _| names.contains(name));
        for name in names {
            self.mirrors.insert(name.clone());
            self.mirrored.entry(name).or_default();
        }
    }

    fn check(
        &mut self,
        source: &BTreeSet<Acl>,
        destination: &BTreeSet<Acl>,
        at: Duration,
    ) -> Result<(), String> {
        if self.at_source != *source {
            self.revoked.extend(self.at_source.difference(source).cloned());
            self.at_source = source.clone();
        }
        for since in self.mirrored.values_mut() {
            since.get_or_insert(at);
        }
        if self.at_destination == *destination {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.at_destination, destination.clone());
        let opened = |acl: &Acl| self.mirrors.iter().any(|mirror| allows_write_to(acl, mirror));
        // A pattern that would open one of the destination's own topics gives way to a grant on each mirror.
        let is_narrowed = |acl: &Acl| {
            let literal =
                |mirror: &String| Acl { pattern_type: LITERAL, resource_name: mirror.clone(), ..acl.clone() };
            let mut covered = self.mirrored.keys().filter(|mirror| matches_topic(acl, mirror)).peekable();
            covered.peek().is_some() && covered.all(|mirror| destination.contains(&literal(mirror)))
        };
        let is_wrong = |acl: &&Acl| {
            source.contains(*acl) && !self.revoked.contains(*acl) && !opened(acl) && !is_narrowed(acl)
        };
        if let Some(acl) = before.difference(destination).find(is_wrong) {
            return Err(format!("{acl:?} was deleted, and the source has had it all along"));
        }
        let is_known = |since: &Option<Duration>| since.is_some_and(|since| at >= since + IN_FLIGHT_MAX);
        let known = self.mirrored.iter().filter(|(_, since)| is_known(since)).map(|(mirror, _)| mirror);
        for mirror in known {
            if let Some(acl) = destination.difference(&before).find(|acl| allows_write_to(acl, mirror)) {
                return Err(format!("{acl:?} lets others write to {mirror}, which is a mirror"));
            }
        }
        Ok(())
    }
}

#[derive(Default)]
pub struct KeepsTopics {
    topics: BTreeSet<String>,
    committed_offsets: BTreeMap<String, BTreeSet<TopicPartition>>,
    /// Topics whose deletion was asked for, whatever the answer.
    deleted: BTreeSet<String>,
    /// The staging topics that mirrors read.
    staging: BTreeSet<String>,
    copies: Copies,
    /// The recovery topics by the name of their links, with which they go.
    records: BTreeMap<String, BTreeSet<String>>,
}

impl Invariant for KeepsTopics {
    fn id(&self) -> &'static str {
        "CT-7"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Owners(applied, _) => {
                let mirrors = applied.catalog.links.values().flat_map(|link| link.mirrors.values());
                self.staging = mirrors
                    .filter_map(|mirror| mirror.cut.staging_topic.as_deref())
                    .map(str::to_owned)
                    .collect();
                for link in
                    applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name)
                {
                    self.copies.record_link(link);
                    self.records
                        .entry(link.name.to_string())
                        .or_default()
                        .insert(format!("{RECORD_PREFIX}{}", link.id.0));
                    for mirror in link.mirrors.values() {
                        if mirror.is_reverting && mirror.existing_topic().is_none() {
                            self.deleted.insert(mirror.name.to_string());
                        }
                    }
                }
                self.topics.retain(|topic| must_stay(topic, &self.staging));
            }
            Observation::Submitting(Intent::DeleteLink(link)) => {
                for record in self.records.get(&*link.name).into_iter().flatten() {
                    self.deleted.extend([format!("{record}{POSITIONS_SUFFIX}"), record.clone()]);
                }
            }
            Observation::Submitting(Intent::DeleteMirror { mirror, with_topic: true }) => {
                self.deleted.insert(mirror.topic.clone());
            }
            Observation::Logs(logs) => {
                for excuse in logs.expected_failures.excuses() {
                    if let Excuse::DeletedTopic(topic) = excuse {
                        self.topics.remove(topic);
                    }
                }
                self.copies.record_logs(logs);
                self.check(logs)?;
                self.record_state(logs.destination);
            }
            _ => {}
        }
        Ok(())
    }
}

impl KeepsTopics {
    fn check(&mut self, logs: &ClusterLogs<'_>) -> Result<(), String> {
        let destination = logs.destination;
        let is_gone = |topic: &String| !self.deleted.contains(topic) && destination.topic(topic).is_none();
        for topic in Vec::from_iter(self.topics.iter().filter(|topic| is_gone(topic)).cloned()) {
            self.copies
                .check_deletion(&topic, logs)
                .map_err(|why| format!("{topic} was deleted without a request: {why}"))?;
            self.topics.remove(&topic);
            self.committed_offsets.values_mut().for_each(|keys| keys.retain(|key| key.0 != topic));
        }
        for (group, keys) in &self.committed_offsets {
            let offsets = destination.groups.get(group).map(|found| &found.offsets);
            let is_gone = |(topic, partition): &&TopicPartition| {
                offsets.and_then(|all| all.get(topic, *partition)).is_none() && !self.deleted.contains(topic)
            };
            if let Some((topic, partition)) = keys.iter().find(is_gone) {
                return Err(format!("{group} has lost its committed offset in {topic}[{partition}]"));
            }
        }
        Ok(())
    }

    fn record_state(&mut self, destination: &State) {
        for (topic, _) in destination.topics() {
            if !self.topics.contains(topic) && must_stay(topic, &self.staging) {
                self.topics.insert(topic.to_owned());
            }
        }
        for (group, found) in destination.groups.iter() {
            let known = self.committed_offsets.entry(group.to_owned()).or_default();
            for (key, _) in found.offsets.iter() {
                if !known.contains(key) {
                    known.insert(key.clone());
                }
            }
        }
    }
}

fn must_stay(topic: &str, staging: &BTreeSet<String>) -> bool {
    staging.contains(topic) || !(topic.starts_with(STAGING_PREFIX) || topic.starts_with(TRIAL_TOPIC_PREFIX))
}

/// # Errors
/// Names a group ACL that the destination lacks. Other ACLs may be withheld because of mirrors.
pub fn check_converged(logs: &ClusterLogs<'_>) -> Result<(), String> {
    let (Some(source), Some(destination)) = (&logs.source.acls, &logs.destination.acls) else {
        return Ok(());
    };
    match source.difference(destination).find(|acl| is_group_acl(acl)) {
        Some(acl) => Err(format!("{acl:?} is missing at the destination")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a topic ACL. Operation 4 is WRITE.
    fn acl(name: &str, operation: i8) -> Acl {
        Acl {
            resource_type: 2,
            pattern_type: 3,
            resource_name: name.to_owned(),
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation,
            permission: 3,
        }
    }

    fn check_acls(
        invariant: &mut KeepsAcls,
        at_s: u64,
        source: &[&Acl],
        destination: &[&Acl],
    ) -> Result<(), String> {
        let set = |acls: &[&Acl]| acls.iter().map(|acl| (*acl).clone()).collect();
        invariant.check(&set(source), &set(destination), Duration::from_secs(at_s))
    }

    #[test]
    fn acl_that_the_source_always_had_must_stay() {
        let (mut invariant, kept, revoked) = (KeepsAcls::default(), acl("a", 3), acl("b", 3));
        assert_eq!(check_acls(&mut invariant, 0, &[&kept, &revoked], &[&kept, &revoked]), Ok(()));
        assert_eq!(check_acls(&mut invariant, 1, &[&kept], &[&kept, &revoked]), Ok(()));
        assert_eq!(check_acls(&mut invariant, 2, &[&kept, &revoked], &[&kept]), Ok(()), "late");
        assert!(check_acls(&mut invariant, 3, &[&kept, &revoked], &[]).is_err());
    }

    #[test]
    fn no_acl_may_allow_writes_to_a_mirror() {
        let (mut invariant, opens) = (KeepsAcls::default(), acl("*", 4));
        invariant.mirrors.insert("m".to_owned());
        invariant.mirrored.insert("m".to_owned(), None);
        assert_eq!(check_acls(&mut invariant, 0, &[&opens], &[]), Ok(()));
        assert_eq!(
            check_acls(&mut invariant, 5, &[&opens], &[&opens]),
            Ok(()),
            "the request was already in flight"
        );
        assert_eq!(check_acls(&mut invariant, 6, &[&opens], &[]), Ok(()), "the ACL was deleted again");
        assert!(check_acls(&mut invariant, 40, &[&opens], &[&opens]).is_err());
    }
}
