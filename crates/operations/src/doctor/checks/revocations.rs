//! Prints the commands that undo the deletion of ACLs at the source.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use access_rules::findings::named;
use access_rules::revocations;
use api_model::Finding;
use api_model::text::counted;
use codes::doctor::Diagnosis;

use crate::doctor::facts::{ClusterFacts, Scope};

/// Each of the latest revocations has its own finding, so that undoing an accident undoes nothing else. The older ones
/// share one.
const SEPARATE_MAX: usize = 5;

pub fn findings(scope: &Scope<'_>, source: &ClusterFacts) -> Vec<Finding> {
    // A caller without access to the cluster does not see its ACLs.
    if source.bootstrap.is_none() {
        return Vec::new();
    }
    let missing = revocations::missing(scope.link, source.listed_acls().unwrap_or(&BTreeSet::new()));
    let missing = Vec::from_iter(missing.into_iter().rev());
    let (latest, older) = missing.split_at(missing.len().min(SEPARATE_MAX));
    let finding = |times: &[(i64, Vec<_>)]| {
        let (minute, _) = times.first()?;
        let acls = Vec::from_iter(times.iter().flat_map(|(_, acls)| acls));
        let time =
            humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(minute.unsigned_abs() * 60));
        let when = if times.len() == 1 { "in the minute after" } else { "until a minute after" };
        let message =
            format!("{} lost {} {when} {time}: {}", source.label(), counted(acls.len(), "ACL"), named(&acls));
        Some(
            Diagnosis::AclsRevoked.finding(message).with_commands(acls.iter().map(|acl| source.restore(acl))),
        )
    };
    latest.chunks(1).chain([older]).filter_map(finding).collect()
}
