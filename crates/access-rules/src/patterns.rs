//! Decides when a prefixed or wildcard write grant may be created, and which ones must be withdrawn (ADR 10).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::cuts::STAGING_PREFIX;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use kafka::api::acls::{Acl, Operation, ResourceType};
use kafka::authorizer::inquiry::OPEN_KEY;
use kafka::authorizer::{Authorizer, Resource, host};
use settings::link_keys::ACL_SYNC_MODE;

use crate::deny_overlap::{MissingDenies, blocked_remark};
use crate::grants::{
    Topics, applying_to, covers_any, grants_write, is_lockstep_topic, is_part_of, matching, may_be_part,
    narrowed,
};
use crate::mirrors::DestinationMirrors;
use crate::record;
use crate::settings::{AclSettings, WriteOnMirrors};

pub type Obstacles = BTreeMap<Acl, Obstacle>;

/// The reason why a pattern stays expanded, although it covers no mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Additive,
    /// The obstacle ends when Lockstep deletes the topic, soon after the stop.
    StagingTopic,
    LocalTopic(Arc<str>),
    /// The topic is no mirror, and the source has not said whether it has a topic of that name.
    UnknownTopic(Arc<str>),
    /// The topic has stopped without the grant, or an operator has revoked the grant since.
    StoppedTopic(Arc<str>),
    MissingDeny(Acl),
    IgnoredRange,
    FirstAcl,
    Refused(String),
}

/// The text completes the phrase "because".
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Additive => write!(f, "{ACL_SYNC_MODE}=additive could not withdraw it from a later mirror"),
            Self::StagingTopic => f.write_str("it would open a staging topic"),
            Self::LocalTopic(topic) => {
                write!(f, "it would open the destination's own topic '{topic}'")
            }
            Self::UnknownTopic(topic) => {
                write!(
                    f,
                    "it would open the destination's topic '{topic}', which the source is not known to have"
                )
            }
            Self::StoppedTopic(topic) => {
                write!(f, "it would open topic '{topic}', which has stopped and lacks this grant")
            }
            Self::MissingDeny(deny) => write!(f, "it {}", blocked_remark(deny)),
            Self::IgnoredRange => {
                f.write_str("the destination ignores its address range, or that of a DENY that limits it")
            }
            Self::FirstAcl => {
                write!(
                    f,
                    "it would be the first ACL of other topics, which closes them if the destination sets {OPEN_KEY}"
                )
            }
            Self::Refused(why) => write!(f, "a request was refused ({why})"),
        }
    }
}

/// Returns the risk of a mirror whose stop expands a pattern for a lasting reason.
pub fn risk(obstacles: &Obstacles, mirror: &MirrorTopic) -> Option<RiskChange> {
    let mut expanded =
        obstacles.iter().filter(|(acl, why)| acl.covers(&mirror.name) && **why != Obstacle::StagingTopic);
    let (pattern, obstacle) = expanded.next()?;
    let mut detail = format!("the stop does not grant {pattern} on new topics, because {obstacle}");
    let more = expanded.count();
    if more > 0 {
        detail.push_str(&format!("; {more} more of the topic's patterns stay expanded too"));
    }
    let observed = ObservedRisk { is_chosen: *obstacle == Obstacle::Additive, ..ObservedRisk::new(detail) };
    Some(RiskChange::of_mirror(mirror, RiskKind::AccessNotCopied, Some(observed)))
}

/// Returns the destination's mirrors, of any link, that no producer may reach yet. A fenced mirror counts until it is
/// `ready`, because its stop must first read its log ends and restore its configs.
pub fn closed_mirrors(catalog: &Catalog, link: &Link, ready: &Topics) -> Topics {
    let mirrors =
        catalog.routes().arriving_at(&link.destination_cluster_id).flat_map(|link| link.mirrors.values());
    let closed =
        mirrors.filter(|mirror| mirror.status != MirrorStatus::Stopped && !ready.contains(&mirror.name));
    closed.map(|mirror| mirror.name.clone()).collect()
}

/// Returns true if the destination already grants on the topic what the pattern would grant.
fn is_granted(destination: &Authorizer<'_>, pattern: &Acl, topic: &Arc<str>) -> bool {
    narrowed(pattern, topic).is_some_and(|grant| {
        destination.applying(&Resource::of(&grant)).any(|acl| narrowed(acl, topic).as_ref() == Some(&grant))
    })
}

#[derive(Clone, Copy)]
pub struct PatternInput<'a> {
    pub destination: &'a Authorizer<'a>,
    /// The destination's topics, without those whose stop wants the patterns now.
    pub other_topics: &'a Topics,
    pub stopped: &'a Topics,
    /// The source's topics, by the names that their mirrors would have.
    pub at_source: Option<&'a Topics>,
    pub missing_denies: &'a MissingDenies<'a>,
}

impl PatternInput<'_> {
    pub fn obstacles(self, patterns: &BTreeSet<Acl>) -> Obstacles {
        patterns.iter().filter_map(|pattern| Some((pattern.clone(), self.obstacle(pattern)?))).collect()
    }

    fn obstacle(self, pattern: &Acl) -> Option<Obstacle> {
        let rules = self.destination.rules;
        let is_ignored = |acl: &Acl| host::is_range(&acl.host) && !rules.knows_ranges;
        let deny = self.missing_denies.limiting(pattern).next();
        if is_ignored(pattern) || deny.is_some_and(is_ignored) {
            return Some(Obstacle::IgnoredRange);
        }
        if let Some(deny) = deny {
            return Some(Obstacle::MissingDeny(deny.clone()));
        }
        // Lockstep would lose its access to future mirrors.
        if self.destination.may_be_open(&Resource::of(pattern)) && rules.is_super_user != Some(true) {
            return Some(Obstacle::FirstAcl);
        }
        let covered = || matching(self.other_topics, pattern);
        let mut opened = covered()
            .filter(|topic| !is_lockstep_topic(topic) && !is_granted(self.destination, pattern, topic));
        opened.find_map(|topic| self.obstacle_on(topic)).or_else(|| {
            covered().any(|topic| topic.starts_with(STAGING_PREFIX)).then_some(Obstacle::StagingTopic)
        })
    }

    fn obstacle_on(self, topic: &Arc<str>) -> Option<Obstacle> {
        match self.at_source {
            _ if self.stopped.contains(topic) => Some(Obstacle::StoppedTopic(topic.clone())),
            None => Some(Obstacle::UnknownTopic(topic.clone())),
            Some(at_source) if !at_source.contains(topic) => Some(Obstacle::LocalTopic(topic.clone())),
            Some(_) => self
                .destination
                .may_be_open(&Resource::literal(ResourceType::Topic, topic))
                .then_some(Obstacle::FirstAcl),
        }
    }
}

/// Returns the link's recorded write patterns that it has not created, and that cover no mirror but the `ready` ones.
pub fn unwritten(catalog: &Catalog, link: &Link, ready: &Topics) -> BTreeSet<Acl> {
    let Some(settings) = AclSettings::of(&link.configs) else { return BTreeSet::new() };
    let mut patterns = record::write_patterns(catalog, &link.id);
    patterns.retain(|acl, state| {
        *state != AclState::Written
            && settings.selects(acl)
            && !settings.own_principals.contains(&*acl.principal)
    });
    if patterns.is_empty() || settings.write_on_mirrors != WriteOnMirrors::AtStop {
        return BTreeSet::new();
    }
    let closed = closed_mirrors(catalog, link, ready);
    patterns.into_keys().filter(|acl| !covers_any(acl, &closed)).collect()
}

/// Returns the unwritten patterns that cover a stopped topic and no mirror.
pub fn of_stopped_topics(catalog: &Catalog, link: &Link) -> BTreeSet<Acl> {
    let mut patterns = unwritten(catalog, link, &Topics::new());
    if !patterns.is_empty() {
        let stopped = DestinationMirrors::of(catalog, link).stopped;
        patterns.retain(|acl| covers_any(acl, &stopped));
    }
    patterns
}

/// Returns the write patterns that the link has created and may delete. They would open new mirrors even after its
/// sync is turned off.
pub fn created(catalog: &Catalog, link: &Link) -> Vec<Acl> {
    let mut patterns = record::write_patterns(catalog, &link.id);
    patterns.retain(|acl, state| {
        *state != AclState::Withheld && (grants_write(acl) || !link.keeps_access_of(&acl.principal))
    });
    if patterns.is_empty() || !AclSettings::configured(&link.configs).withdraws_writes() {
        return Vec::new();
    }
    patterns.into_keys().collect()
}

/// Returns true if the topic has a write block, and its clients' return to the link's source can no longer be cancelled. Clients
/// that move on to a third cluster come back on a link that would not create their grants again.
pub fn is_blocked_for_good(
    catalog: &Catalog,
    link: &Link,
    mirrors: &DestinationMirrors,
    topic: &Arc<str>,
) -> bool {
    let block = catalog.write_blocks.get(&link.destination_cluster_id).and_then(|blocks| blocks.get(topic));
    block.is_some_and(|block| {
        let leads_back =
            |key: &&MirrorKey| catalog.links.get(&key.link).is_some_and(|other| other.is_reverse_of(link));
        let mut promoted = block.mirrors.iter().filter(leads_back).filter_map(|key| catalog.mirror(key));
        mirrors.pending_failbacks.contains(topic) || promoted.any(|mirror| mirror.is_fenced())
    })
}

/// Returns the parts of the grants of ALL that the link has created whole. They would outlast its revocation. `originals`
/// are the last known [original parts](crate::grants::original_parts).
pub fn needless_parts(catalog: &Catalog, link: &Link, originals: &BTreeSet<Acl>) -> Vec<Acl> {
    if !catalog.routes().has_stopped_mirror(link) {
        return Vec::new();
    }
    let mut written = record::recorded(catalog, &link.id);
    written.retain(|_, state| *state == AclState::Written);
    let mirrors = DestinationMirrors::of(catalog, link);
    let is_needless = |acl: &&Acl| {
        let whole = Acl { operation: Operation::All, ..(*acl).clone() };
        may_be_part(acl)
            && !applying_to(originals, &acl.resource_name).iter().any(|original| is_part_of(acl, original))
            && !originals.contains(*acl)
            && written.contains_key(&whole)
            && covers_any(acl, &mirrors.stopped)
            && !covers_any(acl, &mirrors.mirrored)
            && !covers_any(acl, &mirrors.pending_failbacks)
    };
    written.keys().filter(is_needless).cloned().collect()
}
