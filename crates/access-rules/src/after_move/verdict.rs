//! Finds the differences that lower a link's protection (ADR 33): the users of the mirrored topics whom the destination
//! would certainly refuse, and the users who can write to a mirror now.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::EXAMPLES_MAX;
use catalog::access::{AccessDifference, AccessDifferences, DifferenceList, TOPICS_MAX, USERS_MAX};
use catalog::{Catalog, Link};
use kafka::api::acls::Operation::{self, Alter, Describe, Read, Write};
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::host::EVERY_HOST;
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Requester, Resource, Rules};

use super::logins::{Login, Logins};
use super::place::Place;
use super::{Comparison, Mirror};
use crate::denied_writes::is_blanket_deny;
use crate::differences::Accepted;
use crate::findings::named;
use crate::grants::Topics;
use crate::other_links::own_denies;

/// The operations without which a client cannot use a topic. The others belong to administrators.
pub(super) const ON_TOPIC: [Operation; 3] = [Read, Write, Describe];
/// The number of reasons that one user's difference names.
const REASONS_MAX: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub differences: AccessDifferences,
    /// Names the users whose logins cannot be judged. It lowers nothing.
    pub unjudged: Option<String>,
}

/// What was found for one user. Both lists hold one entry more than is stored, which shows that they are incomplete.
#[derive(Default)]
struct Found {
    reasons: Vec<String>,
    topics: Topics,
}

impl Found {
    fn add<'a>(&mut self, reason: String, topics: impl IntoIterator<Item = &'a Arc<str>>) {
        if self.reasons.len() <= REASONS_MAX && !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
        add_topics(&mut self.topics, topics);
    }

    fn difference(mut self, principal: &str) -> AccessDifference {
        if let Some(last) = self.reasons.get_mut(REASONS_MAX) {
            "and more".clone_into(last);
        }
        AccessDifference::new(principal, &self.reasons.join(", "), self.topics)
    }
}

fn add_topics<'a>(known: &mut Topics, topics: impl IntoIterator<Item = &'a Arc<str>>) {
    for topic in topics {
        if known.len() > TOPICS_MAX {
            break;
        }
        known.insert(topic.clone());
    }
}

/// The findings by principal.
#[derive(Default)]
struct Findings(BTreeMap<String, Found>);

impl Findings {
    fn of(&mut self, principal: &str) -> &mut Found {
        self.0.entry(principal.to_owned()).or_default()
    }

    /// Returns true if a further mirror would add nothing, so that a wide pattern costs little.
    fn is_full(&self, principal: &str) -> bool {
        self.0.get(principal).is_some_and(|found| found.topics.len() > TOPICS_MAX)
    }

    /// The accepted users come last, so that they hide no other.
    fn into_list(self, accepted: &Accepted) -> DifferenceList {
        let mut all = Vec::from_iter(self.0);
        all.sort_by_key(|(principal, _)| accepted.names(principal));
        let unlisted = all.iter().skip(USERS_MAX).filter(|(principal, _)| !accepted.names(principal)).count();
        let listed = all.into_iter().take(USERS_MAX).map(|(principal, found)| found.difference(&principal));
        DifferenceList { listed: listed.collect(), unlisted: unlisted as u64 }
    }
}

/// The mirrors whose source topics each principal may use, by operation.
#[derive(Default)]
struct Users(BTreeMap<Arc<str>, BTreeMap<Operation, Topics>>);

impl Users {
    /// Returns the mirrors on which the principal has one of the operations. `User:*` can be any user.
    fn topics(&self, principal: &str, operations: &[Operation]) -> Topics {
        let rights = match principal {
            EVERY_PRINCIPAL => Vec::from_iter(self.0.values()),
            _ => [principal, EVERY_PRINCIPAL].iter().filter_map(|name| self.0.get(*name)).collect(),
        };
        let mut topics = Topics::new();
        for by_operation in rights {
            add_topics(
                &mut topics,
                operations.iter().filter_map(|operation| by_operation.get(operation)).flatten(),
            );
        }
        topics
    }
}

impl Comparison {
    pub fn verdict(&self, logins: &Logins) -> Verdict {
        let inputs = &self.inputs;
        let source = Authorizer::new(&inputs.source_rules, &inputs.source);
        let destination = Authorizer::new(&inputs.destination_rules, &inputs.destination);
        let mut users = Users::default();
        let mut refused = Findings::default();
        for mirror in inputs.mirrors.iter().filter(|mirror| mirror.is_synced) {
            let (origin, copy) = (topic(&mirror.source_topic), topic(&mirror.name));
            let (before, after) = (Place::new(&source, &origin), Place::new(&destination, &copy));
            self.add_users(&mut users, &before, mirror);
            for user in before.possible_losers(&after) {
                if !refused.is_full(user.principal)
                    && let Some(reason) =
                        self.refusal((&before, &after), user, &ON_TOPIC, mirror.may_leave_home)
                {
                    refused.of(user.principal).add(reason, [&mirror.name]);
                }
            }
            if mirror.has_namesake {
                let namesake = Place::new(&destination, &origin);
                for user in before.possible_losers(&namesake) {
                    if let Some(reason) = self.refusal((&before, &namesake), user, &ON_TOPIC, false) {
                        let reason = format!("{reason}, which its clients use in an outage");
                        refused.of(user.principal).add(reason, [&mirror.name]);
                    }
                }
            }
        }
        self.add_other_resources(&mut refused, &users, &destination);
        let unjudged = self.add_logins(&mut refused, &users, logins);
        let differences = AccessDifferences {
            refused: refused.into_list(&inputs.accepted),
            writers: self.writers(&source).into_list(&inputs.accepted),
        };
        Verdict { differences, unjudged }
    }

    fn is_own(&self, principal: &str) -> bool {
        self.inputs.own_principals.contains(principal)
    }

    fn add_users(&self, users: &mut Users, before: &Place<'_>, mirror: &Mirror) {
        let grants = before
            .acls(Permission::Allow)
            .filter(|acl| !self.is_own(&acl.principal) && !self.planned_move().is_left_behind(acl));
        let mut granted = Vec::from_iter(grants.map(|grant| (grant.principal.clone(), Requester::of(grant))));
        // A topic without an ACL may be open to everybody.
        if self.inputs.has_all_acls && before.acls(Permission::Allow).next().is_none() {
            granted.push((EVERY_PRINCIPAL.into(), Requester::STRANGER));
        }
        for (principal, user) in granted {
            for operation in
                ON_TOPIC.into_iter().filter(|operation| before.allows(user, *operation) == Some(true))
            {
                let topics = users.0.entry(principal.clone()).or_default().entry(operation).or_default();
                add_topics(topics, [&mirror.name]);
            }
        }
    }

    /// Names the DENY ACLs and the missing grants by which the user certainly loses one of the operations. Any other grant
    /// would imply DESCRIBE.
    fn refusal(
        &self,
        (before, after): (&Place<'_>, &Place<'_>),
        user: Requester<'_>,
        operations: &[Operation],
        needs_left_grants: bool,
    ) -> Option<String> {
        if self.is_own(user.principal) {
            return None;
        }
        let mut lacking = Vec::new();
        let mut causes = BTreeSet::new();
        for &operation in operations {
            let is_lost =
                (before.allows(user, operation), after.allows(user, operation)) == (Some(true), Some(false));
            if !is_lost || (operation == Describe && !lacking.is_empty()) {
                continue;
            }
            // The standby's own users do not move with the clients.
            if !needs_left_grants && self.planned_move().stays_behind(before, user, operation) {
                continue;
            }
            let grants = before.matching(user, operation, Permission::Allow);
            let denies = after.matching(user, operation, Permission::Deny);
            if self.is_certain(user, operation, &grants, &denies) {
                lacking.extend(denies.is_empty().then_some(operation.name()));
                causes.extend(denies);
            }
        }
        let mut reasons = Vec::from_iter(causes.into_iter().take(REASONS_MAX).map(|deny| {
            let whom = if &*deny.principal == EVERY_PRINCIPAL { " for User:*" } else { "" };
            format!("a DENY of {}{whom} on {}{}", deny.operation.name(), Resource::of(deny), from(&deny.host))
        }));
        if !lacking.is_empty() {
            reasons.push(format!(
                "no grant of {} on {}{}",
                lacking.join(" and "),
                after.resource,
                from(user.host)
            ));
        }
        (!reasons.is_empty()).then(|| reasons.join(", "))
    }

    /// `grants` admit the user at the source, unless the resource is open there. `denies` refuse the user at the destination.
    fn is_certain(
        &self,
        user: Requester<'_>,
        operation: Operation,
        grants: &[&Acl],
        denies: &[&Acl],
    ) -> bool {
        let has_all_acls = self.inputs.has_all_acls;
        if denies.is_empty() {
            // A partial list has every DENY, but may lack a grant. The plan reports a source that needs no grants.
            return has_all_acls && !grants.is_empty();
        }
        // WRITES_DENIED has this case, and knows whether an operator has closed the mirror on purpose.
        let closes_mirror = operation == Write && denies.iter().all(|deny| is_blanket_deny(deny));
        // Nothing says that any client has an address which is closed to everybody.
        let closes_address = user.principal == EVERY_PRINCIPAL
            && user.host != EVERY_HOST
            && grants.iter().all(|grant| *grant.host != *user.host);
        !closes_mirror && !closes_address && (has_all_acls || !grants.is_empty())
    }

    /// Adds the groups of the mirrors' readers, and the transactional ids of their writers.
    fn add_other_resources(&self, refused: &mut Findings, users: &Users, destination: &Authorizer<'_>) {
        let translated = self.settings.prefix.at_destination(&self.inputs.source);
        let source = Authorizer::new(&self.inputs.source_rules, &translated);
        let grants = self.inputs.destination.iter().filter(|acl| acl.permission == Permission::Allow);
        let granted = BTreeSet::from_iter(grants.map(|acl| (acl.resource_type, &*acl.principal)));
        for resource in self.planned_move().other_resources(&translated) {
            let operation = match resource.kind {
                ResourceType::Group => Read,
                ResourceType::TransactionalId => Write,
                _ => continue,
            };
            let (before, after) = (Place::new(&source, &resource), Place::new(destination, &resource));
            for user in before.possible_losers(&after) {
                // A user of the mirrors cannot do without a grant that stays behind, if it has no other of that type.
                let needs_left_grants = users.0.contains_key(user.principal)
                    && user.principal != EVERY_PRINCIPAL
                    && [user.principal, EVERY_PRINCIPAL]
                        .iter()
                        .all(|name| !granted.contains(&(resource.kind, *name)));
                let Some(reason) =
                    self.refusal((&before, &after), user, &[operation, Describe], needs_left_grants)
                else {
                    continue;
                };
                let topics = users.topics(user.principal, &[operation]);
                if !topics.is_empty() {
                    refused.of(user.principal).add(reason, &topics);
                }
            }
        }
    }

    /// Adds the missing logins, and describes those that cannot be judged.
    fn add_logins(&self, refused: &mut Findings, users: &Users, logins: &Logins) -> Option<String> {
        // A grant for everybody does not tell the returning clients from the standby's own users.
        let is_way_back = !self.inputs.left_behind.is_empty();
        let mut doubtful = Vec::new();
        for principal in logins.source.keys().map(|name| format!("User:{name}")) {
            if let Login::Missing(mechanisms) = logins.of(&principal)
                && principal != EVERY_PRINCIPAL
                && !self.is_own(&principal)
            {
                let topics = users.topics(&principal, &ON_TOPIC);
                if !topics.is_empty() && is_way_back && !users.0.contains_key(&*principal) {
                    doubtful.push(principal);
                } else if !topics.is_empty() {
                    let found = refused.of(&principal);
                    // No other reason may push this one out.
                    found.reasons.insert(0, format!("no {} login", mechanisms.join(" or ")));
                    found.reasons.truncate(REASONS_MAX + 1);
                    add_topics(&mut found.topics, &topics);
                }
            }
        }
        let named_users = users.0.keys().filter(|principal| &***principal != EVERY_PRINCIPAL);
        let unknown =
            Vec::from_iter(named_users.filter(|principal| matches!(logins.of(principal), Login::Unknown)));
        let mut remarks = Vec::new();
        if !unknown.is_empty() {
            remarks.push(format!(
                "Lockstep cannot tell whether {} can log in at the destination, because it compares only the users of a \
                 SCRAM mechanism that both clusters list",
                named(&unknown)
            ));
        }
        if !doubtful.is_empty() {
            remarks.push(format!(
                "the destination has no login for {}, which may be the source's own users, because only a grant for \
                 User:* admits them to the mirrors",
                named(&doubtful)
            ));
        }
        (!remarks.is_empty()).then(|| remarks.join("; "))
    }

    fn writers(&self, source: &Authorizer<'_>) -> Findings {
        let inputs = &self.inputs;
        let mut writers = Findings::default();
        if inputs.own_write_grants.is_empty() {
            return writers;
        }
        let rules = &inputs.destination_rules;
        let now = Authorizer::new(rules, inputs.destination.iter().chain(&inputs.read_only_denies));
        let cluster = Resource::cluster();
        let on_cluster = Place::new(&now, &cluster);
        // An administrator can grant itself anything.
        let is_administrator = |grant: &Acl| {
            &*grant.principal != EVERY_PRINCIPAL
                && on_cluster.allows(Requester::of(grant), Alter) == Some(true)
                && !on_cluster.matching(Requester::of(grant), Alter, Permission::Allow).is_empty()
        };
        let grants =
            Authorizer::new(rules, inputs.own_write_grants.iter().filter(|grant| !is_administrator(grant)));
        for mirror in inputs.mirrors.iter().filter(|mirror| mirror.is_synced && mirror.must_be_closed) {
            let copy = topic(&mirror.name);
            let open =
                Vec::from_iter(grants.applying(&copy).filter(|grant| !writers.is_full(&grant.principal)));
            if open.is_empty() {
                continue;
            }
            let origin = topic(&mirror.source_topic);
            let (before, place) = (Place::new(source, &origin), Place::new(&now, &copy));
            let may_write =
                |place: &Place<'_>, grant: &Acl| place.allows(Requester::of(grant), Write) == Some(true);
            // A returning producer needs its old pattern for the topics that it has created while it was away.
            let awaits_return = |grant: &Acl| inputs.is_return && may_write(&before, grant);
            for grant in open.into_iter().filter(|grant| may_write(&place, grant) && !awaits_return(grant)) {
                let reason = format!("{} on {}", grant.operation.name(), Resource::of(grant));
                writers.of(&grant.principal).add(reason, [&mirror.name]);
            }
        }
        writers
    }
}

impl Verdict {
    /// Judges a link whose source has no authorizer, and so admits everybody. No ACL sync can run there. `acls` are the
    /// destination's ACLs on topics.
    pub fn of_open_source(catalog: &Catalog, link: &Link, acls: &BTreeSet<Acl>, rules: &Rules) -> Self {
        // Lockstep removes these ACLs before clients move.
        let temporary = BTreeSet::from_iter(own_denies(catalog, &link.destination_cluster_id));
        let destination = Authorizer::new(rules, acls.difference(&temporary));
        let mut topics = Topics::new();
        for mirror in
            link.mirrors.values().filter(|mirror| !mirror.is_fenced() && rules.custom_class.is_none())
        {
            let copy = topic(&mirror.name);
            let refuses =
                |operation| destination.allows(Requester::STRANGER, operation, &copy) == Some(false);
            if refuses(Read) || refuses(Write) {
                add_topics(&mut topics, [&mirror.name]);
            }
        }
        let mut verdict = Self::default();
        if !topics.is_empty() {
            let mut examples =
                Vec::from_iter(topics.iter().take(EXAMPLES_MAX).map(|name| topic(name).to_string()));
            examples.extend((topics.len() > EXAMPLES_MAX).then(|| "more".to_owned()));
            let detail = format!(
                "the source has no authorizer and admits everybody, but a user needs a grant for {}",
                examples.join(" and ")
            );
            verdict.differences.refused.listed.push(AccessDifference::new(EVERY_PRINCIPAL, &detail, topics));
        }
        verdict
    }
}

fn from(host: &str) -> String {
    if host == EVERY_HOST { String::new() } else { format!(" from {host}") }
}

fn topic(name: &str) -> Resource {
    Resource::literal(ResourceType::Topic, name)
}
