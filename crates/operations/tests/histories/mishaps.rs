//! Lets a mishap strike a settled link in a copy of the world. The link must notice it, or its claim is false.

use std::sync::Arc;

use catalog::Link;
use kafka::api::acls::{Acl, Permission};
use kafka::api::groups::GroupOffset;

use crate::claim::Rest;
use crate::cluster::partition;
use crate::events::{Event, Group, Mishap, Reader, Requests, Rule, Stream, Topic, Via};
use crate::fleet::{destination, source};
use crate::judge::Played;
use crate::world::{Phase, Place, World};

/// A sync may confirm a finding in a second round.
const ROUNDS: usize = 2;

impl World {
    /// Returns the link's mirror of the stream, if the link reads it from its home.
    fn direct_copy(&self, link: &Link, stream: Stream) -> Option<Place> {
        let home = self.homes.get(&stream).filter(|home| home.0 == source(link))?;
        Some(Place(destination(link), link.copy_of(&home.1)?.name.clone()))
    }

    pub fn may_strike(&self, via: Via, link: &Link, mishap: Mishap) -> bool {
        match mishap {
            Mishap::Deny(stream) => {
                self.judge.rules.contains_key(&Rule::Read(stream)) && self.direct_copy(link, stream).is_some()
            }
            Mishap::Stray(group) => {
                let may_run = match group.1 {
                    Reader::Job => true,
                    Reader::Queue => self.judge.started.contains(&group),
                    _ => false,
                };
                // A link that syncs commits back takes them for the group's own.
                let syncs_back = settings::link_keys::OFFSET_SYNC_BACK_ENABLE.is_enabled(&link.configs);
                may_run && !syncs_back && self.direct_copy(link, Stream(group.0, Topic::A)).is_some()
            }
            Mishap::Departure => {
                link.prefix().is_empty()
                    && self.fleet.catalog.routes().has_other_copies(link)
                    && self.is_possible(Event::Failover(via))
            }
        }
    }

    pub fn try_mishap(&mut self, via: Via, mishap: Mishap) -> Played {
        self.settle()?;
        if !self.is_possible(Event::Trial(via, mishap)) {
            return Ok(());
        }
        let mut copy = self.clone();
        let played = copy.suffer(via, mishap);
        self.trace = copy.trace;
        played
    }

    fn suffer(&mut self, via: Via, mishap: Mishap) -> Played {
        let link = self.link_via(via).expect("a possible event");
        match mishap {
            Mishap::Deny(stream) => {
                let Place(site, topic) = self.direct_copy(&link, stream).expect("a possible event");
                let grant = self.judge.rules[&Rule::Read(stream)].acl.clone();
                self.create_acl(site, &Acl { permission: Permission::Deny, resource_name: topic, ..grant });
            }
            Mishap::Stray(group) => self.commit_stray(&link, group)?,
            Mishap::Departure => {
                self.fail_over(&link.id)?;
                self.phase = Phase::Normal;
                self.run_acl_syncs()?;
                return self.judge_claims(&self.running_links(), Rest::AfterMishap);
            }
        }
        for _ in 0..ROUNDS {
            self.sync_access(&link.id, Requests::Answered)?;
            self.sync_offsets(&link.id, Requests::Answered)?;
        }
        self.compare_access(&self.link(&link.id))?;
        self.judge_claims(&[self.link(&link.id)], Rest::AfterMishap)
    }

    /// The test reads a record of the second partition that the group has not read. A group that has never run first
    /// starts in the other partition at its home, because a link knows only the groups that its source has.
    fn commit_stray(&mut self, link: &Arc<Link>, group: Group) -> Played {
        let stream = Stream(group.0, Topic::A);
        let (home, mirror) =
            (self.homes[&stream].clone(), self.direct_copy(link, stream).expect("a possible event"));
        if !group.is_share_group() && self[home.0].position(&group.id(), &partition(&home.1, 0)).is_none() {
            self.commit(
                home.0,
                &group.id(),
                &[(partition(&home.1, 0), GroupOffset::new(0, ""))].into(),
                None,
            );
        }
        // A failover can have left the group's starts or offsets behind. Until it runs again, it looks like the destination's.
        let lacks_starts = group.is_share_group() && !self[home.0].starts.contains_key(&group.id());
        if lacks_starts || self.judge.left_unsynced.contains(&group) {
            self.consume(group)?;
        }
        self.produce(stream, 1);
        self.copy(link);
        self.sync_offsets(&link.id, Requests::Answered)?;
        let at = partition(&mirror.1, 1);
        let end = GroupOffset::new(self[mirror.0].end(&at), "");
        match group.is_share_group() {
            true => self.set_starts(mirror.0, &group.id(), &[(at, end)].into()),
            false => self.commit(
                mirror.0,
                &group.id(),
                &[(at, GroupOffset { has_leader_epoch: true, ..end })].into(),
                None,
            ),
        }
        Ok(())
    }
}
