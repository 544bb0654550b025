//! Keeps the source's patterns off the topics for which they were not meant. The mirrors get literal copies instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::limits::EXAMPLES_MAX;
use api_model::text::capped;
use catalog::Link;
use catalog::acls::AclState;
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::Resource;
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;

use super::hidden_topics::Sight;
use super::{AccessInput, needs};
use crate::findings::{AccessFindings, Hold, Holds};
use crate::grants::{
    applying_to, covers_any, grants_change, is_part_of, is_topic_pattern, literal_copy, matching,
};
use crate::own_topics;
use crate::settings::AclSettings;
use crate::strangers::{is_foreign_deny, other_route, route_past_stopped_copy};

/// A link records a limited number of ACLs, and the copies for single mirrors must leave room for the others.
pub const COPIES_MAX: usize = catalog::acls::ACLS_MAX / 2;

#[derive(Default)]
pub struct Reach {
    pub held: Holds,
    /// The earlier copies that stay, although they open such a topic.
    pub kept: Holds,
    pub copies: Vec<Acl>,
    /// The patterns that are newer than the stop of a topic that they cover, each with that topic.
    late: Vec<(Acl, Arc<str>)>,
}

impl Reach {
    pub fn of(input: AccessInput<'_>, wanted: &BTreeSet<Acl>) -> Self {
        let (sync, mut reach) = (input.sync, Self::default());
        let has_own_topics = own_topics::applies_to(input.catalog, input.link);
        let sight = Sight::of(input);
        for acl in wanted.iter().filter(|acl| is_topic_pattern(acl) && sync.is_selected(acl)) {
            let covers_mirror = sync.mirrors.running_mirror(acl).is_some();
            let covers_stopped = sync.mirrors.stopped_mirror(acl).is_some();
            // A stop decides when such a grant arrives.
            if grants_change(acl)
                && (covers_stopped || sync.mirrors.exposed_mirror(acl, sync.settings).is_some())
            {
                continue;
            }
            let is_present = sync.at_destination.contains(acl);
            let is_judged =
                has_own_topics && acl.permission == Permission::Allow && !sync.settings.names(acl);
            let hold = match is_judged.then(|| opened_topic(input, acl)).flatten() {
                Some(topic) => Some(Hold::OpensTopic(topic)),
                None if !is_judged || is_present => None,
                None if !covers_mirror && !covers_stopped && !may_get_mirror(input, acl) => {
                    Some(Hold::CoversNothing)
                }
                None => sight.is_blind_to(acl).then_some(Hold::MayOpenHiddenTopic),
            };
            let is_copy =
                is_present && sync.recorded.get(acl).is_some_and(|state| *state != AclState::Withheld);
            let must_stay = input.link.keeps_access_of(&acl.principal) || sync.own_topics.may_include_mirrors;
            match hold {
                Some(hold) if is_copy && must_stay => drop(reach.kept.insert(acl.clone(), hold)),
                Some(hold) => {
                    reach.held.insert(acl.clone(), hold);
                    reach.add_copies(input, acl);
                }
                None if (covers_stopped || sync.mirrors.is_standby) && !is_present => {
                    reach
                        .late
                        .extend(sync.mirrors.stopped_mirror(acl).map(|topic| (acl.clone(), topic.clone())));
                    reach.add_copies(input, acl);
                }
                None => {}
            }
        }
        reach
    }

    fn add_copies(&mut self, input: AccessInput<'_>, acl: &Acl) {
        let mirrors = input.sync.mirrors;
        let running = matching(&mirrors.mirrored, acl).filter(|topic| !mirrors.stopped.contains(*topic));
        // A link that syncs ACLs makes the copies for its own mirrors.
        let has_other_sync = |topic: &str| {
            let mut hops = input.catalog.routes().mirrors_at(&input.link.destination_cluster_id, topic);
            hops.any(|hop| {
                hop.is_copy() && hop.link.id != input.link.id && AclSettings::of(&hop.link.configs).is_some()
            })
        };
        let is_ours = |topic: &str| {
            (input.link.mirrors.contains_key(topic) || !has_other_sync(topic))
                && !is_foreign_mirror(input, acl, topic)
        };
        // A way back leaves the pattern behind, and a link from a third cluster would not create these copies again either.
        let is_on_way_back = |topic: &str| {
            let mut parallel = input.catalog.routes().parallel(input.link);
            parallel.any(|other| other.homes.way_back.is_some() && other.mirrors.contains_key(topic))
        };
        let meant = running.filter(|topic| {
            (is_ours(topic)
                || ((mirrors.moved_on.contains(*topic) || is_on_way_back(topic))
                    && input.sync.recorded.contains_key(&literal_copy(acl, topic))))
                && !is_foreign_deny(input.catalog, input.link, acl, topic)
        });
        let room = COPIES_MAX - self.copies.len();
        self.copies.extend(meant.take(room).map(|topic| literal_copy(acl, topic)));
    }

    pub fn add_findings(&self, found: &mut AccessFindings) {
        let held = self.held.iter().filter(|(_, hold)| **hold != Hold::CoversNothing);
        let late = self
            .late
            .iter()
            .map(|(acl, topic)| (acl, format!("it applies to topic '{topic}', which has stopped")));
        let expanded = held.map(|(acl, hold)| (acl, hold.to_string())).chain(late).map(|(acl, hold)| {
            format!(
                "the source's {acl} is copied only for each mirror, because {hold}. Topics that clients create after a move \
                 need their own grants"
            )
        });
        found.notes.extend(capped(expanded, 3 * EXAMPLES_MAX, |more| {
            format!("{more} more of the source's patterns are copied only for each mirror")
        }));
        found.exposures.extend(self.kept.iter().take(EXAMPLES_MAX).map(|(acl, hold)| {
            format!(
                "the copy of {acl} is kept, because its users may depend on it, although {hold}. Delete it at the \
                 destination, and the sync copies it for each mirror. To keep it, name its resource in acl.filters"
            )
        }));
    }
}

fn is_foreign_mirror(input: AccessInput<'_>, acl: &Acl, topic: &str) -> bool {
    let AccessInput { catalog, link, .. } = input;
    !link.mirrors.contains_key(topic)
        && other_route(catalog, link, acl, topic)
            .or_else(|| route_past_stopped_copy(catalog, link, topic))
            .is_some()
}

/// Returns an own topic of the destination, or a mirror from elsewhere, on which the grant would allow something new.
fn opened_topic(input: AccessInput<'_>, grant: &Acl) -> Option<Arc<str>> {
    let sync = input.sync;
    // The clients of a former source may have used the grant here, and need it when they return with their new topics.
    let awaits_clients = |topic: &str| {
        let routes = input.catalog.routes();
        let mut hops = routes.mirrors_at(&input.link.destination_cluster_id, topic);
        let brings_clients = |other: &Link| {
            matching(&sync.mirrors.moved_on, grant).any(|moved| other.mirrors.contains_key(moved))
        };
        sync.at_destination.contains(grant)
            && hops.any(|hop| routes.leads_home(hop.link, hop.mirror) || brings_clients(hop.link))
    };
    let foreign = matching(&sync.mirrors.mirrored, grant)
        .filter(|topic| is_foreign_mirror(input, grant, topic) && !awaits_clients(topic));
    let is_decided = |topic: &Arc<str>| {
        let copy = literal_copy(grant, topic);
        let limit = Acl { permission: Permission::Deny, ..copy.clone() };
        applying_to(sync.at_destination, topic).iter().any(|acl| {
            let is_local = sync.recorded.get(acl).is_none_or(|state| *state == AclState::Withheld)
                && !sync.written_by_others.contains(acl);
            is_local && (is_part_of(&copy, acl) || is_part_of(&limit, acl))
        })
    };
    // A pattern that has gone home with its clients is one of that cluster's rules from then on.
    let is_at_home = input.link.homes.way_back.is_some()
        && sync.at_destination.contains(grant)
        && (covers_any(grant, &sync.mirrors.stopped) || covers_any(grant, &sync.mirrors.former_sources));
    let own = matching(&sync.own_topics.all, grant).filter(|_| !is_at_home);
    own.chain(foreign).find(|topic| !is_decided(topic)).cloned()
}

/// Returns true if auto-create selects a name under the pattern, or if the link keeps a deleted topic's copy there.
fn may_get_mirror(input: AccessInput<'_>, acl: &Acl) -> bool {
    let (link, pattern) = (input.link, Resource::of(acl));
    let filters =
        AUTO_CREATE_FILTERS.configured(&link.configs).and_then(|json| Filters::parse_topics(json).ok());
    let mut selected =
        filters.iter().flat_map(|filters| needs::included(filters, ResourceType::Topic, link.prefix()));
    selected.any(|selected| selected.intersection(&pattern).is_some())
        || covers_any(acl, &link.kept_copies.keys().cloned().collect())
}
