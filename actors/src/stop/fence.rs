//! The fence: after it, whatever an owner sends that wasn't seen to stop is refused by the brokers.
//!
//! A newer producer epoch of the mirror's own producer id, put into every partition by the marker of an
//! empty transaction: from there on older epochs get 47, for as long as the broker remembers (a day after
//! the marker). Every step can be repeated, by whoever: each try takes a higher producer epoch.
//!
//! Behind it, where gaps were filled with markers, one more of a higher epoch than any owner took: late ones of theirs
//! are refused too. It stands behind the fence, so that what lies before that is the source's.

mod ends;

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::stop::StoppedPartition;
use catalog::writers::FenceDecision;
use catalog::{FillIdentity, MirrorKey, MirrorTopic, ProducerIdentity};
use kafka::connection::Gate;
use kafka::producers::{self, ProducerState};
use kafka::transactions::{self, Transactional};
use kafka::{Client, Error, ErrorCode, TopicMetadata};
use tokio::time::Instant;

use crate::leaders::AT_ONCE;
use crate::many;
use crate::partition::machine::TAKEOVER_WAIT;
use crate::partition::topic_partition;
use crate::setup;

/// Coordinators answer and replicas follow within it, or the fence is tried again.
const STEP_LIMIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);

/// One partition of the mirror topic, and who leads it.
struct Target {
    partition: u32,
    leader: i32,
    leader_epoch: i32,
}

/// What a finished fence says.
pub struct Fenced {
    /// Index is the partition.
    pub ends: Vec<StoppedPartition>,
    pub remarks: Vec<String>,
    /// There is no topic to fence, nor to put right.
    pub is_gone: bool,
}

/// What one try tells the next.
#[derive(Default)]
pub struct Tries {
    /// Since when the destination says that the topic isn't there, or is another one.
    gone_since: Option<Instant>,
    /// Under which producer epoch the last one wrote markers without a coordinator. One whose answer was lost may still
    /// arrive: the next try's stand behind it only when theirs is higher.
    marked: i32,
}

/// A broker that was away may not know of the topic yet.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// What one try works on.
struct Try<'a> {
    destination: &'a Client,
    key: &'a MirrorKey,
    producer: ProducerIdentity,
    targets: Vec<Target>,
    gate: &'a Gate,
}

/// A fence that stands, and the topic that it stands in.
pub struct Standing<'a> {
    of: Try<'a>,
    topic: TopicMetadata,
    remarks: Vec<String>,
}

impl Standing<'_> {
    /// Until followers have it, too: a partition leader that is lost would take it along.
    pub async fn replicated(&self) -> Result<(), String> {
        let Try { destination, key, targets, .. } = &self.of;
        let has_it = async |target: &Target| {
            ends::known_ends(destination, &topic_partition(&key.topic, target.partition), target).await
        };
        many::each(AT_ONCE, targets.iter().map(has_it).collect()).await.map(drop)
    }
}

/// Fences the topic unless the catalog has decided that no fence is needed, and returns where each partition ended as a
/// mirror. Fillers that consumers would see are deleted.
pub async fn end(
    destination: &Client,
    key: &MirrorKey,
    mirror: &MirrorTopic,
    gate: &Gate,
    tries: &mut Tries,
) -> Result<Fenced, String> {
    let standing = match mirror.writers.fence {
        FenceDecision::NotNeeded => find(destination, key, mirror, gate, tries).await?,
        _ => put_up(destination, key, mirror, gate, tries).await?,
    };
    let Some(Standing { of, topic, mut remarks }) = standing else {
        let remark = "its topic is gone from the destination, or is another one by now: nothing was fenced";
        let ends =
            vec![StoppedPartition { records_end: 0, log_end: 0, source_end: None }; mirror.partitions.len()];
        return Ok(Fenced { ends, remarks: vec![remark.into()], is_gone: true });
    };
    let ends = of.targets.iter().map(|target| of.end_of(&topic, mirror, target));
    let (ends, stays): (Vec<_>, Vec<_>) = many::each(AT_ONCE, ends.collect()).await?.into_iter().unzip();
    remarks.extend(stays.into_iter().flatten());
    Ok(Fenced { ends, remarks, is_gone: false })
}

/// One try, each request only while the gate is open; none where the topic is gone. The error says in words what it
/// waits for.
pub async fn put_up<'a>(
    destination: &'a Client,
    key: &'a MirrorKey,
    mirror: &MirrorTopic,
    gate: &'a Gate,
    tries: &mut Tries,
) -> Result<Option<Standing<'a>>, String> {
    let Some(mut standing) = find(destination, key, mirror, gate, tries).await? else { return Ok(None) };
    let Standing { of, remarks, .. } = &mut standing;
    let raised = of.raise(mirror, tries, remarks).await?;
    if let Some(epoch) = raised {
        of.shown(epoch).await?;
    }
    of.fence_fills(mirror, raised, remarks).await?;
    Ok(Some(standing))
}

/// Finds the topic and its partition leaders without writing anything. Returns `None` when the topic is gone.
async fn find<'a>(
    destination: &'a Client,
    key: &'a MirrorKey,
    mirror: &MirrorTopic,
    gate: &'a Gate,
    tries: &mut Tries,
) -> Result<Option<Standing<'a>>, String> {
    let Some(producer) = mirror.producer else { return Err("the mirror to be set up".into()) };
    let Some(topic) = look_up(destination, mirror).await? else {
        let since = *tries.gone_since.get_or_insert_with(Instant::now);
        if since.elapsed() < GONE_AFTER {
            return Err(format!(
                "topic '{}', which the destination says is gone or another one",
                mirror.name
            ));
        }
        return Ok(None);
    };
    tries.gone_since = None;
    let of = Try { destination, key, producer, targets: targets(&topic, mirror)?, gate };
    Ok(Some(Standing { of, topic, remarks: Vec::new() }))
}

/// The mirror's own topic; none when it is gone for good.
async fn look_up(destination: &Client, mirror: &MirrorTopic) -> Result<Option<TopicMetadata>, String> {
    let metadata = destination.metadata(Some(&[&mirror.name])).await.map_err(|e| e.to_string())?;
    match metadata.topics.get(&*mirror.name) {
        Some(Ok(found)) if mirror.destination_topic_id.may_be(found.topic_id.as_bytes()) => {
            Ok(Some(found.clone()))
        }
        Some(Ok(_)) | None | Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => Ok(None),
        Some(Err(code)) => Err(format!("topic '{}' at the destination: {code}", mirror.name)),
    }
}

fn targets(topic: &TopicMetadata, mirror: &MirrorTopic) -> Result<Vec<Target>, String> {
    let target = |partition: u32| {
        let found = topic.partitions.get(&(partition as i32));
        let leader = found.and_then(|p| p.leader.map(|leader| (leader, p.leader_epoch)));
        let (leader, leader_epoch) = leader
            .ok_or_else(|| format!("partition {partition} at the destination has no partition leader"))?;
        Ok(Target { partition, leader, leader_epoch })
    };
    (0..mirror.partitions.len() as u32).map(target).collect()
}

impl Try<'_> {
    /// The producer epoch that the partitions must show now; none where only leases fence.
    async fn raise(
        &self,
        mirror: &MirrorTopic,
        tries: &mut Tries,
        remarks: &mut Vec<String>,
    ) -> Result<Option<i32>, String> {
        let Self { destination, key, producer, targets, gate } = self;
        let id = setup::transactional_id(key, mirror);
        let (producer_id, producer_epoch) =
            producers::init_producer_id(destination, &id, Some((*gate).clone()))
                .await
                .map_err(|e| setup::with_grant(&e))?;
        if producer_id != producer.producer_id || producer_epoch <= producer.producer_epoch {
            tracing::info!(topic = %key.topic, "the destination has forgotten the mirror's transactional id: fencing with markers");
            return self.by_markers(tries, remarks).await;
        }
        let transactional = Transactional { id, producer_id, producer_epoch };
        let partitions: Vec<i32> = targets.iter().map(|t| t.partition as i32).collect();
        let gate = || Some((*gate).clone());
        let topic = &key.topic;
        settled(|| transactions::add_partitions(destination, &transactional, topic, &partitions, gate()))
            .await?;
        settled(|| transactions::commit(destination, &transactional, gate())).await?;
        // Once more: the first answer comes before the markers are written.
        settled(|| transactions::commit(destination, &transactional, gate())).await?;
        Ok(Some(i32::from(producer_epoch)))
    }

    /// The coordinator doesn't know the mirror's producer id any more (transactional ids expire): markers of its
    /// next epoch, where the cluster permits them. Else whoever wasn't seen to stop is waited out.
    async fn by_markers(&self, tries: &mut Tries, remarks: &mut Vec<String>) -> Result<Option<i32>, String> {
        let Self { producer, targets, .. } = self;
        let mut newest = tries.marked.max(i32::from(producer.producer_epoch));
        let states = many::each(AT_ONCE, targets.iter().map(|target| self.state(target)).collect()).await;
        for state in states.map_err(|e| e.to_string())?.into_iter().flatten() {
            newest = newest.max(state.producer_epoch);
        }
        let epoch = i16::try_from(newest + 1).map_err(|_| "a producer epoch above 32,767".to_owned())?;
        tries.marked = i32::from(epoch);
        for (leader, partitions) in by_leader(targets) {
            if !self.mark(leader, (producer.producer_id, epoch), &partitions).await? {
                let why = "the destination has forgotten the mirror's transactional id";
                wait_out(why, remarks).await;
                return Ok(None);
            }
        }
        Ok(Some(i32::from(epoch)))
    }

    async fn fence_fills(
        &self,
        mirror: &MirrorTopic,
        raised: Option<i32>,
        remarks: &mut Vec<String>,
    ) -> Result<(), String> {
        let mut marked = Vec::new();
        for (target, partition) in self.targets.iter().zip(&mirror.partitions) {
            let Some(fill) = &partition.fill else { continue };
            for FillIdentity { producer_id, producer_epoch } in
                fill.fences(raised, self.producer.producer_epoch)
            {
                marked.push(async move {
                    self.mark(target.leader, (producer_id, producer_epoch), &[target.partition as i32]).await
                });
            }
        }
        if many::each(AT_ONCE, marked).await?.contains(&false) {
            wait_out("gaps of the mirror were filled with markers", remarks).await;
        }
        Ok(())
    }

    /// One marker into each of these partitions; whether the cluster permits it.
    async fn mark(&self, leader: i32, identity: (i64, i16), partitions: &[i32]) -> Result<bool, String> {
        let Self { destination, key, gate, .. } = self;
        let connection = destination.control(leader).await.map_err(|e| e.to_string())?;
        let gate = Some((*gate).clone());
        let _turn = destination.turn(leader).await;
        match transactions::write_markers(&connection, identity, &key.topic, partitions, 1, gate).await {
            Ok(()) => Ok(true),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Ok(false),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn state(&self, target: &Target) -> Result<Option<ProducerState>, Error> {
        let connection = self.destination.control(target.leader).await?;
        let _turn = self.destination.turn(target.leader).await;
        let states =
            producers::describe_producers(&connection, &self.key.topic, target.partition as i32).await?;
        Ok(states.into_iter().find(|state| state.producer_id == self.producer.producer_id))
    }

    /// Waits until every partition leader shows the epoch, and no transaction of it.
    async fn shown(&self, epoch: i32) -> Result<(), String> {
        let begun = Instant::now();
        let shows = |target| async move {
            loop {
                let found = self.state(target).await.map_err(|e| e.to_string())?;
                if found.is_some_and(|s| s.producer_epoch >= epoch && !s.is_in_transaction) {
                    return Ok(());
                }
                if begun.elapsed() >= STEP_LIMIT {
                    return Err(format!("partition {} to show the fence", target.partition));
                }
                tokio::time::sleep(POLL).await;
            }
        };
        many::each(AT_ONCE, self.targets.iter().map(shows).collect()).await.map(drop)
    }
}

/// Without markers, only time keeps out whoever wasn't seen to stop.
async fn wait_out(why: &str, remarks: &mut Vec<String>) {
    remarks.push(format!(
        "{why}, and Lockstep may not write markers there (grant CLUSTER_ACTION on the cluster, or ALTER from \
         Kafka 3.8 on): owners that weren't seen to stop were waited out for {} s, nothing fences them",
        TAKEOVER_WAIT.as_secs()
    ));
    tokio::time::sleep(TAKEOVER_WAIT).await;
}

/// Asks until the coordinator is at rest.
async fn settled<F: Future<Output = Result<(), Error>>>(ask: impl Fn() -> F) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        match ask().await {
            Ok(()) => return Ok(()),
            Err(error)
                if error.code() == Some(ErrorCode::CONCURRENT_TRANSACTIONS)
                    && begun.elapsed() < STEP_LIMIT =>
            {
                tokio::time::sleep(POLL).await;
            }
            Err(error) => return Err(setup::with_grant(&error)),
        }
    }
}

fn by_leader(targets: &[Target]) -> BTreeMap<i32, Vec<i32>> {
    let mut leaders: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for target in targets {
        leaders.entry(target.leader).or_default().push(target.partition as i32);
    }
    leaders
}
