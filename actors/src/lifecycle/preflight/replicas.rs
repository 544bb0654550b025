//! Predicts the replicas of a new mirror, and chooses those of a restored topic.

use catalog::Link;
use catalog::topic_checks::TopicLayout;
use kafka::Client;
use settings::link_keys::REPLICATION_FACTOR;
use settings::topic::LinkFactor;

use super::{MirrorPlan, PreflightError, describe_configs, draft, unreachable};
use crate::clusters::partition_leaders;
use crate::config::topic::{durability, values};
use crate::lifecycle::create;

/// Returns the factor that the set-up would request. Each side is a client and the name of its topic.
pub(super) async fn factor(
    link: &Link,
    requested: Option<i16>,
    source: (&Client, &str),
    destination: (&Client, &str),
) -> Result<Option<i16>, PreflightError> {
    let factor = requested.map(LinkFactor::Fixed).or(LinkFactor::from_configs(&link.configs));
    let resolved = create::replicas::resolve(factor, source, destination).await;
    resolved.map_err(|error| unreachable(&format!("source or destination of link '{}'", link.name), &error))
}

/// Returns the factor of a restored topic that had `former` replicas. Only a number on the link lowers it.
pub(super) async fn factor_of_restore(
    link: &Link,
    former: Option<i16>,
    source: (&Client, &str),
    destination: (&Client, &str),
) -> Result<Option<i16>, PreflightError> {
    let Some(factor) = factor(link, None, source, destination).await? else { return Ok(former) };
    // A restore deletes the topic before the destination can refuse the factor.
    let cluster = format!("cluster '{}'", link.destination);
    let brokers =
        destination.0.metadata(Some(&[])).await.map_err(|e| unreachable(&cluster, &e))?.brokers.len();
    if factor as usize > brokers {
        let message = format!(
            "link '{}' needs {factor} brokers, and {cluster} has {brokers}; set a lower number on the link",
            link.name
        );
        return Err(PreflightError::Invalid { field: REPLICATION_FACTOR.name.into(), message });
    }
    Ok(match LinkFactor::from_configs(&link.configs) {
        Some(LinkFactor::Source) => former.max(Some(factor)),
        _ => Some(factor),
    })
}

pub(super) async fn existing_layout(
    destination: &Client,
    cluster: &str,
    topic: &str,
) -> Result<TopicLayout, PreflightError> {
    let found = partition_leaders::topic(destination, topic).await.map_err(|e| unreachable(cluster, &e))?;
    Ok(durability::layout(&found, &values(&describe_configs(destination, cluster, topic).await?)))
}

/// Returns a warning if the mirror would be less durable than its source, and no operator has chosen that.
pub(super) fn warning(link: &Link, plan: &MirrorPlan) -> Option<String> {
    let risk = durability::risk(&link.configs, &draft(plan), Some(plan.source_layout), plan.layout?)?;
    let next_step = match plan.existing {
        Some(_) => {
            "The existing topic keeps its replicas and min.insync.replicas, so change them with Kafka's tools"
                .to_owned()
        }
        None => format!(
            "A new mirror takes these numbers from --replication-factor or the link's {REPLICATION_FACTOR}, and from \
             --config min.insync.replicas=N"
        ),
    };
    (!risk.is_chosen).then(|| format!("{}. {next_step}.", risk.detail))
}
