//! The steps of a mirror whose directories an operator prepares (ADR 29). A step that sets `readings.preparation` ends
//! the attempt, and the catalog stores that state.

use catalog::preparation::{Preparation, PreparationPhase, UnpreparedPartition};
use catalog::topic_checks::TopicLayout;
use catalog::{MirrorError, TopicId};
use data_path::clusters::partition_leaders::listed;
use data_path::clusters::temporary_cleanup_policy;
use data_path::config::fill_rates::LONG_FILL;
use data_path::config::topic::durability;
use data_path::support::concurrency::together;
use kafka::api::offsets;
use kafka::{Error, ErrorCode};

use super::set::{SetResult, destination_metadata};
use super::state::{Kind, SetUp};
use super::{SetupError, replicas, take_over};
use crate::lifecycle::preflight::MirrorPlan;
use crate::lifecycle::start_offset::read_source_logs;
use crate::sync::context::LinkContext;
use crate::sync::set_up_wait::SetUpWait;
use crate::sync::wait::Wait;

fn next(set_up: &SetUp, phase: PreparationPhase) -> Option<Preparation> {
    set_up.mirror.preparation.as_ref().map(|now| now.next(phase))
}

/// Reads the first offset that each partition will mirror.
pub(super) async fn measure(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let SetUp { key, mirror, readings, .. } = set_up;
    let source = context.clusters.source();
    let logs = read_source_logs(source, &mirror.source_topic, &readings.source, &mirror.configs).await;
    let logs = logs.map_err(SetupError::at_source)?;
    let applied = context.catalog.applied();
    let stored = applied.catalog.mirror(key).ok_or(SetupError::Retriable(Wait::Gate))?;
    for (mut log, partition) in logs.into_values().zip(&stored.partitions) {
        // A start at the latest offset has moved on since it was recorded.
        if let Some(prefix) = partition.prefix {
            log.first_offset = prefix.log_start.max(log.start_offset);
        }
        readings.measured_logs.push(log);
    }
    Ok(())
}

/// Holds the topics whose prefixes are long, by the estimate that the plans show.
pub(super) async fn hold_long(context: &LinkContext, set: &mut [SetUp]) -> SetResult {
    let link = context.applied_link().ok_or(SetupError::Retriable(Wait::Gate))?;
    let metadata = destination_metadata(context, set).await?;
    let names: Vec<&str> = set.iter().map(|set_up| &*set_up.mirror.name).collect();
    let default_factor = replicas::default_factor(context.clusters.destination(), &names).await?;
    for set_up in set.iter_mut() {
        let SetUp { mirror, readings, .. } = &*set_up;
        let source_layout = durability::layout(&readings.source, &readings.required_configs);
        let factor = mirror.replication_factor.or(readings.link_factor).or(default_factor);
        let plan = MirrorPlan {
            source_layout,
            layout: factor.map(|factor| TopicLayout { replicas: factor.max(1) as u32, ..source_layout }),
            destination_brokers: metadata.brokers.len(),
            topic_configs: (*mirror.configs).clone(),
            source_logs: readings.measured_logs.clone(),
            markers_max: temporary_cleanup_policy::markers_max(&link.configs),
            ..MirrorPlan::default()
        };
        if plan.prefix_fill_time() > LONG_FILL {
            // The script cannot help a topic that was created beforehand, so its replicas are checked at once.
            let exists = Kind::of(mirror) == Kind::New && listed(&metadata, &mirror.name).is_ok();
            let phase = if exists { PreparationPhase::Creating } else { PreparationPhase::Waiting };
            let start_offsets = plan.source_logs.iter().map(|log| log.first_offset).collect();
            set_up.readings.preparation =
                next(set_up, phase).map(|next| Preparation { start_offsets, ..next });
        } else {
            // The script needs every decision, and must not wait for the rest of this set-up.
            set_up.readings.preparation = next(set_up, PreparationPhase::Filling);
        }
    }
    Ok(vec![Ok(()); set.len()])
}

/// The end of one replica's empty log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Replica {
    partition: u32,
    broker: i32,
    is_leader: bool,
    offset: i64,
}

/// Asks every replica of a new topic for its offset. The reads of a set share one request to each broker.
pub(super) async fn check_replicas(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let destination = context.clusters.destination();
    let name = &*set_up.mirror.name;
    let mut reads = Vec::new();
    for (&index, found) in set_up.readings.topic.partitions.iter() {
        for &broker in &found.replicas {
            reads.push(async move {
                let partition = index as u32;
                let unread = |error: Error| wait_for(partition, broker, error.to_string());
                let connection = Box::pin(destination.control(broker)).await.map_err(unread)?;
                let end = offsets::replica_end(&connection, name, index, found.leader_epoch).await;
                let is_leader = found.leader == Some(broker);
                end.map(|offset| Replica { partition, broker, is_leader, offset }).map_err(unread)
            });
        }
    }
    let replicas = together(reads).await.into_iter().collect::<Result<Vec<_>, SetupError>>()?;
    let wanted = set_up.mirror.preparation.as_ref().map_or(&[][..], |now| &now.start_offsets);
    let partitions = unprepared(wanted, &replicas)?;
    if !partitions.is_empty() {
        let topic_id = TopicId(*set_up.readings.topic.topic_id.as_bytes());
        set_up.readings.preparation = next(set_up, PreparationPhase::Unprepared { topic_id, partitions });
    }
    Ok(())
}

/// Returns the partitions that start too early, once all replicas agree. A follower takes its leader's offset with its
/// first fetch, and could become the leader before that.
fn unprepared(wanted: &[i64], replicas: &[Replica]) -> Result<Vec<UnpreparedPartition>, SetupError> {
    let mut found = Vec::new();
    for copies in replicas.chunk_by(|one, other| one.partition == other.partition) {
        let leader = copies.iter().find(|copy| copy.is_leader).unwrap_or(&copies[0]);
        let Replica { partition, broker, offset, .. } = *leader;
        if let Some(other) = copies.iter().find(|copy| copy.offset != offset) {
            let why = format!("it is at offset {}, and the leader at {offset}", other.offset);
            return Err(wait_for(partition, other.broker, why));
        }
        if wanted.get(partition as usize).is_some_and(|wanted| offset < *wanted) {
            found.push(UnpreparedPartition { partition, broker, offset });
        }
    }
    Ok(found)
}

fn wait_for(partition: u32, broker: i32, why: String) -> SetupError {
    SetupError::NotYet(Wait::SetUp(SetUpWait::Replica { partition, broker, why }))
}

/// Finds the unprepared topics that the operator wants deleted. Another topic of the same name is left alone.
pub(super) async fn find_unprepared(context: &LinkContext, set: &mut [SetUp]) -> SetResult {
    let metadata = destination_metadata(context, set).await?;
    let pick = |set_up: &mut SetUp| -> Result<(), SetupError> {
        let SetUp { mirror, readings, .. } = set_up;
        readings.has_former_topic = match listed(&metadata, &mirror.name) {
            Ok(found) => {
                readings.topic = found.clone();
                let topic_id = TopicId(*found.topic_id.as_bytes());
                mirror.preparation_phase() == Some(&PreparationPhase::Deleting { topic_id })
            }
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => false,
            Err(error) => return Err(error.into()),
        };
        Ok(())
    };
    Ok(set.iter_mut().map(pick).collect())
}

pub(super) async fn check_unused(context: &LinkContext, set_up: &SetUp) -> Result<(), SetupError> {
    let SetUp { mirror, readings, .. } = set_up;
    if !readings.has_former_topic {
        return Ok(());
    }
    let logs =
        take_over::confirmed_logs(context.clusters.destination(), &mirror.name, &readings.topic).await?;
    let Some((index, _)) = logs.iter().find(|(_, log)| log.start_offset != log.end_offset) else {
        return Ok(());
    };
    let message =
        format!("topic '{}' was not deleted, because a client has written to partition {index}", mirror.name);
    Err(SetupError::Fatal(MirrorError::DestinationLogDiverged, message))
}

/// Lets each topic wait again once the brokers no longer list it.
pub(super) async fn confirm_deleted(context: &LinkContext, set: &mut [SetUp]) -> SetResult {
    let mut results = find_unprepared(context, set).await?;
    for (set_up, result) in set.iter_mut().zip(&mut results).filter(|(_, result)| result.is_ok()) {
        if set_up.readings.has_former_topic {
            let wait = SetUpWait::DeletedTopic { topic: set_up.mirror.name.clone() };
            *result = Err(SetupError::NotYet(Wait::SetUp(wait)));
        } else {
            set_up.readings.preparation = next(set_up, PreparationPhase::Waiting);
        }
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a partition that should start at 100, and whose leader is broker 2.
    fn check(offsets: [i64; 3]) -> Result<Vec<UnpreparedPartition>, SetupError> {
        let replica = |(broker, offset)| Replica { partition: 0, broker, is_leader: broker == 2, offset };
        unprepared(&[100], &Vec::from_iter((1..).zip(offsets).map(replica)))
    }

    #[test]
    fn a_partition_is_judged_once_every_replica_has_its_leaders_offset() {
        assert_eq!(check([100; 3]).unwrap(), []);
        assert_eq!(check([0; 3]).unwrap(), [UnpreparedPartition { partition: 0, broker: 2, offset: 0 }]);
        for offsets in [[100, 100, 0], [0, 0, 100], [100, 100, 200]] {
            let Err(SetupError::NotYet(wait)) = check(offsets) else { panic!("{offsets:?}") };
            assert!(wait.to_string().contains("partition 0 on broker 3"), "{wait}");
        }
    }
}
