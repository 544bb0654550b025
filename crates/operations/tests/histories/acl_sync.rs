//! Plays the tasks that write ACLs. `access-rules` decides, and this module reads the clusters and makes the changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::link::{AclLists, plan_link, suspension};
use access_rules::meaning::AccessFacts;
use access_rules::mirrors::DestinationMirrors;
use access_rules::other_links::block_of;
use access_rules::settings::AclSettings;
use access_rules::stop::denies::AtStop;
use access_rules::stop::destination::KnownAcls;
use access_rules::stop::topic::SetInput;
use access_rules::upstream::origin_acls;
use access_rules::write_block::{self, BlockStep};
use access_rules::{inventory, own_groups, read_only, record};
use catalog::acls::AclState;
use catalog::read_only::{DeniedWriter, DenyState};
use catalog::write_blocks::BlockChange;
use catalog::{Action, Link, LinkId, MirrorTopic};
use kafka::api::acls::{Acl, DescribedAcls, Permission, ResourceType};
use kafka::authorizer::Resource;

use crate::cluster::CLOSED;
use crate::events::{Requests, Site};
use crate::fleet::{destination, running, source};
use crate::judge::Played;
use crate::world::World;

type Topics = BTreeSet<Arc<str>>;

impl World {
    /// Plays one round of each task that changes who may use a topic. A former fleet is just as fast as the present one.
    pub fn sync_access(&mut self, id: &LinkId, requests: Requests) -> Played {
        if self.access.is_idle(id) {
            return Ok(());
        }
        self.access.begin_round(id);
        if let Some(former) = self.former_fleet.take() {
            let present = std::mem::replace(&mut self.fleet, former);
            for link in self.running_links() {
                self.sync_acls(&link, Requests::Answered)?;
            }
            self.former_fleet = Some(std::mem::replace(&mut self.fleet, present));
        }
        self.auto_create(&self.link(id))?;
        self.take_inventory(&self.link(id), true)?;
        let link = self.link(id);
        self.lift_unneeded(&link)?;
        self.withdraw_patterns(&link, &Topics::new())?;
        self.create_patterns(&link)?;
        self.sync_acls(&link, requests)?;
        self.name_opened_groups(&link);
        self.close_mirrors(&link, &running(&link).iter().map(|mirror| mirror.name.clone()).collect())?;
        if requests != Requests::Answered {
            self.has_doubt = true;
            self.access.change();
        }
        Ok(())
    }

    fn name_opened_groups(&mut self, link: &Link) {
        let (catalog, site) = (&self.fleet.catalog, destination(link));
        let grants = own_groups::copied_grants(catalog, link);
        if grants.is_empty() || !own_groups::may_exist(catalog, link) {
            return;
        }
        let own = self[site].groups.iter().filter(|(_, offsets)| own_groups::is_own(catalog, link, offsets));
        let remarks = own_groups::describe(&grants, &own.map(|(id, _)| id.clone()).collect());
        self.judge.warnings.extend(remarks.into_iter().map(|text| (site, text)));
    }

    pub fn take_inventory(&mut self, link: &Link, reads_source: bool) -> Played {
        if !inventory::is_kept(&self.fleet.catalog, link) {
            return Ok(());
        }
        let (from, to) = (&self[source(link)], &self[destination(link)]);
        let reading = inventory::Reading {
            topics: to.read_topics(),
            acls: to.acls.clone(),
            source_acls: reads_source.then(|| from.acls.clone()),
        };
        reading.commands(&self.fleet.catalog, link).into_iter().try_for_each(|command| self.apply(command))
    }

    pub fn acl_lists(&self, link: &Link) -> AclLists {
        let (from, to) = (&self[source(link)], &self[destination(link)]);
        let mirrors = DestinationMirrors::of(&self.fleet.catalog, link);
        let topics = to.topics.keys().filter(|topic| !mirrors.contains(topic));
        let groups = to.groups.keys().filter(|group| !from.groups.contains_key(*group));
        let local = topics
            .map(|topic| Resource::literal(ResourceType::Topic, topic))
            .chain(groups.map(|group| Resource::literal(ResourceType::Group, group)));
        AclLists {
            source: DescribedAcls { acls: from.acls.clone(), unknown: 0 },
            destination: DescribedAcls { acls: to.acls.clone(), unknown: 0 },
            own_principals: BTreeSet::new(),
            facts: AccessFacts {
                source: CLOSED,
                destination: CLOSED,
                local: local.collect(),
                topics: to.read_topics(),
                has_all_acls: true,
            },
        }
    }

    fn sync_acls(&mut self, link: &Link, requests: Requests) -> Played {
        let catalog = &self.fleet.catalog;
        let is_suspended = link.is_taken() || suspension(catalog, link).is_some();
        let Some(settings) = AclSettings::of(&link.configs).filter(|_| !is_suspended) else { return Ok(()) };
        let plan = plan_link(catalog, link, &settings, &self.acl_lists(link));
        let site = destination(link);
        self.judge.warnings.extend(plan.findings.warnings().into_iter().map(|text| (site, text)));
        let denies = plan.creations(Permission::Deny);
        let blocked = plan.blocked(&denies);
        let mut created =
            BTreeSet::from_iter(plan.create.iter().filter(|acl| !blocked.contains_key(*acl)).cloned());
        self.record_acls(&link.id, plan.record.clone())?;
        if requests == Requests::Answered {
            created.extend(plan.replaced.values().flatten().cloned());
            self.place_denies(link, &plan.readers.missing)?;
            self.lift_denies(link, &plan.readers.obsolete)?;
            self.write_acls(link, &created)?;
            plan.delete.iter().for_each(|acl| self.delete_acl(site, acl));
            return Ok(());
        }
        // The first request fails, and that ends the creations. The DENY ACLs stay while a replacement may be missing.
        let first = if denies.is_empty() { &created } else { &denies };
        self.record_acls(&link.id, first.iter().map(|acl| (acl.clone(), Some(AclState::Intended))))?;
        if requests == Requests::Unanswered {
            first.iter().for_each(|acl| self.create_acl(site, acl));
            let deleted =
                plan.delete.iter().filter(|acl| first.is_empty() || acl.permission == Permission::Allow);
            deleted
                .filter(|acl| !plan.replaced.contains_key(*acl))
                .for_each(|acl| self.delete_acl(site, acl));
        }
        Ok(())
    }

    pub fn record_acls(
        &mut self,
        id: &LinkId,
        states: impl IntoIterator<Item = (Acl, Option<AclState>)>,
    ) -> Played {
        let mut states = states.into_iter().peekable();
        if states.peek().is_none() {
            return Ok(());
        }
        let changes = record::changes(&record::recorded(&self.fleet.catalog, id), states);
        self.apply(Action::RecordAcls { link: id.clone(), as_of_ms: None, changes })
    }

    pub fn write_acls(&mut self, link: &Link, acls: &BTreeSet<Acl>) -> Played {
        acls.iter().for_each(|acl| self.create_acl(destination(link), acl));
        self.record_acls(&link.id, acls.iter().map(|acl| (acl.clone(), Some(AclState::Written))))
    }

    /// Opens a fenced mirror to its clients. It gets copies of the write patterns, which may arrive afterwards.
    pub fn write_acls_at_stop(&mut self, link: &Link, mirror: &MirrorTopic, reads_source: bool) -> Played {
        let Some(settings) = AclSettings::of(&link.configs) else { return Ok(()) };
        let catalog = &self.fleet.catalog;
        let at_source = reads_source.then(|| {
            settings.prefix.at_destination(&origin_acls(catalog, link, &self[source(link)].acls).acls)
        });
        let input = SetInput {
            catalog,
            link,
            settings: &settings,
            at_source: at_source.as_ref(),
            own_principals: &BTreeSet::new(),
        };
        let topic = input.topic(mirror);
        let acls = self[destination(link)].acls.clone();
        let mut known = KnownAcls { is_listed: true, acls, ..KnownAcls::default() };
        let mut created = topic.plan().wanted(&topic.in_effect(&known));
        created.retain(|acl| acl.permission == Permission::Deny && known.acls.insert(acl.clone()));
        created.extend(topic.allows(&known, &BTreeSet::new()));
        self.write_acls(link, &created)
    }

    /// Gives read-only mirrors their DENY ACLs.
    pub fn close_mirrors(&mut self, link: &Link, topics: &Topics) -> Played {
        let topics = Topics::from_iter(topics.iter().filter(|topic| link.may_close(topic)).cloned());
        if topics.is_empty() {
            return Ok(());
        }
        let (site, catalog) = (destination(link), &self.fleet.catalog);
        let declared = ["User:lockstep".to_owned()].into();
        let facts = read_only::Facts { acls: self[site].acls.clone(), rules: CLOSED, login: None, declared };
        let plan = facts.plan(&topics, |writer| catalog.deny(&link.destination_cluster_id, writer).is_some());
        let mut writers = Vec::from_iter(plan.denied);
        writers.retain(|writer| !facts.acls.contains(&read_only::deny(writer)));
        self.place_denies(link, &writers)
    }

    fn place_denies(&mut self, link: &Link, writers: &[DeniedWriter]) -> Played {
        if writers.is_empty() {
            return Ok(());
        }
        writers.iter().for_each(|writer| self.create_acl(destination(link), &read_only::deny(writer)));
        self.apply(Action::record_denies(link.id.clone(), writers, Some(DenyState::Placed)))
    }

    pub fn open_mirror(&mut self, link: &Link, name: &Arc<str>, is_drill: bool) -> Played {
        let topics = Topics::from([name.clone()]);
        let drills = if is_drill { topics.clone() } else { Topics::new() };
        self.lift_denies(link, &AtStop::of(&self.fleet.catalog, link, &topics, &drills).ending)
    }

    /// Deletes the DENY ACLs that no mirror needs any more.
    pub fn lift_unneeded(&mut self, link: &Link) -> Played {
        let mut unneeded = read_only::placed(&self.fleet.catalog, link, |_| true);
        unneeded.retain(|denied| !link.needs_deny(denied));
        self.lift_denies(link, &unneeded)
    }

    fn lift_denies(&mut self, link: &Link, writers: &[DeniedWriter]) -> Played {
        for writer in writers {
            if self.fleet.catalog.is_read_only_deny(&link.destination_cluster_id, writer) {
                self.delete_acl(destination(link), &read_only::deny(writer));
            }
        }
        for state in [Some(DenyState::Lifted), None].into_iter().filter(|_| !writers.is_empty()) {
            self.apply(Action::record_denies(link.id.clone(), writers, state))?;
        }
        Ok(())
    }

    /// Takes the steps of the link's write blocks until each is placed or forgotten.
    pub fn advance_blocks(&mut self, id: &LinkId) -> Played {
        let link = self.link(id);
        for cluster_id in [&link.source_cluster_id, &link.destination_cluster_id] {
            let site = Site::of(cluster_id);
            loop {
                let catalog = &self.fleet.catalog;
                let is_kept = |topic: &str| {
                    let awaited = write_block::awaited_deletion(catalog, id, cluster_id, topic);
                    awaited.is_some() && awaited == self[site].topics.get(topic).map(|log| log.id())
                };
                let next = write_block::unsettled(catalog, id, cluster_id).find(|(topic, _)| !is_kept(topic));
                let Some((topic, from)) = next.map(|(topic, state)| (topic.clone(), state)) else { break };
                let block = block_of(&topic).expect("a known kind of ACL");
                match write_block::next_step(from, self[site].acls.contains(&block), true) {
                    BlockStep::Create => self.create_acl(site, &block),
                    BlockStep::Delete => {
                        let closing = write_block::future_mirrors(
                            catalog,
                            id,
                            cluster_id,
                            std::slice::from_ref(&block),
                        );
                        self.withdraw_patterns(&link, &closing)?;
                        let grants =
                            write_block::copied_write_grants(&self.fleet.catalog, id, cluster_id, &closing);
                        grants.iter().for_each(|grant| self.delete_acl(site, grant));
                        self.close_mirrors(&link, &closing)?;
                        self.delete_acl(site, &block);
                    }
                    BlockStep::Record(to) => {
                        let changes = vec![BlockChange { topic, from, to }];
                        self.apply(Action::RecordWriteBlocks { cluster_id: cluster_id.clone(), changes })?;
                    }
                    BlockStep::Wait => break,
                }
            }
        }
        Ok(())
    }
}
