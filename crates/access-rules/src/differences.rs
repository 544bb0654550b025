//! Describes the users whom a link's destination would refuse or allows to write, as the catalog has them.
//!
//! The operator's acceptance is applied here and not in the comparison, so that it also works during an outage.

use std::collections::BTreeSet;

use api_model::text::{flag, lockstep};
use catalog::access::{AccessDifference, DifferenceList};
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Link, MirrorTopic};
use kafka::authorizer::EVERY_PRINCIPAL;
use settings::link_keys::ACL_ACCEPTED_DIFFERENCES;
use settings::principals::{STRICT_PRINCIPALS_MAX, strict_principals};

/// The number of users whose reasons a message gives.
const EXPLAINED_MAX: usize = 5;
/// The number of users that a message names, and that its command adds to the accepted ones.
const NAMED_MAX: usize = 20;

/// The principals of `acl.sync.accepted.differences`.
#[derive(Clone, Debug, Default, Hash)]
pub struct Accepted(BTreeSet<String>);

impl Accepted {
    /// The value was validated when it was set.
    pub fn of(link: &Link) -> Self {
        let list = ACL_ACCEPTED_DIFFERENCES.configured(&link.configs);
        Self(list.and_then(|list| strict_principals(list).ok()).unwrap_or_default())
    }

    pub fn names(&self, principal: &str) -> bool {
        self.0.contains(principal)
    }

    pub fn includes(&self, principal: &str) -> bool {
        self.names(EVERY_PRINCIPAL) || self.names(principal)
    }

    /// Returns the sentence with the command that also accepts these users, as far as the key can hold them.
    fn advice(&self, link: &Link, differences: &[&AccessDifference]) -> Option<String> {
        let principals = differences.iter().take(NAMED_MAX).map(|difference| &*difference.principal);
        let mut added = Vec::from_iter(principals.filter(|principal| fits_command(principal)));
        // Accepting everybody would also hide the next difference, so the named users come first.
        if added.len() > 1 {
            added.retain(|principal| *principal != EVERY_PRINCIPAL);
        }
        added.truncate(STRICT_PRINCIPALS_MAX.saturating_sub(self.0.len()));
        if added.is_empty() || !self.0.iter().all(|principal| fits_command(principal)) {
            return None;
        }
        let whom = match added[..] {
            [EVERY_PRINCIPAL] => "this and every later difference of all users".to_owned(),
            _ if added.len() == differences.len() => "this instead".to_owned(),
            _ => format!("{} of these users instead", added.len()),
        };
        let all = Vec::from_iter(self.0.iter().map(String::as_str).chain(added)).join(";");
        let flags = flag("cluster", &link.destination)
            + &flag("config", &format!("{ACL_ACCEPTED_DIFFERENCES}={all}"));
        Some(format!("To accept {whom}, run: {}", lockstep("link update", &link.name, &flags)))
    }
}

/// Returns false if `--config` would not take the text for this one principal. Any client can choose its certificate's name,
/// and a comma before a config key would make the command set that key.
fn fits_command(principal: &str) -> bool {
    let begins_key = |part: &str| part.split_once('=').is_some_and(|(name, _)| name.contains('.'));
    strict_principals(principal).is_ok_and(|parsed| parsed.len() == 1 && parsed.contains(principal))
        && !principal.split(',').skip(1).any(begins_key)
}

/// One message about several users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub kind: RiskKind,
    pub detail: String,
    pub is_accepted: bool,
    /// The sentence with the command that accepts the users.
    pub advice: Option<String>,
}

/// Describes the differences that concern these running mirrors.
pub fn describe(link: &Link, mirrors: &[&MirrorTopic]) -> Vec<Described> {
    let recorded = &link.access.differences;
    if mirrors.is_empty() || (recorded.refused.listed.is_empty() && recorded.writers.listed.is_empty()) {
        return Vec::new();
    }
    let accepted = Accepted::of(link);
    let topics = BTreeSet::from_iter(mirrors.iter().map(|mirror| &*mirror.name));
    let mut all = Vec::new();
    for (kind, list, start) in [
        (RiskKind::AccessLost, &recorded.refused, "after a move, the destination refuses"),
        (RiskKind::MirrorWritable, &recorded.writers, "the destination's own ACLs open running mirrors to"),
    ] {
        let DifferenceList { listed, unlisted } = list;
        let concerning =
            listed.iter().filter(|difference| difference.concerns(|topic| topics.contains(topic)));
        let (chosen, open): (Vec<_>, Vec<_>) =
            concerning.partition(|difference| accepted.includes(&difference.principal));
        let (more_chosen, more_open) =
            if accepted.names(EVERY_PRINCIPAL) { (*unlisted, 0) } else { (0, *unlisted) };
        if !open.is_empty() || more_open > 0 {
            let detail = format!("{start} {}", users(&open, more_open));
            all.push(Described { kind, detail, is_accepted: false, advice: accepted.advice(link, &open) });
        }
        if !chosen.is_empty() {
            let detail = format!("as accepted, {start} {}", users(&chosen, more_chosen));
            all.push(Described { kind, detail, is_accepted: true, advice: None });
        }
    }
    all
}

fn users(differences: &[&AccessDifference], unlisted: u64) -> String {
    let mut parts = Vec::new();
    for (index, AccessDifference { principal, detail, .. }) in differences.iter().take(NAMED_MAX).enumerate()
    {
        parts.push(if index < EXPLAINED_MAX {
            format!("{principal} ({detail})")
        } else {
            principal.to_string()
        });
    }
    let count = differences.len() as u64 + unlisted;
    let more = count - parts.len() as u64;
    match (count, more) {
        _ if parts.is_empty() => format!("{count} further users"),
        (1, _) => parts.concat(),
        (_, 0) => format!("{count} users: {}", parts.join("; ")),
        _ => format!("{count} users: {}; and {more} more", parts.join("; ")),
    }
}

/// Describes the users of a mirror whom the destination would refuse, and whom the operator has not accepted.
pub fn refused_users(link: &Link, mirror: &MirrorTopic) -> Option<String> {
    refused_on(link, &[mirror])
}

fn refused_on(link: &Link, mirrors: &[&MirrorTopic]) -> Option<String> {
    let mut described = describe(link, mirrors).into_iter();
    described.find(|found| found.kind == RiskKind::AccessLost && !found.is_accepted).map(|found| found.detail)
}

/// Returns the risk that the result of a mirror's stop keeps, because the link's differences change afterwards.
pub fn risk_at_stop(link: &Link, mirror: &MirrorTopic) -> Option<RiskChange> {
    let observed = ObservedRisk::new(refused_users(link, mirror)?);
    Some(RiskChange::of_mirror(mirror, RiskKind::AccessLost, Some(observed)))
}
