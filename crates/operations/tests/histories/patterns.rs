//! Plays the arrival of write patterns after a stop, and their withdrawal before a topic is a mirror again.

use std::collections::BTreeSet;

use access_rules::deny_overlap::MissingDenies;
use access_rules::grants::{Topics, covers_any, matching, narrowed};
use access_rules::mirrors::DestinationMirrors;
use access_rules::patterns::{self, PatternInput};
use access_rules::record;
use catalog::Link;
use catalog::acls::AclState;
use kafka::authorizer::Authorizer;

use crate::cluster::CLOSED;
use crate::fleet::{destination, source};
use crate::judge::Played;
use crate::world::World;

impl World {
    pub fn create_patterns(&mut self, link: &Link) -> Played {
        let (catalog, site) = (&self.fleet.catalog, destination(link));
        let mut wanted = patterns::of_stopped_topics(catalog, link);
        if wanted.is_empty() {
            return Ok(());
        }
        let (rules, acls) = (CLOSED, &self[site].acls);
        wanted.retain(|pattern| !acls.contains(pattern));
        let denies = &record::denies(catalog, &link.id) - acls;
        let at_source =
            self[source(link)].topics.keys().filter(|name| catalog.routes().reversal(link, name).is_none());
        let at_source = Topics::from_iter(at_source.map(|name| link.mirror_name(name).into()));
        let mirrors = DestinationMirrors::of(catalog, link);
        let input = PatternInput {
            destination: &Authorizer::new(&rules, acls),
            other_topics: &(&self[site].topics.keys().cloned().collect::<Topics>()
                - &mirrors.created_by_clients),
            stopped: &mirrors.stopped,
            at_source: self.is_up(source(link)).then_some(&at_source),
            missing_denies: &MissingDenies::from_iter(&denies),
        };
        let obstacles = input.obstacles(&wanted);
        wanted.retain(|pattern| !obstacles.contains_key(pattern));
        self.judge.warnings.extend(obstacles.keys().map(|pattern| (site, pattern.to_string())));
        self.write_acls(link, &wanted)
    }

    /// Replaces each link's patterns that cover a running mirror at this link's destination, or one of the `closing` topics.
    pub fn withdraw_patterns(&mut self, link: &Link, closing: &Topics) -> Played {
        let site = destination(link);
        let links = self.fleet.catalog.links.values().filter(|other| destination(other) == site);
        for link in Vec::from_iter(links.cloned()) {
            let catalog = &self.fleet.catalog;
            let mut created = patterns::created(catalog, &link);
            if created.is_empty() {
                continue;
            }
            let mirrors = DestinationMirrors::of(catalog, &link);
            let closed = &(&mirrors.mirrored - &mirrors.stopped) | closing;
            created.retain(|acl| mirrors.has_served_clients(acl) && covers_any(acl, &closed));
            let mut writable = &self[site].topics.keys().cloned().collect::<Topics>() - &closed;
            writable.extend(closing.intersection(&mirrors.pending_failbacks).cloned());
            writable.retain(|topic| !patterns::is_blocked_for_good(catalog, &link, &mirrors, topic));
            writable.extend(mirrors.moved_on.iter().cloned());
            let listed = created.iter().filter(|acl| self[site].acls.contains(*acl));
            let copies =
                listed.flat_map(|acl| matching(&writable, acl).filter_map(|topic| narrowed(acl, topic)));
            let missing = &copies.collect::<BTreeSet<_>>() - &self[site].acls;
            self.write_acls(&link, &missing)?;
            created.iter().for_each(|acl| self.delete_acl(site, acl));
            self.record_acls(&link.id, created.into_iter().map(|acl| (acl, Some(AclState::Withheld))))?;
        }
        Ok(())
    }
}
