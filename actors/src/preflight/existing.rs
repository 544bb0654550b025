//! A topic that is at the destination already, where a mirror's is to be.

use std::collections::BTreeMap;

use catalog::TopicId;
use kafka::Client;
use kafka::offsets::LogEnds;

use super::{MirrorPlan, MirrorRequest, PreflightError, unreachable};
use crate::leaders;
use crate::setup::proof;
use crate::start::{self, SourceLog};
use crate::topic_configs::retention;

#[derive(Clone, Debug)]
pub enum Existing {
    /// It never had a record, is of the source's shape, and is given the mirror's configs.
    Empty,
    Adopted(Adoption),
}

/// A topic with records, which the mirror's set-up holds against the source. Counts are offsets of all partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    pub topic_id: TopicId,
    /// Where its log ends. Index is the partition; those that the source has beyond are added later.
    pub ends: Vec<i64>,
    /// That both have.
    pub to_compare: i64,
    /// That the source has deleted: nothing tells what they are.
    pub unproven: i64,
    /// That only the source has, before the topic's log start: the mirror never gets them.
    pub missing: i64,
}

/// `name`: of the destination. `way_on`: what to do about a topic that is in the way.
pub(super) async fn look(
    destination: &Client,
    (name, way_on): (&str, &str),
    request: &MirrorRequest,
    plan: &MirrorPlan,
) -> Result<Existing, PreflightError> {
    let topic = plan.mirror_topic.as_str();
    let exists = |message: String| PreflightError::TopicExists {
        topic: topic.to_owned(),
        cluster: name.to_owned(),
        message,
    };
    let metadata = destination.metadata(Some(&[topic])).await.map_err(|e| unreachable(name, &e))?;
    let Some(Ok(found)) = metadata.topics.get(topic) else {
        return Err(exists("and its metadata can't be read".into()));
    };
    let logs = leaders::log_ends(destination, topic, &found.partitions).await;
    let logs = logs.map_err(|e| unreachable(name, &e))?;
    let written = logs.iter().find(|(_, log)| log.end_offset != 0);
    let (has, wants) = (found.partitions.len(), plan.partitions as usize);
    if request.adopt && written.is_some() && has <= wants {
        check_can_be_given(request)?;
        let adoption = adoption(TopicId(*found.topic_id.as_bytes()), &logs, &plan.source_logs);
        return adoption.map(Existing::Adopted).map_err(|why| exists(format!("{why}; {way_on}")));
    }
    if has != wants {
        return Err(exists(format!("it has {has} partitions, the source {wants}; {way_on}")));
    }
    if let Some((index, LogEnds { end_offset, .. })) = written {
        return Err(exists(format!(
            "it isn't empty (partition {index} ends at offset {end_offset}); {way_on}"
        )));
    }
    Ok(Existing::Empty)
}

/// An adopted topic keeps its replicas and its own configs. A request may only choose its retention.
fn check_can_be_given(request: &MirrorRequest) -> Result<(), PreflightError> {
    let other_key = request.configs.keys().find(|key| !retention::LIMITS.contains(&key.as_str()));
    let (field, message) = match (request.replication_factor, other_key) {
        (Some(_), _) => {
            ("replication_factor", "an adopted topic keeps its replicas; leave it out".to_owned())
        }
        (None, Some(key)) if key == start::KEY => {
            ("configs", format!("an adopted topic goes on from its end; leave {key} out"))
        }
        (None, Some(key)) => {
            ("configs", format!("an adopted topic keeps its own; set {key} on the topic itself"))
        }
        (None, None) => return Ok(()),
    };
    Err(PreflightError::Invalid { field: field.into(), message })
}

fn adoption(
    topic_id: TopicId,
    logs: &BTreeMap<i32, LogEnds>,
    source: &[SourceLog],
) -> Result<Adoption, String> {
    let mut adoption = Adoption { topic_id, ..Adoption::default() };
    for ((index, ours), theirs) in logs.iter().zip(source) {
        let shared =
            proof::shared(&(ours.start_offset..ours.end_offset), &(theirs.start_offset..theirs.end_offset));
        let shared = shared.map_err(|why| format!("it can't be adopted: partition {index} {why}"))?;
        adoption.ends.push(ours.end_offset);
        adoption.to_compare += shared.end - shared.start;
        adoption.unproven += shared.start - ours.start_offset;
        adoption.missing += (shared.start - theirs.start_offset).max(0);
    }
    Ok(adoption)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_one_end_has_at_its_beginning_is_counted() {
        let ours = |start_offset| LogEnds { start_offset, high_watermark: 30, end_offset: 30 };
        let source = [SourceLog { start_offset: 10, end_offset: 50, first_offset: 10 }; 3];
        let found = adoption(TopicId::NONE, &[(0, ours(6)), (1, ours(17))].into(), &source);
        let expected =
            Adoption { topic_id: TopicId::NONE, ends: vec![30, 30], to_compare: 33, unproven: 4, missing: 7 };
        assert_eq!(found, Ok(expected));
    }
}
