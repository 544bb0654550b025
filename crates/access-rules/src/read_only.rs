//! Decides, without I/O, which principals the read-only and the hidden mirrors deny.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::read_only::{Denial, DeniedWriter, DenyState};
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Resource, Rules, concerns, host};

use crate::grants::{Topics, grants_write};
use crate::settings::own_principals_of;

const OPEN_BY_GRANT: &str = "an ACL grants that to User:*, and a DENY for User:* would stop Lockstep too; replace that \
    ACL with grants to named principals";
const OPEN_BY_DEFAULT: &str = "no ACL applies, and allow.everyone.if.no.acl.found may admit everybody; grant \
    Lockstep and the readers their access by name";
const UNKNOWN_PRINCIPAL: &str = "Lockstep cannot tell which principal is its own; set acl.sync.own.principals, \
    which is User:ANONYMOUS without a login";

pub fn deny(writer: &DeniedWriter) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: writer.topic.clone(),
        principal: writer.principal.clone(),
        host: host::EVERY_HOST.into(),
        operation: match writer.denial {
            Denial::Writes => Operation::Write,
            Denial::Everything => Operation::All,
            Denial::Reads | Denial::RevokedReads => Operation::Read,
            Denial::Describes => Operation::Describe,
        },
        permission: Permission::Deny,
    }
}

/// What is known of the destination.
pub struct Facts {
    pub acls: BTreeSet<Acl>,
    pub rules: Rules,
    /// The principal that Kafka derives from Lockstep's login by default.
    pub login: Option<String>,
    /// The principals that an operator has declared to be Lockstep's.
    pub declared: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct DenyPlan {
    /// The writers that need a DENY of Lockstep's. It may exist already.
    pub denied: BTreeSet<DeniedWriter>,
    /// The topics that stay open, by the reason.
    pub open: BTreeMap<&'static str, Topics>,
}

impl DenyPlan {
    /// Returns true if a topic stays open only because Lockstep's principal is not known.
    pub fn needs_own_principal(&self) -> bool {
        self.open.contains_key(UNKNOWN_PRINCIPAL)
    }

    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (why, topics) in &self.open {
            let topics = text::named("topic", topics.iter(), MESSAGE_NAMES_MAX);
            warnings.push(format!("Lockstep cannot close {topics} to other writers: {why}"));
        }
        warnings
    }
}

impl Facts {
    fn is_own(&self, principal: &str) -> bool {
        self.login.as_deref() == Some(principal) || self.declared.contains(principal)
    }

    /// Returns false if the brokers may know Lockstep by another name, for example under a mapping rule.
    fn knows_own_principal(&self) -> bool {
        !self.declared.is_empty()
            || self.rules.is_super_user == Some(true)
            || self.acls.iter().any(|acl| self.is_own(&acl.principal))
    }

    /// Returns true if the principal may be that other name. If the brokers have refused Lockstep nothing, it is a
    /// super user or has wide grants, so it is no ordinary producer.
    fn may_be_own(&self, principal: &str, applying: &[&Acl]) -> bool {
        let allows_configs = |acl: &&Acl| {
            acl.permission == Permission::Allow
                && concerns(acl, Operation::AlterConfigs)
                && (&*acl.principal == principal || &*acl.principal == EVERY_PRINCIPAL)
        };
        self.rules.is_super_user == Some(false) || applying.iter().any(allows_configs)
    }

    /// Plans the ACLs of read-only mirrors.
    pub fn plan(&self, topics: &Topics, is_recorded: impl Fn(&DeniedWriter) -> bool) -> DenyPlan {
        self.plan_denial(Denial::Writes, topics, is_recorded)
    }

    /// `is_recorded` accepts the writers whose DENY is Lockstep's. Such a DENY outlasts its grant, so that a stale list
    /// opens no topic.
    pub fn plan_denial(
        &self,
        denial: Denial,
        topics: &Topics,
        is_recorded: impl Fn(&DeniedWriter) -> bool,
    ) -> DenyPlan {
        let authorizer = Authorizer::new(&self.rules, &self.acls);
        let knows_own_principal = self.knows_own_principal();
        let mut plan = DenyPlan::default();
        for topic in topics {
            let denied = |denial, acl: &Acl| DeniedWriter {
                topic: Arc::clone(topic),
                principal: acl.principal.clone(),
                denial,
            };
            let is_own_deny =
                |denial, acl: &Acl| *acl == deny(&denied(denial, acl)) && is_recorded(&denied(denial, acl));
            let is_any_own_deny =
                |acl: &&Acl| is_own_deny(Denial::Writes, acl) || is_own_deny(Denial::Everything, acl);
            let resource = Resource::literal(ResourceType::Topic, topic);
            let applying: Vec<&Acl> = authorizer.applying(&resource).collect();
            let mut leave_open = |why: &'static str| plan.open.entry(why).or_default().insert(topic.clone());
            // Without another ACL, a DENY would lock everybody out of an open cluster's topic.
            if self.rules.may_be_open() && applying.iter().all(is_any_own_deny) {
                leave_open(OPEN_BY_DEFAULT);
                continue;
            }
            for &acl in &applying {
                if self.is_own(&acl.principal) || !(needs(denial, acl) || is_own_deny(denial, acl)) {
                    continue;
                }
                let writer = denied(denial, acl);
                if &*acl.principal == EVERY_PRINCIPAL {
                    leave_open(OPEN_BY_GRANT);
                } else if !knows_own_principal && self.may_be_own(&acl.principal, &applying) {
                    leave_open(UNKNOWN_PRINCIPAL);
                } else if is_recorded(&writer) || !self.acls.contains(&deny(&writer)) {
                    plan.denied.insert(writer);
                }
            }
        }
        // Hiding a topic from only some of its readers would refuse them for nothing.
        if denial == Denial::Everything {
            let DenyPlan { denied, open } = &mut plan;
            denied.retain(|denied| !open.values().any(|topics| topics.contains(&denied.topic)));
        }
        plan
    }
}

/// Returns true if the ACL's principal needs this DENY on the topics that the ACL covers.
pub fn needs(denial: Denial, acl: &Acl) -> bool {
    match denial {
        Denial::Writes => grants_write(acl),
        Denial::Everything | Denial::Reads | Denial::RevokedReads | Denial::Describes => {
            acl.resource_type == ResourceType::Topic
                && acl.permission == Permission::Allow
                && concerns(acl, Operation::Read)
        }
    }
}

/// A reverse link inherits the key only with the ACL sync, so both links count.
pub fn declared_principals(catalog: &Catalog, link: &Link) -> BTreeSet<String> {
    let mut declared = own_principals_of(&link.configs);
    declared.extend(catalog.routes().opposite(link).flat_map(|other| own_principals_of(&other.configs)));
    declared
}

pub fn is_placed(catalog: &Catalog, link: &Link, writer: &DeniedWriter) -> bool {
    let recorded = catalog.deny(&link.destination_cluster_id, writer);
    recorded.is_some_and(|deny| deny.link == link.id && deny.state == DenyState::Placed)
}

/// Returns the link's placed ACLs on the selected topics, without those that outlast their mirrors.
pub fn placed(catalog: &Catalog, link: &Link, selects: impl Fn(&str) -> bool) -> Vec<DeniedWriter> {
    catalog
        .denied_writers(link)
        .filter(|(writer, state)| *state == DenyState::Placed && selects(&writer.topic))
        .filter(|(writer, _)| writer.denial != Denial::RevokedReads)
        .map(|(writer, _)| writer.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::acls;

    const OWN: &str = "ALLOW User:lockstep ALL TOPIC LITERAL * *";
    const GRANT: &str = "ALLOW User:a WRITE TOPIC PREFIXED ord 10.0.0.1";
    const DENY: &str = "DENY User:a WRITE TOPIC LITERAL orders *";

    #[track_caller]
    fn check(listed: &[&str], is_recorded: bool, denied: &[&str], open: &[&str]) {
        let facts = Facts {
            acls: acls(listed),
            rules: Rules { is_super_user: Some(false), ..Rules::default() },
            login: Some("User:lockstep".into()),
            declared: BTreeSet::new(),
        };
        let plan = facts.plan(&Topics::from(["orders".into()]), |_| is_recorded);
        assert_eq!(BTreeSet::from_iter(plan.denied.iter().map(deny)), acls(denied));
        assert_eq!(Vec::from_iter(plan.open.into_keys()), open);
    }

    #[test]
    fn only_the_other_writers_of_the_topic_are_denied() {
        let reader = "ALLOW User:b READ TOPIC LITERAL orders *";
        check(&[OWN, GRANT, reader, "ALLOW User:c ALL TOPIC LITERAL other *"], false, &[DENY], &[]);
    }

    #[test]
    fn a_topic_is_hidden_from_all_of_its_other_readers_or_from_none() {
        let hide = |listed: &[&str]| {
            let rules = Rules { is_super_user: Some(false), ..Rules::default() };
            let login = Some("User:lockstep".into());
            let facts = Facts { acls: acls(listed), rules, login, declared: BTreeSet::new() };
            let plan = facts.plan_denial(Denial::Everything, &Topics::from(["orders".into()]), |_| false);
            (BTreeSet::from_iter(plan.denied.iter().map(deny)), Vec::from_iter(plan.open.into_keys()))
        };
        let reader = "ALLOW User:b READ TOPIC PREFIXED ord *";
        let hidden = acls(&["DENY User:b ALL TOPIC LITERAL orders *"]);
        assert_eq!(hide(&[OWN, GRANT, reader, "ALLOW User:* DESCRIBE TOPIC LITERAL * *"]), (hidden, vec![]));
        assert_eq!(
            hide(&[OWN, reader, "ALLOW User:* READ TOPIC LITERAL * *"]),
            (acls(&[]), vec![OPEN_BY_GRANT])
        );
    }

    #[test]
    fn an_operators_deny_is_not_claimed_and_an_own_one_outlasts_its_grant() {
        check(&[OWN, GRANT, DENY], false, &[], &[]);
        check(&[OWN, DENY], true, &[DENY], &[]);
    }

    #[test]
    fn a_mapped_principal_that_looks_like_a_super_user_is_not_denied() {
        let facts = Facts {
            acls: acls(&["ALLOW User:mapped ALL TOPIC LITERAL * *", GRANT]),
            rules: Rules::default(),
            login: Some("User:lockstep".into()),
            declared: BTreeSet::new(),
        };
        let plan = facts.plan(&Topics::from(["orders".into()]), |_| false);
        assert_eq!(BTreeSet::from_iter(plan.denied.iter().map(deny)), acls(&[DENY]));
        assert_eq!(Vec::from_iter(plan.open.into_keys()), [UNKNOWN_PRINCIPAL]);
    }

    #[test]
    fn no_deny_can_lock_lockstep_out() {
        check(&[OWN, GRANT, "ALLOW User:* WRITE TOPIC LITERAL * *"], false, &[DENY], &[OPEN_BY_GRANT]);
        check(&[DENY], true, &[], &[OPEN_BY_DEFAULT]);
        check(&["ALLOW User:mapped ALL TOPIC LITERAL * *", GRANT], false, &[], &[UNKNOWN_PRINCIPAL]);
        check(&[OWN, "DENY User:lockstep WRITE TOPIC LITERAL orders *"], true, &[], &[]);
    }
}
