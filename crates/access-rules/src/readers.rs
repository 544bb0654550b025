//! Decides whom a mirror denies, so that who may read it may read its source, or was accepted by name (ADR 10).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::EXAMPLES_MAX;
use api_model::text;
use catalog::acls::AclState;
use catalog::homes::OwnAcl;
use catalog::read_only::{Denial, DeniedWriter, DenyState};
use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::acls::Operation::{self, Alter, AlterConfigs, Describe, Read};
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::inquiry::OPEN_KEY;
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Requester, Resource, concerns, host};
use settings::link_keys::ACL_ACCEPTED_READERS;

use crate::exported::exported;
use crate::grants::{Topics, is_literal_for};
use crate::read_only::{deny, is_placed};
use crate::record::{self, binding};
use crate::settings::AclSettings;

/// The start of the reason for a mirror that its first ACL would close.
pub const WITHOUT_ACL: &str = "no ACL applies";

/// The mirrors to judge, by their names.
pub type Mirrors<'a> = BTreeMap<&'a str, &'a MirrorTopic>;

#[derive(Clone, Copy)]
pub struct ReaderInput<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub settings: &'a AclSettings,
    pub own_principals: &'a BTreeSet<String>,
    /// The ACLs of the source topics, with those that an upstream link withholds.
    pub source: &'a Authorizer<'a>,
    /// The ACLs of the mirrors and of the cluster, without the DENY ACLs that the catalog records for mirrors.
    pub destination: &'a Authorizer<'a>,
    /// The ACLs that the destination lists, with those DENY ACLs.
    pub listed: &'a BTreeSet<Acl>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReaderPlan {
    /// The DENY ACLs that the mirrors have after the plan.
    pub denied: BTreeSet<DeniedWriter>,
    /// The part of `denied` that must be recorded or created.
    pub missing: Vec<DeniedWriter>,
    pub obsolete: Vec<DeniedWriter>,
    /// The mirrors that no DENY can close, by the reason.
    pub open: BTreeMap<String, Topics>,
    /// The readers who are not denied, because they had their access before the upgrade.
    pub kept: BTreeMap<Arc<str>, Topics>,
    /// The reason why the readers could not be compared.
    pub unknown: Option<String>,
}

fn topic(name: &str) -> Resource {
    Resource::literal(ResourceType::Topic, name)
}

pub fn grants_read(acl: &Acl) -> bool {
    (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Allow) && concerns(acl, Read)
}

/// Returns true if the principal may alter the cluster, and so could grant itself anything.
pub fn is_administrator(destination: &Authorizer<'_>, user: Requester<'_>) -> bool {
    user.principal != EVERY_PRINCIPAL
        && destination.has_acl(&Resource::cluster())
        && destination.allows(user, Alter, &Resource::cluster()) == Some(true)
}

/// Returns true for a former source, unless a way back has made it the standby again.
fn is_at_home(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> bool {
    let is_way_back = |link: &Link| link.homes.way_back.is_some();
    let routes = catalog.routes();
    routes.leads_home(link, mirror) && (is_way_back(link) || !routes.opposite(link).any(is_way_back))
}

/// Returns the DENY ACLs that the link has recorded against the readers of these mirrors.
pub fn recorded<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
    mirrors: &'a Mirrors<'_>,
) -> impl Iterator<Item = (&'a DeniedWriter, DenyState)> {
    let all = catalog.denied_writers(link);
    all.filter(|(denied, _)| {
        Denial::OF_READERS.contains(&denied.denial) && mirrors.contains_key(&*denied.topic)
    })
}

impl<'a> ReaderInput<'a> {
    pub fn plan(self, mirrors: &Mirrors<'_>) -> ReaderPlan {
        let mut plan = ReaderPlan::default();
        let sides = [("source", self.source), ("destination", self.destination)];
        let custom =
            sides.into_iter().find_map(|(side, cluster)| Some((side, cluster.rules.custom_class.as_ref()?)));
        if let Some((side, class)) = custom {
            let is_open_question = !mirrors.is_empty() && !self.settings.accepts_everybody();
            plan.unknown = is_open_question.then(|| format!("the {side} has the custom authorizer {class}"));
            return plan;
        }
        let exported = self.exported_grants(mirrors);
        for mirror in mirrors.values() {
            self.add_readers(&mut plan, mirror, &exported);
        }
        // A DENY outlasts its grant, so that a stale list opens no mirror.
        for (denied, state) in recorded(self.catalog, self.link, mirrors) {
            let is_listed = self.listed.contains(&deny(denied));
            if plan.denied.contains(denied) || (state == DenyState::Lifted && !is_listed) {
                continue;
            }
            match state == DenyState::Lifted || self.is_obsolete(denied, mirrors[&*denied.topic], &exported) {
                true => plan.obsolete.push(denied.clone()),
                false => plan.denied.extend(is_listed.then(|| denied.clone())),
            }
        }
        let is_in_place = |denied: &DeniedWriter| {
            is_placed(self.catalog, self.link, denied) && self.listed.contains(&deny(denied))
        };
        plan.missing = plan.denied.iter().filter(|denied| !is_in_place(denied)).cloned().collect();
        plan
    }

    fn was_source(self, mirror: &MirrorTopic) -> bool {
        self.catalog.routes().leads_home(self.link, mirror)
    }

    /// A home keeps the readers that it always had, except those whose grants went with the clients.
    fn is_home_of(self, mirror: &MirrorTopic) -> bool {
        is_at_home(self.catalog, self.link, mirror)
    }

    /// Returns true if a link copies this grant of the destination to the source. A reverse link has inherited the filters
    /// of a deleted original.
    fn travels(self, grant: &Acl) -> bool {
        let selects = |link: &Link| {
            AclSettings::of(&link.configs).is_some_and(|settings| settings.filters.includes(grant))
        };
        let mut outward = self.catalog.routes().opposite(self.link).peekable();
        if outward.peek().is_none() { selects(self.link) } else { outward.any(selects) }
    }

    fn exported_grants(self, mirrors: &Mirrors<'_>) -> BTreeSet<Acl> {
        let has_former_source = mirrors.values().any(|mirror| self.was_source(mirror));
        if !has_former_source || self.catalog.routes().opposite(self.link).next().is_none() {
            return BTreeSet::new();
        }
        exported(
            self.catalog,
            self.link,
            &self.listed.iter().filter(|acl| grants_read(acl)).cloned().collect(),
        )
    }

    fn add_readers(self, plan: &mut ReaderPlan, mirror: &MirrorTopic, exported: &BTreeSet<Acl>) {
        let copy = topic(&mirror.name);
        if !self.destination.has_acl(&copy) {
            let is_open = self.destination.rules.is_open() == Some(true) && !self.was_source(mirror);
            if is_open && self.is_new_reader(mirror, EVERY_PRINCIPAL, exported) {
                let why = format!("{WITHOUT_ACL}, and the destination has no authorizer or sets {OPEN_KEY}");
                self.leave_open(plan, mirror, why);
            }
            return;
        }
        let origin = topic(&mirror.source_topic);
        let (granted, denies): (Vec<&Acl>, Vec<&Acl>) = self
            .source
            .applying(&origin)
            .filter(|acl| concerns(acl, Read))
            .partition(|acl| acl.permission == Permission::Allow);
        let granted = BTreeSet::from_iter(granted.iter().map(|acl| &*acl.principal));
        let denied = BTreeSet::from_iter(denies.iter().map(|acl| &*acl.principal));
        for grant in self.destination.applying(&copy).filter(|acl| grants_read(acl)) {
            let principal = &*grant.principal;
            let is_granted = (granted.contains(principal) || granted.contains(EVERY_PRINCIPAL))
                && !(denied.contains(principal) && self.is_denied_upstream(mirror, principal));
            let mut suspects = match principal {
                EVERY_PRINCIPAL => denied.clone(),
                _ if denied.contains(principal) || denied.contains(EVERY_PRINCIPAL) => [principal].into(),
                _ => BTreeSet::new(),
            };
            // The sync deletes its own copy of a revoked grant, but it may keep one whose creation was never confirmed.
            let is_deleted = || self.follows_source(grant) && !self.is_unconfirmed(grant);
            suspects.extend((!is_granted && !is_deleted()).then_some(principal));
            // The sync brings a new DENY home, and one that the source had before must not refuse anybody here.
            let stays_at_home =
                || self.is_home_of(mirror) && self.is_local(grant) && (is_granted || !self.travels(grant));
            if suspects.is_empty() || stays_at_home() {
                continue;
            }
            for principal in suspects {
                let reader = Requester { principal, host: &grant.host };
                if self.destination.allows(reader, Read, &copy) == Some(true)
                    && !self.may_be_exempt(reader, &copy)
                    && self.is_new_reader(mirror, principal, exported)
                {
                    self.refuse(plan, mirror, grant, reader);
                }
            }
        }
    }

    /// Returns true if the source topic is a mirror that denies the reader, because its own source refuses that reader.
    fn is_denied_upstream(self, mirror: &MirrorTopic, principal: &str) -> bool {
        [Denial::Reads, Denial::RevokedReads].into_iter().any(|denial| {
            let denied =
                DeniedWriter { topic: mirror.source_topic.clone(), principal: principal.into(), denial };
            self.catalog.deny(&self.link.source_cluster_id, &denied).is_some()
        })
    }

    fn refuse(self, plan: &mut ReaderPlan, mirror: &MirrorTopic, grant: &Acl, reader: Requester<'_>) {
        let principal = reader.principal;
        if principal == EVERY_PRINCIPAL {
            return self.leave_open(
                plan,
                mirror,
                format!("it has {grant}, and a DENY would stop Lockstep too"),
            );
        }
        if self.link.keeps_access_of(principal) {
            plan.kept.entry(principal.into()).or_default().insert(mirror.name.clone());
            return;
        }
        let entry = |denial| DeniedWriter { topic: mirror.name.clone(), principal: principal.into(), denial };
        // One ACL must have one record.
        let known = [Denial::Reads, Denial::RevokedReads].map(entry).into_iter().find(|denied| {
            plan.denied.contains(denied)
                || self.catalog.deny(&self.link.destination_cluster_id, denied).is_some()
        });
        let kind = if self.is_revoked(mirror, grant) { Denial::RevokedReads } else { Denial::Reads };
        plan.denied.insert(known.unwrap_or_else(|| entry(kind)));
        // A subscriber of a pattern fails on a topic that it can list but not read.
        if self.refuses(mirror, principal, Describe)
            && self.destination.allows(reader, Describe, &topic(&mirror.name)) == Some(true)
        {
            plan.denied.insert(entry(Denial::Describes));
        }
    }

    fn leave_open(self, plan: &mut ReaderPlan, mirror: &MirrorTopic, why: String) {
        let topics = match self.link.keeps_access_of(EVERY_PRINCIPAL) {
            true => plan.kept.entry(EVERY_PRINCIPAL.into()).or_default(),
            false => plan.open.entry(why).or_default(),
        };
        topics.insert(mirror.name.clone());
    }

    /// Returns true if both clusters had the grant, or if it is the source's. Any other reader may be the destination's name for
    /// a client that moves.
    fn is_revoked(self, mirror: &MirrorTopic, grant: &Acl) -> bool {
        let is_copy = !self.listed.contains(grant) || self.follows_source(grant);
        (self.was_in_both(grant) || is_copy) && !self.is_home_of(mirror)
    }

    fn was_in_both(self, grant: &Acl) -> bool {
        let key = binding(grant);
        self.link.homes.own.as_ref().is_some_and(|own| own.acls.get(&key) == Some(&OwnAcl::InBoth))
            || self.link.revocations.acls.contains_key(&key)
    }

    fn is_obsolete(self, denied: &DeniedWriter, mirror: &MirrorTopic, exported: &BTreeSet<Acl>) -> bool {
        // The link forgets a revocation, and the revoked grant must not then count as one that names the reader.
        let is_admitted = match denied.denial {
            Denial::RevokedReads => {
                self.settings.accepts_reader(&denied.principal)
                    || !self.refuses(mirror, &denied.principal, Read)
            }
            _ => !self.is_new_reader(mirror, &denied.principal, exported),
        };
        // Without another ACL, a DENY would lock everybody out of an open cluster's topic.
        self.destination.may_be_open(&topic(&mirror.name))
            || is_admitted
            || (denied.denial == Denial::Describes && !self.refuses(mirror, &denied.principal, Describe))
    }

    /// Returns true if the source refuses the principal, and no operator has named it in the key or in a grant on the mirror.
    fn is_new_reader(self, mirror: &MirrorTopic, principal: &str, exported: &BTreeSet<Acl>) -> bool {
        let names_both = |acl: &Acl| {
            [principal, EVERY_PRINCIPAL].contains(&&*acl.principal)
                && is_literal_for(acl, &mirror.name)
                && grants_read(acl)
                && self.is_local(acl)
                && !self.was_in_both(acl)
                && !(self.was_source(mirror) && exported.contains(acl))
        };
        !self.settings.accepts_reader(principal)
            && !self.own_principals.contains(principal)
            && !self.destination.applying(&topic(&mirror.name)).any(names_both)
            && self.refuses(mirror, principal, Read)
    }

    /// Returns true if the source refuses the principal from every address. A renamed mirror has the users of both its names.
    fn refuses(self, mirror: &MirrorTopic, principal: &str, operation: Operation) -> bool {
        let anywhere = Requester { principal, host: host::EVERY_HOST };
        let refuses = |name: &str| {
            let origin = topic(name);
            let grants = self.source.applying(&origin).filter(|acl| acl.permission == Permission::Allow);
            let own = grants.filter(|acl| [principal, EVERY_PRINCIPAL].contains(&&*acl.principal));
            let mut users = own.map(|acl| Requester { principal, host: &acl.host }).chain([anywhere]);
            users.all(|user| self.source.allows(user, operation, &origin) == Some(false))
        };
        let namesake = self.settings.prefix.topic_at_source(&mirror.name);
        refuses(&mirror.source_topic)
            && namesake.filter(|name| self.source.has_acl(&topic(name))).is_none_or(refuses)
    }

    /// If the brokers know Lockstep by another name than its login, a user who may alter the mirror's configs may be Lockstep.
    fn may_be_exempt(self, reader: Requester<'_>, copy: &Resource) -> bool {
        let knows_own_name = || {
            self.destination.rules.is_super_user == Some(true)
                || !self.settings.own_principals.is_empty()
                || self.destination.applying(copy).any(|acl| self.own_principals.contains(&*acl.principal))
        };
        is_administrator(self.destination, reader)
            || (reader.principal != EVERY_PRINCIPAL
                && self.destination.rules.is_super_user == Some(false)
                && !knows_own_name()
                && self.destination.allows(reader, AlterConfigs, copy) == Some(true))
    }

    fn writers_of(self, acl: &Acl) -> impl Iterator<Item = &'a Link> {
        let key = binding(acl);
        self.catalog.routes().arriving_at(&self.link.destination_cluster_id).filter(move |link| {
            record::state(self.catalog, &link.id, &key).is_some_and(|state| state != AclState::Withheld)
        })
    }

    /// Returns true if the destination has the ACL, and no link has put it there.
    fn is_local(self, acl: &Acl) -> bool {
        self.listed.contains(acl) && self.writers_of(acl).next().is_none()
    }

    fn is_unconfirmed(self, acl: &Acl) -> bool {
        self.listed.contains(acl)
            && record::state(self.catalog, &self.link.id, &binding(acl)) == Some(AclState::Intended)
    }

    fn follows_source(self, acl: &Acl) -> bool {
        self.writers_of(acl).any(|link| {
            link.source_cluster_id == self.link.source_cluster_id && AclSettings::of(&link.configs).is_some()
        })
    }
}

impl ReaderPlan {
    /// Describes the readers whom no DENY keeps out.
    pub fn exposures(&self) -> Vec<String> {
        let open = self.open.iter().map(|(why, topics)| describe_open(&named(topics), why));
        let kept = self.kept.iter().take(EXAMPLES_MAX).map(|(principal, topics)| {
            format!(
                "{principal} can read {} at the destination, although the source refuses that. The upgrade has kept this \
                 access. Narrow the destination's ACLs, or list the reader in {ACL_ACCEPTED_READERS}",
                named(topics)
            )
        });
        open.chain(kept).collect()
    }

    /// Says that the readers are not compared. The mirrors run all the same, but their link must not be PROTECTED.
    pub fn doubt(&self) -> Option<String> {
        Some(format!(
            "Lockstep cannot check that only the source's readers can read the mirrors, because {}. Compare them yourself, and \
             then set {ACL_ACCEPTED_READERS}=User:*",
            self.unknown.as_ref()?
        ))
    }

    /// Names the readers whom the mirrors deny.
    pub fn note(&self) -> Option<String> {
        let users = BTreeSet::from_iter(self.denied.iter().map(|denied| &denied.principal));
        Some(format!(
            "Lockstep denies {} the mirrors that the source refuses them, such as '{}'. That ends when the clients move, unless the grant is the source's; to share these, list the readers in \
             {ACL_ACCEPTED_READERS}",
            text::named("principal", users.iter(), EXAMPLES_MAX),
            self.denied.first()?.topic
        ))
    }
}

fn named(topics: &Topics) -> String {
    text::named("topic", topics.iter(), EXAMPLES_MAX)
}

pub fn describe_open(what: &str, why: &str) -> String {
    format!(
        "the source restricts the readers of {what}, but the destination admits everybody: {why}. Grant Lockstep and the \
         readers their access by name there, or accept this with {ACL_ACCEPTED_READERS}=User:*"
    )
}
