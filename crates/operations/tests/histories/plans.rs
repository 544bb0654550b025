//! Asks the product for the plans of promotions, failbacks and reverts. This module only reads the facts from the
//! modelled clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::settings::AclSettings;
use access_rules::way_back::AclCargo;
use actors::lifecycle::auto_create::forecast::{NewTopic, select_new_topics};
use actors::lifecycle::preflight::failback::whole_link::PlannedTopic;
use actors::lifecycle::preflight::failback::{FailbackPlan, Overlap};
use actors::lifecycle::preflight::{MirrorPlan, wave};
use api_model::{FailBackLink, PromoteLink, RevertLink};
use catalog::failback::{Failback, FailbackMode};
use catalog::link_operation::{OperationKind, ReverseLink};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, TopicId};
use data_path::config::auto_create::filters_of;
use offset_rules::restored::{ResumeRange, offsets_to_keep};
use operations::actions::failback::facts::{
    FailbackFacts, FailbackScope, MirrorFacts, NewTopicFacts, WriteAccess,
};
use operations::actions::failback::reverse_link;
use operations::actions::failback::revert::Revert;
use operations::actions::failback::whole_link::LinkFailback;
use operations::actions::link_operation::Decision;
use operations::actions::link_operation::registry_mirrors::WithoutRegistryMirrors;
use operations::actions::promotion::plan::{BlockFacts, PromotionFacts};
use operations::actions::promotion::request::Promotion;
use operations::error::{ApiError, ApiResult};
use tokio::time::Instant;

use crate::cluster::{Log, PARTITIONS};
use crate::fleet::{back_id, destination, source};
use crate::mirrors::new_mirror;
use crate::skipped_history;
use crate::world::World;

impl World {
    pub fn plan_promotion(&self, link: &Arc<Link>, body: &PromoteLink) -> ApiResult<Decision> {
        let catalog = &self.fleet.catalog;
        let promotion = &Promotion::admit(catalog, link, body, None)?.ok_or_else(repetition)?;
        let rest = &WithoutRegistryMirrors::new(catalog, link, Ok(Vec::new()), self.now_ms)?;
        let promoted = &promotion.part_of(link);
        let groups = self[source(link)].groups.iter();
        let groups =
            groups.map(|(id, offsets)| (id.clone(), offsets.keys().map(|at| at.topic.clone()).collect()));
        let shared = promotion
            .wave
            .as_ref()
            .map(|part| wave::shared_groups(catalog, link, &part.topics, groups.collect()));
        let mut facts = PromotionFacts {
            promotion,
            rest,
            promoted,
            back: body.reverse.then(|| self.reverse_link(link)).transpose()?,
            observed: Link::clone(link),
            snapshot: self.snapshot(),
            shared: shared.unwrap_or_default(),
            clients: Default::default(),
            needs: Default::default(),
            history: self.skips_history.then(|| self.history_facts(promoted)),
            block: promotion
                .blocks_writes()
                .then(|| BlockFacts { without_acl: BTreeSet::new(), obstacles: Vec::new() }),
            reversal: None,
        };
        if let Some((scope, back)) = facts.needed_reversal() {
            facts.reversal = Some(self.failback_facts(scope, back)?);
        }
        Ok(facts.decide())
    }

    /// The operator gives up the records that only the former source has, and skips unrelated topics of the same name and
    /// those of the standby's own applications.
    pub fn plan_failback(&self, link: &Arc<Link>) -> ApiResult<Decision> {
        let rest = &WithoutRegistryMirrors::new(&self.fleet.catalog, link, Ok(Vec::new()), self.now_ms)?;
        let body =
            &FailBackLink { discard: true, skip_history: self.skips_history, ..FailBackLink::default() };
        let (back, revived) = (self.reverse_link(link)?, &Default::default());
        let mut failback = LinkFailback {
            body,
            validate_only: false,
            access: WriteAccess::Open,
            revived,
            rest,
            link,
            skipped: BTreeSet::new(),
            back,
        };
        let facts = self.failback_facts(failback.scope(), &failback.back)?;
        let found = facts.new_topics.iter().flat_map(|new| &new.found);
        let residents = self.judge.residents.get(&(destination(link), source(link)));
        let is_resident = |topic: &str| {
            residents.is_some_and(|streams| streams.contains(&self[destination(link)].topics[topic].stream))
        };
        failback.skipped = found
            .filter(|(topic, found)| {
                **found == NewTopic::Conflict || (**found == NewTopic::Mirror && is_resident(topic))
            })
            .map(|(topic, _)| topic.as_str().into())
            .collect();
        Ok(failback.decide(Some(facts))?.decision)
    }

    pub fn plan_revert(&self, link: &Link) -> ApiResult<Decision> {
        let body = RevertLink { discard: true, ..RevertLink::default() };
        let revert = Revert::admit(&self.fleet.catalog, link, &body, false)?.ok_or_else(repetition)?;
        let facts = self.failback_facts(revert.scope(), &ReverseLink::Existing(link.id.clone()))?;
        Ok(revert.decide(Some(facts))?.0)
    }

    fn reverse_link(&self, link: &Link) -> ApiResult<ReverseLink> {
        reverse_link::choose_with(&self.fleet.catalog, link, None, || back_id(&link.id))
    }

    fn failback_facts<'a>(
        &self,
        scope: FailbackScope<'a>,
        back: &ReverseLink,
    ) -> ApiResult<FailbackFacts<'a>> {
        let is_back_new = matches!(back, ReverseLink::New(_));
        let (mut catalog, back) = reverse_link::for_operation(&self.fleet.catalog, scope.link, back)?;
        let mut way_back_warnings = Vec::new();
        if scope.kind != OperationKind::Revert {
            catalog.mark_way_back(&scope.link.id, &back.id);
            let (back, settings) = (&catalog.links[&back.id], AclSettings::configured(&back.configs));
            let cargo = AclCargo::of(&catalog, back, &settings, &self.acl_lists(back));
            way_back_warnings = cargo.describe(&scope.link.destination, &back.destination);
        }
        let back = catalog.links[&back.id].clone();
        let compared = |mirror: &'a Arc<MirrorTopic>| MirrorFacts {
            mirror,
            read_at: Instant::now(),
            plan: Ok(self.compare_logs(scope.link, mirror, &back)),
            left_out: None,
        };
        Ok(FailbackFacts {
            scope,
            mirrors: scope.link.mirrors.values().map(compared).collect(),
            new_topics: (scope.kind == OperationKind::Failback)
                .then(|| self.new_topics(&catalog, scope.link, &back)),
            catalog,
            back,
            is_back_new,
            schema_warnings: Vec::new(),
            way_back_warnings,
            writers_warning: None,
            read_only_warnings: Vec::new(),
            needs: Default::default(),
        })
    }

    fn new_topics(&self, catalog: &Catalog, link: &Link, back: &Link) -> NewTopicFacts {
        let mut facts = NewTopicFacts { found: Default::default(), access_warning: None, plans: Vec::new() };
        let filters =
            filters_of(&Link { configs: link.configs.clone(), ..Link::default() }).unwrap_or_default();
        for topic in select_new_topics(catalog, link, back, &filters, &self[source(back)].metadata()).topics {
            let found = match self[destination(back)].topics.contains_key(&*topic) {
                _ if self.has_original(back, &topic) => NewTopic::LeftOut("would form a loop".to_owned()),
                true => NewTopic::Conflict,
                false => NewTopic::Mirror,
            };
            if found == NewTopic::Mirror {
                let plan = MirrorPlan {
                    source_topic: topic.clone(),
                    mirror_topic: topic.clone(),
                    ..Default::default()
                };
                facts.plans.push((topic.clone(), Ok(PlannedTopic::new_mirror(plan, back, Instant::now()))));
            }
            facts.found.insert(topic, found);
        }
        facts
    }

    /// Returns what the comparison of a mirror's two logs finds. In a revert, `back` is the link itself.
    pub fn compare_logs(&self, link: &Link, mirror: &MirrorTopic, back: &Link) -> FailbackPlan {
        let (old_name, new_name) = match back.id == link.id {
            true => (&mirror.name, &mirror.source_topic),
            false => (&mirror.source_topic, &mirror.name),
        };
        let (old, new) = (self[destination(back)].topics.get(old_name), &self[source(back)].topics[new_name]);
        let ends = old.map(Log::ends).unwrap_or_default();
        let stop = mirror.stop.as_ref().filter(|_| mirror.status == MirrorStatus::Stopped);
        let diverged = stop.filter(|stop| stop.difference(&ends).is_some());
        let mut plan = FailbackPlan {
            command: Failback {
                stopped: link.key(&mirror.name),
                producer: mirror.producer,
                mode: if diverged.is_some() { FailbackMode::Restore } else { FailbackMode::Reverse },
                topic_id: old.map_or(TopicId::NONE, Log::id),
                ends,
                mirror: new_mirror(back.key(old_name), new_name, new),
                is_paused: false,
            },
            overlaps: Vec::new(),
            offsets: Default::default(),
            fill: Default::default(),
            config_warnings: Vec::new(),
            growth: Default::default(),
            copied_offsets: new.size(),
            skip: None,
            possible_skip: None,
        };
        if let Some(stop) = diverged.filter(|_| old.is_some()) {
            let shared = PARTITIONS.map(|index| stop.ends[index].records_end);
            plan.overlaps = shared.map(|end| Overlap { log_start: 0, mirrored: 0..end }).into();
            let ranges = shared.map(|divergence| ResumeRange { start: 0, divergence });
            plan.offsets.kept = offsets_to_keep(&self[destination(back)].groups, old_name, &ranges).0;
            if self.skips_history && back.id != link.id {
                skipped_history::skip(&mut plan, &self[destination(back)], new);
            }
        }
        plan
    }
}

fn repetition() -> ApiError {
    ApiError::conflict("the request repeats the latest operation")
}
