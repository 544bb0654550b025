//! Names what would hold a promotion for long, before its block refuses any producer.
//!
//! These are warnings, because an operator may be about to remove the cause, for example by stopping a consumer.

use std::time::Duration;

use actors::lifecycle::stalled_groups;
use actors::sync::group_offsets;
use api_model::RiskSeverity;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use assessment::protection::{BEHIND_FROM_MS, Facts, is_stop_final};
use catalog::{Link, MirrorTopic};
use data_path::config::link_size::LinkSize;
use kafka::Client;
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;

/// A check delays only the start of the command, and no producer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const BLOCKED: &str = "producers would stay blocked";

pub(super) async fn warnings(source: &Client, facts: Facts<'_>, now_ms: i64) -> Vec<String> {
    let limit = CHECK_TIMEOUT * LinkSize::of(facts.link).urgent_factor();
    let groups = tokio::time::timeout(limit, stalled_groups(source, facts.link, now_ms - BEHIND_FROM_MS));
    let mut warnings = match groups.await.unwrap_or_else(|_| Err("the source did not respond in time".into()))
    {
        Ok(groups) if groups.is_empty() => Vec::new(),
        Ok(groups) => vec![format!(
            "{BLOCKED} by {}, whose members have committed nothing in a partition or are more than a \
             minute behind; stop them or let them catch up first",
            text::groups(groups.iter(), MESSAGE_NAMES_MAX)
        )],
        Err(why) => vec![format!("it is not known whether a group would keep producers blocked: {why}")],
    };
    warnings.extend(offset_sync_error(facts));
    warnings.extend(of_catalog(facts.link));
    warnings
}

fn offset_sync_error(facts: Facts<'_>) -> Option<String> {
    let mut problems = facts.snapshot.links.get(&facts.link.id)?.problems_of(group_offsets::TASK);
    let error =
        problems.find(|problem| codes::problems::row(problem.kind).severity == RiskSeverity::Error)?;
    Some(format!("producers may stay blocked while the offset sync fails: {}", error.detail))
}

fn of_catalog(link: &Link) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_filling = |mirror: &MirrorTopic| {
        mirror.partitions.iter().filter_map(|partition| partition.prefix).any(|prefix| !prefix.settled)
    };
    if let Some(topics) = running_topics(link, is_filling) {
        warnings.push(format!(
            "{BLOCKED} until the offsets before the first record of {topics} are filled and deleted"
        ));
    }
    if let Some(obstacle) = &link.cuts.obstacle
        && running_topics(link, |mirror| mirror.cut.staging_topic.is_some()).is_some()
    {
        warnings.push(format!("{BLOCKED} until the link has a current cut: {obstacle}"));
    }
    if let Some(Ok(filters)) = AUTO_CREATE_FILTERS.configured(&link.configs).map(Filters::parse_topics)
        && let Some(topics) = running_topics(link, |mirror| filters.excludes(&mirror.source_topic))
    {
        warnings.push(format!(
            "{BLOCKED} while a super user writes to {topics}, which the link excludes but still \
             mirrors; to leave a topic out, delete its mirror first"
        ));
    }
    warnings
}

fn running_topics(link: &Link, is_selected: impl Fn(&MirrorTopic) -> bool) -> Option<String> {
    let mut mirrors =
        link.mirrors.values().filter(|mirror| !is_stop_final(mirror) && is_selected(mirror)).peekable();
    mirrors.peek()?;
    Some(text::named("topic", mirrors.map(|mirror| &mirror.name), MESSAGE_NAMES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_whose_topic_was_excluded_later_is_named() {
        let mut link = Link::default();
        for name in ["heartbeats", "orders"] {
            let mirror =
                MirrorTopic { name: name.into(), source_topic: name.into(), ..MirrorTopic::default() };
            link.mirrors.insert(name.into(), mirror.into());
        }
        assert!(of_catalog(&link).is_empty());
        let filters =
            r#"{"topicFilters":[{"name":"heartbeats","patternType":"LITERAL","filterType":"EXCLUDE"}]}"#;
        link.configs.insert(AUTO_CREATE_FILTERS.name.into(), filters.into());
        assert!(of_catalog(&link)[0].contains("writes to topic 'heartbeats', which"));
    }
}
