//! The reasons why share groups are not synced, and the risk that names them.

use std::collections::BTreeMap;

use api_model::limits::SUMMARY_NAMES_MAX;
use catalog::Link;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::SHARE_GROUPS;
use kafka::{Error, ErrorCode};
use offset_rules::arrivals::Obstacle;
use offset_rules::kept;

use crate::sync::group_errors::GROUP_ID_NOT_FOUND;
use crate::sync::side::Side;

const UNSUPPORTED_VERSION: ErrorCode = ErrorCode(35);
const NON_EMPTY_GROUP: ErrorCode = ErrorCode(68);

/// The texts name no exact offset, because each change of the risk is a write to the catalog.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("grant Lockstep {0}")]
    Denied(String),
    #[error("the {0} does not offer share groups, which need Kafka 4.2 or later with share.version=1")]
    Unsupported(&'static str),
    #[error("the group has members at the destination; stop them, or exclude the group")]
    InUse,
    #[error(
        "the destination has another type of group with this id, or is older than Kafka 4.2 and cannot create the group"
    )]
    NotCreated,
    #[error(
        "the group is ahead of the source at the destination; run 'lockstep link sync-offsets LINK --reset GROUP', or \
         exclude a group that has moved"
    )]
    Ahead,
    #[error(
        "{0} differs while links run in both directions or in a ring; give it the same value in both clusters"
    )]
    ConfigConflict(&'static str),
    #[error(
        "the destination keeps its own {0}; give it the same value in both clusters, or exclude the group"
    )]
    OwnConfig(&'static str),
    #[error(
        "the destination's own group of this id runs with the source's {0}; exclude the group, and delete that value \
         with kafka-configs.sh if it is not wanted"
    )]
    CopyInOwnGroup(&'static str),
    #[error(
        "the group has a start at the destination that the source lacks, so it may skip records or receive old ones; run \
         'lockstep link sync-offsets LINK --reset GROUP', or exclude a group that belongs there"
    )]
    UnknownStart,
    #[error(
        "the group still needs records from before a mirror's start, and would skip up to {0} offsets; let it work on at \
         the source, or exclude it"
    )]
    BelowStart(u64),
    #[error(
        "the group has no {} at the destination, so it would drop its dead letters; set that config with kafka-configs.sh",
        offset_rules::share::DEAD_LETTER_TOPIC
    )]
    NoDeadLetterTopic,
    #[error(
        "the id shows that its configs have passed this link before, so other links lead back to the source; exclude such \
         ids, and delete their configs"
    )]
    Circles,
    /// Another attempt may succeed.
    #[error("{0}")]
    Failed(String),
}

impl From<Obstacle> for Reason {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Conflict(key) => Self::ConfigConflict(key),
            Obstacle::NoDeadLetterTopic => Self::NoDeadLetterTopic,
            Obstacle::OwnValue(key) => Self::OwnConfig(key),
            Obstacle::CopyInOwnGroup(key) => Self::CopyInOwnGroup(key),
        }
    }
}

impl Reason {
    /// `operation` is the grant that the request needs.
    pub fn of_code(side: Side, operation: &str, code: ErrorCode) -> Self {
        match code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                Self::Denied(format!("{operation} on the group at the {side}"))
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                Self::Denied(format!("{operation} on the group's topics at the {side}"))
            }
            UNSUPPORTED_VERSION => Self::Unsupported(side.name()),
            NON_EMPTY_GROUP => Self::InUse,
            GROUP_ID_NOT_FOUND => Self::NotCreated,
            _ => Self::Failed(format!("the {side} responded with {code}")),
        }
    }

    pub fn of_error(side: Side, operation: &str, error: &Error) -> Self {
        match error {
            Error::Broker { code, .. } => Self::of_code(side, operation, *code),
            Error::Unsupported { .. } => Self::Unsupported(side.name()),
            _ => Self::Failed(format!("a request to the {side} failed: {error}")),
        }
    }

    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Failed(_))
    }
}

/// The first reason of each group.
#[derive(Clone, Debug, Default)]
pub struct Unsynced(pub BTreeMap<String, Reason>);

impl Unsynced {
    pub fn add(&mut self, group: &str, reason: Reason) {
        self.0.entry(group.to_owned()).or_insert(reason);
    }

    pub fn add_all(&mut self, groups: impl IntoIterator<Item = impl AsRef<str>>, reason: &Reason) {
        for group in groups {
            self.add(group.as_ref(), reason.clone());
        }
    }

    /// Fails if another attempt may give a more complete result.
    pub fn check_final(&self) -> Result<(), String> {
        match self.0.iter().find(|(_, reason)| reason.is_retriable()) {
            Some((group, reason)) => Err(format!("share group '{group}': {reason}")),
            None => Ok(()),
        }
    }

    pub fn remark(&self) -> Option<String> {
        let mut by_reason: BTreeMap<String, Vec<&String>> = BTreeMap::new();
        for (group, reason) in &self.0 {
            by_reason.entry(reason.to_string()).or_default().push(group);
        }
        let mut parts = Vec::new();
        for (reason, groups) in by_reason.iter().take(SUMMARY_NAMES_MAX) {
            parts.push(format!("{} ({reason})", kept::quoted(groups)?));
        }
        if by_reason.len() > parts.len() {
            parts.push("and others".to_owned());
        }
        (!parts.is_empty()).then(|| format!("{SHARE_GROUPS}: {}", parts.join(", ")))
    }

    /// Sets the link's risk to a remark about these groups, or clears it.
    pub fn risk(&self, remark: Option<&str>) -> RiskChange {
        let observed =
            |remark: &str| ObservedRisk { groups: self.0.keys().collect(), ..ObservedRisk::new(remark) };
        RiskChange::of_link(RiskKind::ShareGroupsNotSynced, remark.map(observed))
    }
}

/// Returns the groups that the last pass on any node could not sync.
pub fn recorded(link: &Link) -> Option<&ObservedRisk> {
    Some(&link.risks.get(&RiskKind::ShareGroupsNotSynced)?.observed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalog_names_each_reason_until_all_groups_are_synced() {
        let mut unsynced = Unsynced::default();
        unsynced
            .add("mail", Reason::of_code(Side::Destination, "READ", ErrorCode::GROUP_AUTHORIZATION_FAILED));
        unsynced.add_all((0..1_000).map(|number| format!("jobs-{number}")), &Reason::InUse);
        let mut link = Link::default();
        link.record_risks([unsynced.risk(unsynced.remark().as_deref())], 1);
        let risk = recorded(&link).unwrap();
        assert_eq!(risk.groups.count, 1_001);
        let start = "share groups are not synced: 'mail' (grant Lockstep READ on the group at the destination), 'jobs-0'";
        assert!(
            risk.detail.starts_with(start) && risk.detail.contains("more (the group has members"),
            "{risk:?}"
        );
        link.record_risks([Unsynced::default().risk(None)], 2);
        assert_eq!(recorded(&link), None);
    }
}
