//! Selects the topics of a wave, and warns of what they share with the link's other topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actors::lifecycle::preflight::{PreflightError, wave};
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{SharedWithWave, text};
use assessment::protection::Facts;
use catalog::link_operation::{AwaitedTopics, CARRIED_GROUPS_MAX, ReverseLink};
use catalog::positions::GROUP_ID_BYTES_MAX;
use catalog::risks::RiskKind;
use catalog::stop::StopKind;
use catalog::{Catalog, Feature, Link};
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;
use settings::link_keys::{OFFSET_SYNC_BACK_ENABLE, OFFSET_SYNC_POLICY};

use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::link_operation::OperationPlan;

const FIELD: &str = "topics";
/// Each pattern is compared with every mirror.
const GLOBS_MAX: usize = 1_000;

type Configs = BTreeMap<String, String>;

pub struct Wave {
    globs: Filters,
    /// The names at the destination. They include the topics that the latest wave has reversed, so that a repeated
    /// request is recognised.
    pub topics: BTreeSet<Arc<str>>,
}

impl Wave {
    /// A pattern without a match is refused, because a misspelt name would leave a team's topic behind.
    pub fn select(link: &Link, globs: &[String]) -> ApiResult<Self> {
        if !(1..=GLOBS_MAX).contains(&globs.len()) {
            return Err(ApiError::invalid(FIELD, format!("must have 1 to {GLOBS_MAX} names or patterns")));
        }
        let parse = |globs: &[String]| Filters::of_globs(globs).map_err(|why| ApiError::invalid(FIELD, why));
        let mut known: Vec<_> =
            link.mirrors.iter().map(|(name, mirror)| (name, &mirror.source_topic)).collect();
        if let Some(latest) = link.latest_wave() {
            known.extend(latest.topics.iter().map(|(name, topic)| (name, &topic.source_topic)));
        }
        for glob in globs {
            let filter = parse(std::slice::from_ref(glob))?;
            if !known.iter().any(|(_, source_topic)| filter.includes(source_topic)) {
                let message = format!(
                    "'{}' matches no source topic that link '{}' mirrors",
                    text::printable(glob),
                    link.name
                );
                return Err(ApiError::invalid(FIELD, message));
            }
        }
        let globs = parse(globs)?;
        known.retain(|(_, source_topic)| globs.includes(source_topic));
        let topics = known.into_iter().map(|(name, _)| name.clone()).collect();
        link.check_wave(&topics)?;
        Ok(Self { globs, topics })
    }

    pub async fn read_shared(&self, api: &Api, catalog: &Catalog, link: &Link) -> ApiResult<wave::Shared> {
        let source = api.clients.source(catalog, link).map_err(PreflightError::from)?;
        Ok(wave::shared(&source, catalog, link, &self.topics).await)
    }

    /// Adds the wave to the plan. `facts` has the whole link, and `back` the configs of the reverse link of a reversal.
    pub fn add_stops(
        &self,
        plan: &mut OperationPlan,
        facts: Facts<'_>,
        shared: &SharedWithWave,
        back: Option<&Configs>,
        is_carried: bool,
    ) {
        let link = facts.link;
        plan.warnings.extend(warnings(link, shared, back, is_carried));
        plan.shared = Some(shared.clone());
        let mirrors: Vec<_> =
            self.topics.iter().filter_map(|name| link.mirrors.get(name)).map(Arc::as_ref).collect();
        plan.add_some_stops(facts, &mirrors, StopKind::Promote, |topic| self.globs.includes(topic));
    }
}

pub(super) fn configs_of(catalog: &Catalog, back: &ReverseLink) -> Option<Configs> {
    match back {
        ReverseLink::New(new) => Some(catalog.draft_link(new.clone(), Arc::default()).configs),
        ReverseLink::Existing(id) => catalog.links.get(id).map(|back| back.configs.clone()),
    }
}

/// Returns the shared groups whose offsets the reverse link can carry back.
pub(super) fn carried_groups(
    catalog: &Catalog,
    link: &Link,
    back: &ReverseLink,
    shared: &SharedWithWave,
) -> BTreeSet<Arc<str>> {
    let Some(configs) = &configs_of(catalog, back) else { return BTreeSet::new() };
    let carried = catalog.links.get(back.id()).map_or(0, |back| back.carried_groups.len());
    let can_carry = Link::group_prefix(&link.configs).is_empty();
    let Some(settings) = OffsetSettings::of(configs).filter(|settings| can_carry && settings.may_carry)
    else {
        return BTreeSet::new();
    };
    let groups = shared.groups.iter().map(String::as_str);
    let selected =
        groups.filter(|group| group.len() <= GROUP_ID_BYTES_MAX && settings.at_source(group) == Some(group));
    selected.take(CARRIED_GROUPS_MAX.saturating_sub(carried)).map(Into::into).collect()
}

/// Returns the topics for which the groups wait that a reverse link carries, or will carry after this wave.
pub(super) fn awaited_topics(
    catalog: &Catalog,
    link: &Link,
    shared: &wave::Shared,
    added: &BTreeSet<Arc<str>>,
) -> AwaitedTopics {
    let is_carried = |group: &Arc<str>| {
        added.contains(group)
            || catalog.routes().opposite(link).any(|back| back.carried_groups.contains(group))
    };
    // After an incomplete read, a group may have more topics than were found.
    let is_known = shared.listed.not_checked.is_empty() && catalog.supports(Feature::SafeDefaults);
    let awaited = shared.awaited.iter().filter(|(group, _)| is_known && is_carried(group));
    awaited.map(|(group, topics)| (group.clone(), topics.clone())).collect()
}

fn warnings(link: &Link, shared: &SharedWithWave, back: Option<&Configs>, is_carried: bool) -> Vec<String> {
    let cure = if is_carried {
        "the reverse link carries its offsets back meanwhile".to_owned()
    } else if back.is_some_and(|configs| OFFSET_SYNC_POLICY.keyword(configs) == "source") {
        // That policy would overwrite the commits, so the link refuses the second key alone.
        format!(
            "set {OFFSET_SYNC_POLICY}=keep-destination and {OFFSET_SYNC_BACK_ENABLE}=true on the reverse link meanwhile"
        )
    } else if back.is_some() {
        format!("set {OFFSET_SYNC_BACK_ENABLE}=true on the reverse link meanwhile")
    } else {
        format!("run 'lockstep link sync-offsets {} --late GROUP' before it starts there", link.name)
    };
    let of_groups = format!(
        "A group gets no offsets while it has members on '{}', so move it with its last topic, and {cure}",
        link.destination
    );
    let of_share_groups = format!(
        "A share group gets no starts while it has members on '{}', and its work in a stopped topic is never synced, so \
         put all its topics into one wave",
        link.destination
    );
    let of_applications = "An application uses one cluster, so put all its topics into one wave";
    let of_grants = "A stopped topic gets no later change of an ACL, so make such changes in both clusters";
    let mut warnings = shared.not_checked.clone();
    for (noun, names, advice) in [
        ("group", &shared.groups, of_groups.as_str()),
        ("share group", &shared.share_groups, of_share_groups.as_str()),
        ("Kafka Streams application", &shared.applications, of_applications),
        ("ACL", &shared.grants, of_grants),
    ] {
        if !names.is_empty() {
            let named = text::named(noun, names.iter(), MESSAGE_NAMES_MAX);
            warnings.push(format!("the wave shares {named} with other topics. {advice}"));
        }
    }
    let unmirrored = link.risks.get(&RiskKind::TopicNotMirrored).map(|risk| &risk.observed.topics);
    if unmirrored.is_some_and(|topics| topics.count > topics.first.len() as u64) {
        warnings
            .push("too many topics have no mirror to check whether one of them belongs to the wave".into());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use api_model::ConfigEntry;

    use super::*;

    #[test]
    fn the_reverse_link_accepts_the_keys_that_a_plan_recommends() {
        for policy in ["no-rewind", "keep-destination", "source"] {
            let mut back = Configs::from([(OFFSET_SYNC_POLICY.name.to_owned(), policy.to_owned())]);
            let shared = SharedWithWave { groups: ["app".to_owned()].into(), ..SharedWithWave::default() };
            let warning = warnings(&Link::default(), &shared, Some(&back), false).remove(0);
            let advised = warning.split(' ').filter_map(|word| word.split_once('='));
            back.extend(advised.map(|(key, value)| (key.to_owned(), value.to_owned())));
            assert!(OFFSET_SYNC_BACK_ENABLE.is_enabled(&back), "{warning}");
            back.insert("source.cluster".into(), "west".into());
            let entries = Vec::from_iter(back.into_iter().map(|(name, value)| ConfigEntry { name, value }));
            assert!(settings::validate::check_link(&entries).is_ok(), "{warning}");
        }
    }
}
