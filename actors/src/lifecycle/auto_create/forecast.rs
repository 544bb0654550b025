//! Finds the selected topics that auto-create has not seen yet, for `doctor` and the dry run of a stop.

use catalog::risks::{Names, ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link};
use kafka::Client;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::loop_check::{COMPARED_AT_ONCE, LoopCheck};
use super::plan::select_topics;
use super::topic_list::{CandidateList, TopicList};
use super::unmirrored::{NOT_CREATED_YET, Obstacle, TOPICS_PER_ROUND, risk_of};
use crate::support::concurrency::join_unordered;

/// Returns the link's risk if the source has selected topics without a mirror that the recorded risk lacks. It changes
/// nothing at the clusters, and returns by `deadline`.
///
/// A topic that may be a copy and is not compared in time is left to the task, which checks it in its next round.
pub async fn unseen_topics(
    (source, destination): (&Client, &Client),
    (catalog, link): (&Catalog, &Link),
    deadline: Instant,
) -> Option<RiskChange> {
    let filters = super::filters_of(link).filter(|filters| !filters.is_empty())?;
    let not_checked = || {
        let detail = "the topics could not be listed in time, so a new source topic may lack a mirror";
        Some(RiskChange::of_link(RiskKind::NotChecked, Some(ObservedRisk::new(detail))))
    };
    let Ok(Ok(listed)) = timeout_at(deadline, TopicList::read_once(source, &filters)).await else {
        return not_checked();
    };
    let recorded = link.risks.get(&RiskKind::TopicNotMirrored).map(|risk| &risk.observed);
    let is_recorded =
        |topic: &String| recorded.is_some_and(|risk| risk.topics.first.iter().any(|t| **t == **topic));
    let (known, others): (Vec<String>, Vec<String>) =
        select_topics(catalog, link, &filters, &listed).topics.into_iter().partition(is_recorded);
    let Ok(Ok(candidates)) = timeout_at(deadline, CandidateList::default().read(destination, &others)).await
    else {
        return not_checked();
    };
    let check = &LoopCheck {
        catalog,
        link,
        filters: &filters,
        source: (source, &listed),
        destination: (destination, &candidates),
        comparisons: Semaphore::new(COMPARED_AT_ONCE),
    };
    let (mut unseen, mut checks) = (Vec::new(), Vec::new());
    for (number, topic) in others.iter().enumerate() {
        if number < TOPICS_PER_ROUND {
            checks.push(async move {
                let checked = timeout_at(deadline, check.check(topic, false)).await;
                matches!(checked, Ok(Ok(()) | Err(Obstacle::Error(_)))).then_some(topic)
            });
        } else if check.candidates(topic).is_empty() {
            unseen.push(topic);
        }
    }
    unseen.extend(join_unordered(TOPICS_PER_ROUND, checks).await.into_iter().flatten());
    if unseen.is_empty() {
        return None;
    }
    let Some(recorded) = recorded.filter(|_| !known.is_empty()) else {
        return Some(risk_of(unseen.into_iter().map(|topic| (topic, NOT_CREATED_YET))));
    };
    let detail = format!("{}, or the topic is new", recorded.detail);
    let topics: Names = known.iter().chain(unseen).collect();
    let topics = Names { count: topics.count.max(recorded.topics.count), ..topics };
    Some(RiskChange::of_link(
        RiskKind::TopicNotMirrored,
        Some(ObservedRisk { topics, ..ObservedRisk::new(detail) }),
    ))
}
