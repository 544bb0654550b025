//! Plays the operations of a link: drills, reverts, waves, failovers, failbacks and recoveries.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::settings::AclSettings;
use access_rules::stop::destination::KnownAcls;
use access_rules::stop::topic::SetInput;
use access_rules::upstream::origin_acls;
use catalog::events::LinkName;
use catalog::failback::{Failback, FailbackMode};
use catalog::link_operation::{OperationRequest, OperationStep, ReverseMirror, TopicFailback};
use catalog::ownership::{LinkOwnership, Takeover};
use catalog::recovery::{LinkRecord, RecordedMirrors};
use catalog::stop::StoppedPartition;
use catalog::{Action, Link, LinkId, MirrorKey, MirrorTopic};
use offset_rules::plan::Positions;
use offset_rules::revert::{self, RevertFacts};

use crate::events::{Group, Layout, STREAMS, Stream};
use crate::fleet::{Fleet, NOW_MS, TOPIC_ID, new_mirror};
use crate::syncs::running;
use crate::world::{Phase, Place, World, partition, stream_of, tester};

const END: OperationStep = OperationStep::End { unmirrored: None };

impl World {
    /// The test runs in a cluster that has no other role, and writes no record.
    pub fn drill(&mut self, link: &Link, group: Group) {
        let reads_destination =
            |other: &Arc<Link>| other.source_cluster_id == link.destination && !other.mirrors.is_empty();
        if self.phase != Phase::Normal
            || link.mirrors.is_empty()
            || self.running_links().iter().any(reads_destination)
        {
            return;
        }
        self.settle_acls();
        self.stop_link(link);
        self.phase = Phase::Drill(link.id.clone());
        let destination = self.cluster(&link.destination);
        destination.acls.insert(tester());
        for topic in link.mirrors.keys().filter(|topic| group.streams().contains(&stream_of(topic))) {
            destination.consume(group, topic);
        }
    }

    pub fn revert(&mut self) {
        let Phase::Drill(id) = self.phase.clone() else { return };
        self.judge_access();
        let link = self.fleet.link(&id);
        let facts = RevertFacts {
            at_destination: self.positions(&link.destination, link.mirrors.keys()),
            at_source: self
                .positions(&link.source_cluster_id, link.mirrors.values().map(|mirror| &mirror.source_topic)),
        };
        let destination = self.cluster(&link.destination);
        destination.acls.remove(&tester());
        for (group, commits) in facts.plan(&link).commits {
            destination.commit(&group, commits);
        }
        let topics = link.mirrors.keys().map(|topic| (topic.clone(), TopicFailback::Reverse)).collect();
        self.fleet.request(&id, OperationRequest::Revert { topics, prepares: false });
        for mirror in link.mirrors.values() {
            let end = self.clusters[&link.destination].log(&mirror.name).len();
            self.swap(
                &link,
                mirror,
                (link.key(&mirror.name), &mirror.source_topic),
                FailbackMode::Reverse,
                end,
            );
        }
        self.fleet.advance(&id, END);
        self.phase = Phase::Normal;
    }

    /// A failover has made the first half of the trip already.
    pub fn round_trip(&mut self) {
        let moves = if matches!(self.phase, Phase::FailedOver(_)) { 1 } else { 2 };
        self.fail_back();
        STREAMS.repeat(moves).into_iter().for_each(|stream| self.wave(stream));
    }

    /// Waves run between east and west.
    pub fn wave(&mut self, stream: Stream) {
        let home = self.homes[stream].clone();
        let leaves_home =
            |link: &Arc<Link>| link.source_cluster_id == home.cluster && &*link.destination != "north";
        let link = self.running_links().into_iter().find(leaves_home);
        let Some(link) = link.filter(|_| self.phase == Phase::Normal && self.layout != Layout::Hub) else {
            return;
        };
        self.settle();
        let link = self.fleet.link(&link.id);
        let mirror = link.mirrors[&home.topic].clone();
        let back = self.fleet.reverse_of(&link);
        let reversed = MirrorKey { link: back.id().clone(), topic: home.topic.clone() };
        let promote = OperationRequest::Promote { blocks_writes: false, back: Some(back) };
        let mut request =
            OperationRequest::Wave { topics: [home.topic.clone()].into(), request: Box::new(promote) };
        let is_shared = link.mirrors.len() > 1;
        if is_shared {
            let groups = [Group::Shared.id().into()].into();
            request = OperationRequest::Carrying { groups, request: Box::new(request) };
        }
        self.fleet.request(&link.id, request);
        self.fleet.advance(&link.id, OperationStep::Release);
        let stop = self.fleet.link(&link.id).mirrors[&home.topic].stop.clone().expect("requested");
        self.fleet.apply(Action::FenceMirror {
            mirror: link.key(&home.topic),
            producer: mirror.producer.expect("set up"),
            requested_at_ms: stop.requested_at_ms,
        });
        self.sync_offsets_of(&self.fleet.link(&link.id), std::slice::from_ref(&mirror), true);
        self.stop(&link.id, &home.topic, true);
        let end = self.clusters[&home.cluster].log(&home.topic).len();
        self.swap(&link, &mirror, (reversed, &home.topic), FailbackMode::Reverse, end);
        self.fleet.advance(&link.id, END);
        self.homes[stream].cluster = link.destination.clone();
        if !is_shared {
            self.shared_at = link.destination.clone();
        }
        self.judge_clients();
    }

    /// Records and offsets may lag, but a failover would not follow a change of access that the sync has not seen.
    pub fn fail_over(&mut self, link: &Link) {
        if self.phase != Phase::Normal || link.mirrors.is_empty() {
            return;
        }
        self.settle_acls();
        self.judge_forecast(link);
        self.move_clients(link);
    }

    fn move_clients(&mut self, link: &Link) {
        self.stop_link(link);
        self.phase = Phase::FailedOver(link.id.clone());
        for topic in link.mirrors.keys() {
            self.homes[stream_of(topic)] = Place { cluster: link.destination.clone(), topic: topic.clone() };
        }
        // A stream that has not reached the destination by this link was there already, or its clients stay behind.
        self.shared_at = link.destination.clone();
        self.judge.on_failover();
        self.judge_clients();
    }

    pub fn fail_back(&mut self) {
        let Phase::FailedOver(id) = self.phase.clone() else { return };
        if self.layout != Layout::Pair {
            return;
        }
        let link = self.fleet.link(&id);
        let back = self.fleet.reverse_of(&link);
        let back_id = back.id().clone();
        let ends = |mirror: &MirrorTopic| {
            let shared = mirror.stopped().expect("stopped").ends[0].records_end;
            (shared, self.clusters[&link.source_cluster_id].log(&mirror.source_topic).len() as i64)
        };
        let method = |mirror: &Arc<MirrorTopic>| match ends(mirror) {
            (shared, end) if shared == end => (mirror.name.clone(), TopicFailback::Reverse),
            (shared, end) => {
                (mirror.name.clone(), TopicFailback::Restore { ends: vec![end], lost: end - shared })
            }
        };
        let topics = link.mirrors.values().map(method).collect();
        let ends = Vec::from_iter(link.mirrors.values().map(|mirror| (mirror, ends(mirror))));
        self.fleet.request(&id, OperationRequest::Failback { back, topics });
        for (mirror, (shared, end)) in ends {
            // A restore keeps each offset as far as both clusters have the same records.
            let former = self.cluster(&link.source_cluster_id);
            former.logs.entry(mirror.name.clone()).or_default().truncate(shared as usize);
            let positions =
                former.groups.values_mut().filter_map(|offsets| offsets.get_mut(&partition(&mirror.name)));
            for position in positions.filter(|_| shared != end) {
                position.offset = position.offset.min(shared);
                position.has_leader_epoch = false;
            }
            let mode = if shared == end { FailbackMode::Reverse } else { FailbackMode::Restore };
            let reversed = MirrorKey { link: back_id.clone(), topic: mirror.name.clone() };
            self.swap(&link, mirror, (reversed, &mirror.name), mode, end as usize);
        }
        self.fleet.advance(&id, END);
        self.phase = Phase::Normal;
    }

    pub fn recover(&mut self) {
        let link = self.running_links().into_iter().find(|link| link.mirrors.len() == self.homes.len());
        let Some(link) = link.filter(|_| self.phase == Phase::Normal && self.former_fleet.is_none()) else {
            return;
        };
        self.settle_acls();
        let record = LinkRecord::of(&self.fleet.catalog, &link, |_, _| true, &mut RecordedMirrors::default());
        let mut second = Fleet::new("second", &[&link.destination]);
        second.apply(Action::RecoverLink {
            link: LinkName { name: link.name.clone(), destination: link.destination.clone() },
            record: record.encode().expect("a small record"),
            ownership: LinkOwnership { generation: 1, taken: None },
        });
        let takeover = Takeover { generation: 1, at_ms: NOW_MS };
        self.fleet.apply(Action::RecordTakeover { link: link.id.clone(), takeover });
        self.former_fleet = Some(std::mem::replace(&mut self.fleet, second));
        self.move_clients(&link);
    }

    fn stop_link(&mut self, link: &Link) {
        self.fleet.request(&link.id, OperationRequest::FailOver);
        for mirror in running(link) {
            self.stop(&link.id, &mirror.name, false);
        }
        self.fleet.advance(&link.id, END);
    }

    /// Finishes the stop of a fenced mirror.
    fn stop(&mut self, id: &LinkId, topic: &Arc<str>, reads_source: bool) {
        self.fleet.assign(&MirrorKey { link: id.clone(), topic: topic.clone() });
        let link = self.fleet.link(id);
        let (catalog, mirror) = (self.fleet.catalog.clone(), &link.mirrors[topic]);
        let source = &self.clusters[&link.source_cluster_id];
        let source_end = source.log(&mirror.source_topic).len() as i64;
        let settings = AclSettings::configured(&link.configs);
        let at_source = settings.prefix.at_destination(&origin_acls(&catalog, &link, &source.acls).acls);
        let input = SetInput {
            catalog: &catalog,
            link: &link,
            settings: &settings,
            at_source: reads_source.then_some(&at_source),
            own_principals: &BTreeSet::new(),
        };
        let destination = self.clusters.get_mut(&link.destination).expect("a known cluster");
        let known = KnownAcls { is_listed: true, acls: destination.acls.clone(), ..KnownAcls::default() };
        self.fleet.create_acls(&link, destination, input.topic(mirror).allows(&known, &BTreeSet::new()));

        let topics = revert::records(&revert::awaiting_record(&link, NOW_MS), &destination.groups);
        if !topics.is_empty() {
            self.fleet.apply(Action::RecordStopOffsets { link: id.clone(), topics });
        }
        let end = destination.log(topic).len() as i64;
        self.fleet.apply(Action::MirrorStopped {
            mirror: link.key(topic),
            producer: mirror.producer.expect("set up"),
            assignment_epoch: mirror.manager_assignment().expect("assigned").epoch,
            ends: vec![StoppedPartition { records_end: end, log_end: end, source_end: Some(source_end) }],
            remarks: Vec::new(),
        });
    }

    /// Replaces a stopped mirror with one that has this key and source topic. Its topic exists, and ends at `end`.
    fn swap(
        &mut self,
        link: &Link,
        stopped: &MirrorTopic,
        new: (MirrorKey, &str),
        mode: FailbackMode,
        end: usize,
    ) {
        let (key, source_topic) = new;
        let request = Failback {
            stopped: link.key(&stopped.name),
            producer: stopped.producer,
            mode,
            topic_id: TOPIC_ID,
            ends: vec![end as i64],
            mirror: new_mirror(key.clone(), source_topic),
            is_paused: false,
        };
        let swap = ReverseMirror::Swap(Box::new(request), Default::default());
        self.fleet.advance(&link.id, OperationStep::Failback(vec![(stopped.name.clone(), swap)]));
        self.fleet.set_up(&key);
    }

    fn positions<'a>(&self, cluster: &str, topics: impl Iterator<Item = &'a Arc<str>>) -> Positions {
        let topics = BTreeSet::from_iter(topics);
        let mut positions = self.clusters[cluster].groups.clone();
        for offsets in positions.values_mut() {
            offsets.retain(|at, _| topics.contains(&at.topic));
        }
        positions
    }
}
