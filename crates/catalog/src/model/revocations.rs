//! The ACLs that a link's source has lost, so that an operator can undo an accident (ADR 10).

use serde::{Deserialize, Serialize};

use crate::acls::{ACLS_MAX, AclBinding};
use crate::{Outcome, PersistentMap};

/// The time for which a link remembers a revoked ACL.
pub const KEPT_MS: i64 = 7 * 24 * 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations {
    /// Each ACL in its destination form, with the time of its revocation in milliseconds since 1970.
    pub acls: PersistentMap<AclBinding, i64>,
    /// True if the source has listed a grant on topics for Lockstep. A list without any may then be wrong.
    pub expects_own_grant: bool,
}

impl Revocations {
    pub fn recent(&self, now_ms: i64) -> impl Iterator<Item = (&AclBinding, i64)> {
        self.acls.iter().map(|(acl, at_ms)| (acl, *at_ms)).filter(move |(_, at_ms)| now_ms - at_ms < KEPT_MS)
    }

    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.recent(now_ms).count() < self.acls.len()
    }

    /// Adds the ACLs, and forgets the expired ones. A full list takes no new entry.
    pub(crate) fn record(&mut self, acls: Vec<AclBinding>, expects_own_grant: bool, at_ms: i64) -> Outcome {
        let before = self.clone();
        self.acls.retain(|_, revoked_ms| at_ms - *revoked_ms < KEPT_MS);
        for acl in acls.into_iter().filter(AclBinding::is_bounded) {
            if self.acls.len() < ACLS_MAX || self.acls.contains_key(&acl) {
                self.acls.insert(acl, at_ms);
            }
        }
        self.expects_own_grant = expects_own_grant;
        if *self == before { Outcome::Unchanged } else { Outcome::Done }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_blocks::blocking_acl;

    #[test]
    fn an_acl_is_kept_for_a_week_after_its_last_revocation() {
        let [orders, refunds] = ["orders", "refunds"].map(|topic| blocking_acl(&topic.into()));
        let mut list = Revocations::default();
        list.record(vec![orders.clone(), refunds], false, 0);
        list.record(vec![orders.clone()], false, 5);
        assert!(!list.has_expired(KEPT_MS - 1) && list.has_expired(KEPT_MS));
        assert_eq!(list.record(Vec::new(), false, KEPT_MS), Outcome::Done);
        assert_eq!(Vec::from_iter(list.recent(0)), [(&orders, 5)]);
    }
}
