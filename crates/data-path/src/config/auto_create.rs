//! Selects the source topics for which a link creates mirrors automatically. The module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::routes::{Hop, Place, Routes};
use catalog::{Catalog, Link, MirrorTopic, TopicId};
use kafka::{ErrorCode, Metadata};
use settings::filters::Filters;
use settings::link_keys::{AUTO_CREATE_CHAINED, AUTO_CREATE_DETECT_TOOLS, AUTO_CREATE_FILTERS};
use settings::tool_topics;

/// A link of version 0.5.0 takes every topic with this prefix for that of a tool.
const RESERVED: &str = "__";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct AutoCreatePlan {
    /// The source topics that should be mirrored and have no mirror yet.
    pub topics: Vec<String>,
    /// The reason why each other topic that matches the filters is not mirrored, or is mirrored twice.
    pub remarks: BTreeMap<Arc<str>, String>,
    /// The topics that only their reserved prefix keeps from being mirrored, and that belong to no known tool. Only
    /// a link of version 0.5.0 has any.
    pub reserved: Vec<String>,
    /// The topics that another link between the same clusters has, or is about to mirror, each with that link's name.
    pub on_other_links: BTreeMap<String, Arc<str>>,
}

/// Returns the link's topic filters, or `None` if auto-create is disabled.
pub fn filters_of(link: &Link) -> Option<Filters> {
    let parse =
        || link.configs.get(AUTO_CREATE_FILTERS.name).and_then(|json| Filters::parse_topics(json).ok());
    link.auto_creates_mirrors().then(|| parse().unwrap_or_default())
}

/// Returns true if the link's patterns skip this topic, so that only a LITERAL filter can select it.
pub fn needs_exact_name(link: &Link, topic: &str) -> bool {
    let is_skipped = match link.skips_only_tools {
        true => tool_topics::owner(topic).is_some(),
        false => topic.starts_with(RESERVED),
    };
    is_skipped
        && !(tool_topics::is_connect_state(topic) && AUTO_CREATE_DETECT_TOOLS.is_enabled(&link.configs))
}

/// Returns the kept copies whose names auto-create needs for the mirrors of their successors.
pub fn superseded_copies(link: &Link) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    let filters = if link.kept_copies.is_empty() { None } else { filters_of(link) };
    link.kept_copies.values().filter(move |copy| needs_name(filters.as_ref(), copy))
}

pub fn is_superseded(link: &Link, copy: &MirrorTopic) -> bool {
    needs_name(filters_of(link).as_ref(), copy)
}

fn needs_name(filters: Option<&Filters>, copy: &MirrorTopic) -> bool {
    copy.has_successor()
        && copy.is_routinely_deleted()
        && filters.is_some_and(|filters| filters.includes(&copy.source_topic))
}

/// Returns the mirror that this link would create for a source topic, if another link between the same clusters has it.
/// That link reports the topic's protection, also after a stop.
pub fn parallel_mirror<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
    topic: &str,
) -> Option<(&'a Link, &'a MirrorTopic)> {
    catalog.routes().parallel(link).find_map(|other| {
        let mirror = other.mirrors.get(link.mirror_name(topic).as_str())?;
        (*mirror.source_topic == *topic && mirror.source_deletion.is_none()).then_some((other, &**mirror))
    })
}

/// Describes a [`parallel_mirror`], as a clause that can follow "the topic".
pub fn describe_owner(other: &Link, mirror: &MirrorTopic) -> String {
    let state = if mirror.is_fenced() { "has stopped its mirror" } else { "mirrors it" };
    format!("belongs to link '{}', which {state}", other.name)
}

/// Returns the links that get a new topic before this one, with their filters. A cut needs all topics of its
/// applications, so they must not go to the link that happens to see them first. That holds after the deletion
/// of a mirror too, which is the first step of its repair.
fn preferred_links<'a>(catalog: &'a Catalog, link: &'a Link) -> Vec<(&'a Link, Filters)> {
    if link.asks_for_cuts() {
        return Vec::new();
    }
    let others = catalog
        .routes()
        .parallel(link)
        .filter(|other| other.asks_for_cuts() && other.prefix() == link.prefix());
    others.filter_map(|other| Some((other, filters_of(other)?))).collect()
}

/// Decides whether auto-create takes a source topic that is itself a copy. The destination gets the records of each
/// home once, by the shortest route.
pub struct Chain<'a> {
    routes: Routes<'a>,
    link: &'a Link,
    is_enabled: bool,
    /// The links from other sources to the same destination, each with the filters of its auto-create.
    neighbours: Vec<(&'a Link, Filters)>,
}

impl<'a> Chain<'a> {
    pub fn of(catalog: &'a Catalog, link: &'a Link) -> Self {
        let routes = catalog.routes();
        let neighbours =
            routes.neighbours(link).filter(|other| other.source_cluster_id != link.source_cluster_id);
        let neighbours = neighbours.map(|other| (other, filters_of(other).unwrap_or_default())).collect();
        Self { routes, link, is_enabled: AUTO_CREATE_CHAINED.is_enabled(&link.configs), neighbours }
    }

    /// A filter with the topic's name overrides everything, unless the mirror would replace the topic's original.
    fn obstacle(&self, topic: &str, is_named: bool) -> Option<String> {
        // The loop check decides about an ended mirror, because clients may have written to it or replaced it.
        let nearest = self.routes.previous_hop(self.link, topic)?;
        let lineage = self.routes.lineage(self.link, topic);
        let to_home = lineage.to_home();
        let returning = lineage.leaving(&self.link.destination_cluster_id);
        let returning = returning.filter(|(after, _)| *after < to_home.len()).map(|(_, hop)| hop);
        let comes_from_here =
            |hop: Hop<'_>| format!("link '{}' mirrors it from this link's destination", hop.link.name);
        let replaced = returning.filter(|hop| *hop.mirror.source_topic == self.link.mirror_name(topic));
        if is_named || replaced.is_some() {
            return replaced.map(comes_from_here);
        }
        if !self.is_enabled {
            return Some(format!(
                "it is itself a mirror of link '{}'; to mirror it, name it in a LITERAL filter or set \
                 {AUTO_CREATE_CHAINED}=true",
                nearest.link.name
            ));
        }
        returning.map(comes_from_here).or_else(|| {
            let other = self.other_route(to_home)?;
            Some(format!("link '{}' brings the same records to this link's destination", other.name))
        })
    }

    /// Returns a neighbour that has a copy of the same home, or that selects one and has a better route.
    pub fn other_route(&self, to_home: &[Hop<'a>]) -> Option<&'a Link> {
        self.find_neighbour(to_home, |other, filters, place| {
            let follows_chains = || {
                AUTO_CREATE_CHAINED.is_enabled(&other.configs)
                    || filters.literal_names().any(|name| name == place.topic)
            };
            let selects = filters.includes(place.topic) && (place.distance == 0 || follows_chains());
            other.copy_of(place.topic).is_some() || (selects && self.is_better(other, place, to_home))
        })
    }

    /// Returns a remark if a link with a better route has brought the records of a mirrored topic again.
    fn second_copy(&self, topic: &str) -> Option<String> {
        if !self.is_enabled || self.neighbours.is_empty() {
            return None;
        }
        let own = self.link.copy_of(topic).filter(|mirror| mirror.stop.is_none())?;
        let lineage = self.routes.lineage(self.link, topic);
        let other = self.find_neighbour(lineage.to_home(), |other, _, place| {
            other.copy_of(place.topic).is_some_and(|copy| copy.stop.is_none())
                && self.is_better(other, place, lineage.to_home())
        })?;
        Some(format!(
            "is a second copy: link '{}' brings the same records; if no client or other link needs it, run \
             'lockstep mirror delete {} --link {} --delete-topic'",
            other.name, own.name, self.link.name
        ))
    }

    /// The links' names order routes of equal length, so that two links never wait for each other.
    fn is_better(&self, other: &Link, place: &Place<'_>, to_home: &[Hop<'_>]) -> bool {
        (place.distance, &other.name) < (to_home.len(), &self.link.name)
    }

    /// Returns a neighbour whose source has a topic of the same home that passes the test.
    fn find_neighbour(
        &self,
        to_home: &[Hop<'a>],
        test: impl Fn(&Link, &Filters, &Place<'_>) -> bool,
    ) -> Option<&'a Link> {
        if self.neighbours.is_empty() {
            return None;
        }
        self.routes.places(to_home).iter().find_map(|place| {
            let (other, _) = self.neighbours.iter().find(|(other, filters)| {
                *other.source_cluster_id == *place.cluster_id && test(other, filters, place)
            })?;
            Some(*other)
        })
    }
}

/// Selects the topics to mirror. `source` must list all topics of the source cluster.
pub fn select_topics(catalog: &Catalog, link: &Link, filters: &Filters, source: &Metadata) -> AutoCreatePlan {
    let mirrored: BTreeSet<&str> = link.mirrors_with_source().map(|mirror| &*mirror.source_topic).collect();
    let named: BTreeSet<&str> = filters.literal_names().collect();
    let preferred = preferred_links(catalog, link);
    let chain = Chain::of(catalog, link);
    let mut plan = AutoCreatePlan::default();
    for (topic, found) in &source.topics {
        // A topic that has no leader yet exists. The attempt to mirror it reports the cause.
        let is_ordinary = match found {
            Ok(found) => !found.is_internal,
            Err(code) => *code == ErrorCode::LEADER_NOT_AVAILABLE,
        };
        let is_named = named.contains(&**topic);
        if mirrored.contains(&**topic) {
            let remark = (!is_named).then(|| chain.second_copy(topic)).flatten();
            plan.remarks.extend(remark.map(|remark| (topic.as_str().into(), remark)));
            continue;
        }
        if !is_ordinary || !filters.includes(topic) || tool_topics::is_never_mirrored(topic) {
            continue;
        }
        let is_reserved = !is_named && needs_exact_name(link, topic);
        if is_reserved && let Some(tool) = tool_topics::owner(topic) {
            if tool != tool_topics::LOCKSTEP {
                let remark = format!("belongs to {tool}; to mirror it anyway, name it in a LITERAL filter");
                plan.remarks.insert(topic.as_str().into(), remark);
            }
            continue;
        }
        let topic_id = found.as_ref().map_or(TopicId::NONE, |found| TopicId(*found.topic_id.as_bytes()));
        if let Some((other, mirror)) = parallel_mirror(catalog, link, topic)
            && mirror.source_topic_id.may_match(&topic_id.0)
        {
            plan.remarks.insert(topic.as_str().into(), describe_owner(other, mirror));
            plan.on_other_links.insert(topic.clone(), other.name.clone());
        } else if let Some(why) = chain.obstacle(topic, is_named) {
            let remark = format!("is not mirrored onwards: {why}");
            plan.remarks.insert(topic.as_str().into(), remark);
        } else if !is_named && catalog.routes().stays_behind(link, topic) {
            let remark = format!(
                "stays in its cluster, which had it or its producers before the clients came; to mirror it, run 'lockstep mirror create \
                 {topic} --link {}'",
                link.name
            );
            plan.remarks.insert(topic.as_str().into(), remark);
        } else if catalog.skips_topic(link, topic, topic_id) {
            let remark =
                "isn't mirrored again: its mirror was deleted; to mirror it, create the mirror manually";
            plan.remarks.insert(topic.as_str().into(), remark.to_owned());
        } else if is_reserved {
            let remark =
                "is not mirrored: its name starts with '__'; name it in a LITERAL filter, or exclude it";
            plan.remarks.insert(topic.as_str().into(), remark.to_owned());
            plan.reserved.push(topic.clone());
        } else if !is_named
            && let Some((other, _)) = preferred
                .iter()
                .find(|(other, filters)| filters.includes(topic) && !needs_exact_name(other, topic))
        {
            let remark =
                format!("belongs to link '{}', which is transactional and selects it too", other.name);
            plan.remarks.insert(topic.as_str().into(), remark);
            plan.on_other_links.insert(topic.clone(), other.name.clone());
        } else {
            plan.topics.push(topic.clone());
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use catalog::MirrorStatus;
    use kafka::TopicMetadata;
    use settings::filters::EVERY_TOPIC;

    use super::*;
    use crate::support::fixture;

    fn source(topics: &[(&str, bool)]) -> Metadata {
        let topic = |is_internal| TopicMetadata {
            topic_id: uuid::Uuid::from_bytes([7; 16]),
            is_internal,
            partitions: Default::default(),
        };
        let topics = topics.iter().map(|(name, is_internal)| ((*name).into(), Ok(topic(*is_internal))));
        Metadata { topics: topics.collect(), ..Metadata::default() }
    }

    fn named(json: &str) -> Filters {
        Filters::parse_topics(json).expect("valid")
    }

    fn literal(names: &[&str]) -> Filters {
        let filter =
            |name: &&str| format!(r#"{{"name":"{name}","patternType":"LITERAL","filterType":"INCLUDE"}}"#);
        let filters: Vec<String> = names.iter().map(filter).collect();
        named(&format!(r#"{{"topicFilters":[{}]}}"#, filters.join(",")))
    }

    #[test]
    fn matching_topics_are_selected_unless_internal_or_already_mirrored() {
        let link = fixture::link(&[("orders", vec![Default::default()])]);
        let found = source(&[("__offsets", true), ("__own", false), ("orders", false), ("payments", false)]);
        let every = select_topics(&Catalog::default(), &link, &named(EVERY_TOPIC), &found);
        assert_eq!(every.topics, ["payments"]);
        assert_eq!(every.reserved, ["__own"]);
        let by_name = literal(&["__offsets", "__own", "orders"]);
        assert_eq!(select_topics(&Catalog::default(), &link, &by_name, &found).topics, ["__own"]);
        assert_eq!(
            select_topics(&Catalog::default(), &link, &Filters::default(), &found),
            AutoCreatePlan::default()
        );
    }

    #[test]
    fn a_parallel_link_keeps_its_mirrors_and_a_transactional_one_gets_its_new_topics() {
        fn mirror(link: &mut Link) -> &mut MirrorTopic {
            Arc::make_mut(link.mirrors.get_mut("old").expect("there"))
        }
        let selected = |change: fn(&mut Link, &mut Link)| {
            let mut link = fixture::link(&[]);
            let mut other = fixture::link(&[("old", vec![Default::default()])]);
            other.id = catalog::LinkId("other".into());
            mirror(&mut other).source_topic_id = TopicId([7; 16]);
            let filters =
                r#"{"topicFilters":[{"name":"n","patternType":"PREFIXED","filterType":"INCLUDE"}]}"#;
            other.configs.insert(AUTO_CREATE_FILTERS.name.into(), filters.into());
            other.configs.insert(Link::AUTO_CREATE_KEY.into(), "true".into());
            other.configs.insert(Link::CONSISTENCY_KEY.into(), Link::TRANSACTIONAL.into());
            change(&mut link, &mut other);
            let mut catalog = Catalog::default();
            catalog.links.insert(other.id.clone(), Arc::new(other));
            let found = source(&[("new", false), ("old", false), ("rest", false)]);
            let plan = select_topics(&catalog, &link, &named(EVERY_TOPIC), &found);
            assert_eq!(plan.topics.len() + plan.on_other_links.len(), 3, "{plan:?}");
            plan.topics.join(" ")
        };
        assert_eq!(selected(|_, _| {}), "rest");
        assert_eq!(selected(|_, other| other.operations.has_ended_auto_create = true), "new rest");
        assert_eq!(selected(|_, other| drop(other.configs.remove(Link::CONSISTENCY_KEY))), "new rest");
        assert_eq!(selected(|link, other| link.configs.clone_from(&other.configs)), "new rest");
        assert_eq!(selected(|_, other| mirror(other).source_topic = "renamed".into()), "old rest");
        assert_eq!(selected(|_, other| mirror(other).source_topic_id = TopicId([8; 16])), "old rest");
        assert_eq!(selected(|_, other| other.source_cluster_id = "third".into()), "new old rest");
        assert_eq!(
            selected(|link, _| drop(link.configs.insert(Link::PREFIX_KEY.into(), "a.".into()))),
            "new old rest"
        );
    }

    #[test]
    fn a_transactional_link_keeps_a_topic_whose_mirror_was_deleted() {
        let mut other = fixture::link(&[]);
        other.id = catalog::LinkId("other".into());
        other.configs.insert(AUTO_CREATE_FILTERS.name.into(), EVERY_TOPIC.into());
        other.configs.insert(Link::AUTO_CREATE_KEY.into(), "true".into());
        other.configs.insert(Link::CONSISTENCY_KEY.into(), Link::TRANSACTIONAL.into());
        let mut catalog = Catalog::default();
        catalog.deleted_mirrors.insert(other.id.clone(), Arc::new(["orders".into()].into()));
        catalog.links.insert(other.id.clone(), Arc::new(other));
        let found = source(&[("orders", false)]);
        let plan = select_topics(&catalog, &fixture::link(&[]), &named(EVERY_TOPIC), &found);
        assert!(plan.topics.is_empty(), "{plan:?}");
        assert!(plan.remarks["orders"].contains("is transactional"), "{plan:?}");
    }

    #[test]
    fn not_even_its_name_selects_a_staging_or_recovery_topic() {
        let link = fixture::link(&[]);
        for name in ["__lockstep-staging-1", "__lockstep-recovery-1"] {
            let topics = source(&[(name, false)]);
            let plan = select_topics(&Catalog::default(), &link, &literal(&[name]), &topics);
            assert_eq!(plan, AutoCreatePlan::default(), "{name}");
        }
    }

    #[test]
    fn a_stopped_mirror_is_not_created_again() {
        let mut link = fixture::link(&[("orders", vec![Default::default()])]);
        let mirror = link.mirrors.get_mut("orders").expect("there");
        Arc::make_mut(mirror).status = MirrorStatus::Stopped;
        let found = source(&[("orders", false)]);
        assert_eq!(
            select_topics(&Catalog::default(), &link, &named(EVERY_TOPIC), &found),
            AutoCreatePlan::default()
        );
    }

    #[test]
    fn a_deleted_mirror_gets_a_remark_and_is_not_created_again() {
        let link = fixture::link(&[]);
        let mut catalog = Catalog::default();
        catalog.deleted_mirrors.insert(link.id.clone(), Arc::new(["orders".into()].into()));
        let AutoCreatePlan { topics, remarks, .. } =
            select_topics(&catalog, &link, &named(EVERY_TOPIC), &source(&[("orders", false)]));
        assert!(topics.is_empty());
        assert!(remarks["orders"].contains("its mirror was deleted"), "{remarks:?}");
    }

    #[test]
    fn a_mirror_at_the_source_is_selected_only_by_a_literal_filter() {
        let link = fixture::link(&[]);
        let mut back = fixture::link(&[("orders", vec![Default::default()])]);
        back.id = catalog::LinkId("back".into());
        back.name = "west-east".into();
        back.destination_cluster_id = link.source_cluster_id.clone();
        let mut catalog = Catalog::default();
        catalog.links.insert(back.id.clone(), Arc::new(back.clone()));
        let found = source(&[("orders", false), ("payments", false)]);
        let every = select_topics(&catalog, &link, &named(EVERY_TOPIC), &found);
        assert_eq!(every.topics, ["payments"]);
        assert!(every.remarks["orders"].contains("a mirror of link 'west-east'"), "{:?}", every.remarks);
        assert_eq!(select_topics(&catalog, &link, &literal(&["orders"]), &found).topics, ["orders"]);
        let mut from_destination = back.clone();
        from_destination.source_cluster_id = link.destination_cluster_id.clone();
        catalog.links.insert(back.id.clone(), Arc::new(from_destination));
        let back_again = select_topics(&catalog, &link, &literal(&["orders"]), &found);
        assert!(back_again.topics.is_empty(), "the topic is mirrored from the destination");
        assert!(
            back_again.remarks["orders"].contains("mirrors it from this link's destination"),
            "{back_again:?}"
        );
        // The loop check decides about a stopped mirror, because its original may be gone.
        Arc::make_mut(back.mirrors.get_mut("orders").expect("there")).status = MirrorStatus::Stopped;
        catalog.links.insert(back.id.clone(), Arc::new(back));
        assert_eq!(
            select_topics(&catalog, &link, &named(EVERY_TOPIC), &found).topics,
            ["orders", "payments"]
        );
    }

    /// The link leads from `a` to `b`. Each route mirrors `orders` between two clusters.
    #[test]
    fn a_pattern_selects_an_upstream_mirror_unless_the_destination_has_its_records() {
        let selects = |routes: &[(&str, &str)], prefix: &str| {
            let mut catalog = Catalog::default();
            for (source, destination) in routes {
                let id = catalog::LinkId(format!("{source}-{destination}").into());
                let other = Link {
                    id: id.clone(),
                    source_cluster_id: (*source).into(),
                    destination_cluster_id: (*destination).into(),
                    ..fixture::link(&[("orders", vec![Default::default()])])
                };
                catalog.links.insert(id, Arc::new(other));
            }
            let mut link = fixture::link(&[]);
            link.configs.insert(AUTO_CREATE_CHAINED.name.into(), "true".into());
            link.configs.insert(Link::PREFIX_KEY.into(), prefix.into());
            !select_topics(&catalog, &link, &named(EVERY_TOPIC), &source(&[("orders", false)]))
                .topics
                .is_empty()
        };
        assert!(selects(&[("x", "a")], ""));
        assert!(selects(&[("y", "x"), ("x", "a")], ""));
        assert!(!selects(&[("b", "x"), ("x", "a")], ""), "a loop of three");
        assert!(!selects(&[("x", "a"), ("x", "b")], ""), "a shorter route");
        assert!(!selects(&[("x", "a"), ("x", "b")], "a."), "a second copy under another name");
        assert!(!selects(&[("x", "a"), ("x", "y"), ("y", "b")], "a."), "a route of the same length");
    }

    #[test]
    fn the_state_of_connect_is_mirrored_or_named_and_a_tool_is_neither() {
        const OFFSETS: &str = "__amazon_msk_connect_offsets_a";
        let found =
            source(&[(OFFSETS, false), ("__amazon_msk_canary", false), ("__lockstep-trial-1", false)]);
        let select = |link: &Link| select_topics(&Catalog::default(), link, &named(EVERY_TOPIC), &found);
        let mut link = fixture::link(&[]);
        assert!(select(&link).topics.is_empty());
        assert_eq!(select(&link).reserved, [OFFSETS]);
        link.configs.insert(AUTO_CREATE_DETECT_TOOLS.name.into(), "true".into());
        assert_eq!((select(&link).topics, select(&link).reserved), (vec![OFFSETS.into()], Vec::new()));
    }

    #[test]
    fn a_new_link_skips_only_the_names_of_tools_and_a_stored_one_sends_nothing_new() {
        const WANTED: [&str; 4] = [
            "__amazon_msk_connect_offsets_a",
            "__private",
            "_confluent-ksql-a_command_topic",
            "_confluent-secrets",
        ];
        const OF_TOOLS: [&str; 8] = [
            "__amazon_msk_new",
            "__confluent.new",
            "__consumer_timestamps",
            "__lockstep-trial-1",
            "__redpanda.connect.logs",
            "__remote_log_metadata",
            "_confluent-new",
            "_redpanda.transform_logs",
        ];
        let found = source(&Vec::from_iter(WANTED.into_iter().chain(OF_TOOLS).map(|name| (name, false))));
        let select = |link: &Link, filters| select_topics(&Catalog::default(), link, &filters, &found);
        let new = fixture::link(&[]).with_defaults();
        let plan = select(&new, named(EVERY_TOPIC));
        assert_eq!(plan.topics, WANTED);
        assert!(plan.reserved.is_empty() && plan.remarks[OF_TOOLS[7]].contains("Redpanda"), "{plan:?}");
        assert_eq!(select(&new, literal(&OF_TOOLS[7..])).topics, OF_TOOLS[7..]);
        let stored = select(&Link { skips_only_tools: false, ..new }, named(EVERY_TOPIC));
        assert_eq!(stored.reserved, ["__private"]);
        assert!(!stored.topics.contains(&"__private".to_owned()), "{stored:?}");
    }
}
