//! A group member that commits the offsets that a script chooses, in partition 0 of one topic.

use anyhow::{Context as _, Result, ensure};
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use super::{COMMIT_VERSION, Consumers, Group, Member, text};
use crate::env::clusters::{Side, topic_name};

pub struct ScriptedGroup {
    group: Group,
    side: Side,
    member: Member,
}

impl ScriptedGroup {
    pub async fn join(consumers: &Consumers, side: Side, name: &str, topic: &str) -> Result<Self> {
        let group = consumers.group(name.to_owned(), topic);
        let member =
            group.join(side, topic).await.with_context(|| format!("cannot join {name} at {side}"))?;
        Ok(Self { group, side, member })
    }

    pub async fn commit(&mut self, offset: i64) -> Result<()> {
        let Self { group, side, member } = self;
        let (metadata, leader_epoch) = group.random_commit_details(*side, offset);
        let row = OffsetCommitRequestPartition::default()
            .with_committed_offset(offset)
            .with_committed_leader_epoch(leader_epoch)
            .with_committed_metadata(Some(text(&metadata)));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(&group.topic))
            .with_partitions(vec![row]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group.id())
            .with_generation_id_or_member_epoch(member.generation)
            .with_member_id(member.id.clone())
            .with_topics(vec![topic]);
        let response = member.connection.call(COMMIT_VERSION, &request).await?;
        let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        ensure!(
            rows.all(|row| row.error_code == 0),
            "{side} refused a commit of {}: {response:?}",
            group.name
        );
        Ok(())
    }

    pub async fn leave(mut self) {
        self.group.leave(&mut self.member).await;
    }
}
