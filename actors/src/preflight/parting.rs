//! Up to which offset a mirror that has stopped holds what its former source does, before that is deleted.
//!
//! Where mirroring ended doesn't tell. A source that went down may come back without its last records and take others at their
//! offsets, and nobody compares a mirror that has stopped. It only reads, a few batches of each partition.

use std::ops::Range;

use kafka::fetch::TopicPartition;
use kafka::{Client, TopicMetadata, offsets};

use crate::partition::epochs::Epochs;
use crate::setup::Trouble;
use crate::setup::proof::log::{Log, Record};

/// Stretches that one look passes, which compaction has taken from one log and not from the other.
const PASSED_MAX: usize = 16;

/// One partition of one of the two topics.
pub(super) struct Side<'a> {
    pub name: &'static str,
    pub client: &'a Client,
    pub topic: &'a TopicMetadata,
    pub at: TopicPartition,
}

pub(super) struct Pair<'a> {
    pub former: Side<'a>,
    pub mirror: Side<'a>,
    /// Offsets that were mirrored, and that both logs have.
    pub shared: Range<i64>,
    /// A record that the mirror lacks may have given way to a later one of its key.
    pub is_compacted: bool,
}

/// Of the former source's next committed record.
enum Found {
    /// The mirror has it, at this offset.
    Kept(i64),
    /// From this offset on the mirror has other records, or none.
    Missing(i64),
    /// There is none that would tell.
    Nothing,
}

impl Pair<'_> {
    /// The offset of the first record that only the former source has; the end of what is shared where there is none.
    ///
    /// # Errors
    /// What couldn't be read, in words: that isn't taken for mirrored.
    pub async fn parts_at(&self) -> Result<i64, String> {
        let (stable_to, leaders_began) = self.former.history(self.shared.clone()).await?;
        // A transaction that is open there has lost its marker: what stands behind it can't be read, and counts.
        let mut first = self.missing_before(stable_to.clamp(self.shared.start, self.shared.end)).await?;
        // What was sent again behind a loss may look as it did before.
        for offset in leaders_began {
            if let Found::Missing(offset) = self.next(offset..first).await? {
                first = self.missing_before(offset + 1).await?.min(offset);
            }
        }
        Ok(first)
    }

    /// From where on the mirror lacks the last records before `end`; `end` where it has the very last. In steps that grow, as what
    /// is old may be far away, in remote storage.
    async fn missing_before(&self, end: i64) -> Result<i64, String> {
        let (mut unseen, mut step, mut first) = (self.shared.start..end, 1i64, end);
        while !unseen.is_empty() {
            let from = (unseen.end - step).max(unseen.start.midpoint(unseen.end));
            match self.next(from..unseen.end).await? {
                Found::Kept(offset) => {
                    unseen.start = offset + 1;
                    continue;
                }
                Found::Missing(offset) => first = offset,
                Found::Nothing => {}
            }
            (unseen.end, step) = (from, step.saturating_mul(2));
        }
        // What couldn't be compared between the last equal record and the first other one counts.
        Ok(if self.is_compacted && first < end { unseen.start } else { first })
    }

    async fn next(&self, Range { mut start, end }: Range<i64>) -> Result<Found, String> {
        let mut first = None;
        for _ in 0..PASSED_MAX {
            let Some(ours) = self.former.first_record(start..end).await? else { break };
            let first = *first.get_or_insert(ours.offset);
            let until = if self.is_compacted { end } else { ours.offset + 1 };
            match self.mirror.first_record(ours.offset..until).await? {
                Some(theirs) if theirs == ours => return Ok(Found::Kept(ours.offset)),
                Some(later) if later.offset > ours.offset => start = later.offset,
                None if self.is_compacted => break,
                Some(_) | None => return Ok(Found::Missing(first)),
            }
        }
        Ok(Found::Nothing)
    }
}

impl Side<'_> {
    /// Its last stable offset, and where among these offsets its last partition leaders began: a log loses records only when its
    /// leader changes or starts again.
    async fn history(&self, offsets: Range<i64>) -> Result<(i64, Vec<i64>), String> {
        let Self { name, client, topic, at } = self;
        let told = |why: String| format!("{}[{}] at the {name}: {why}", at.topic, at.partition);
        let leader = topic.partitions.get(&at.partition).and_then(|p| Some((p.leader?, p.leader_epoch)));
        let (leader, leader_epoch) = leader.ok_or_else(|| told("it has no partition leader".into()))?;
        let connection = client.control(leader).await.map_err(|error| told(error.to_string()))?;
        let epochs = Epochs { connection: &connection, of: at, leader_epoch };
        let stable_to = offsets::last_stable_offset(&connection, &at.topic, at.partition, leader_epoch);
        tokio::try_join!(biased; stable_to, epochs.last_beginnings(offsets))
            .map_err(|error| told(error.to_string()))
    }

    async fn first_record(&self, offsets: Range<i64>) -> Result<Option<Record>, String> {
        let mut log = Log::new((self.name, self.client), self.topic, self.at.clone(), offsets);
        log.next_record().await.map_err(|(Trouble::Passing(why) | Trouble::Lasting(_, why))| why)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka::ClientConfig;
    use kafka::client::TcpDial;
    use kafka::filler::{filler_batch, gap_filler_batch};

    use super::*;
    use crate::leaders;
    use crate::partition::{placed, topic_partition};

    const TRANSACTIONAL: i16 = 0x10;

    /// What becomes of a log.
    enum Step {
        /// So many batches of ten, with keys or without.
        Writes(i64, bool),
        /// Another partition leader begins there.
        LosesFrom(i64),
        /// One batch of a transaction that nothing ends.
        Hangs,
        /// So many times ten offsets without a record, as compaction leaves them.
        Lacks(i64),
    }
    use Step::{Hangs, Lacks, LosesFrom, Writes};

    /// Offsets 0 to 100 were mirrored.
    async fn parts_at(former: &[Step], mirror: &[Step]) -> Result<i64, String> {
        compared(former, mirror, false).await
    }

    async fn compared(former: &[Step], mirror: &[Step], is_compacted: bool) -> Result<i64, String> {
        let settings = |endpoints| broker::Settings::new("east", endpoints, 7);
        let ip = std::net::Ipv4Addr::LOCALHOST.into();
        let east =
            broker::TcpCluster::listen(ip, &[0], settings, broker::system_clock()).await.expect("ports");
        let ends = [("former", former), ("mirror", mirror)].map(|(topic, steps)| {
            east.cluster.with(|state| {
                let rules = broker::TopicConfigs::default().rules();
                state.create_topic(topic, 1, 1, broker::TopicConfigs::default());
                let partition = state.partition_mut(topic, 0).expect("created");
                let mut end = 0;
                for step in steps {
                    let batches = match *step {
                        LosesFrom(offset) => {
                            assert!(partition.lead_unclean(1, offset));
                            end = offset;
                            continue;
                        }
                        Writes(batches, _) | Lacks(batches) => batches,
                        Hangs => 1,
                    };
                    for _ in 0..batches {
                        let (out, attributes) = match *step {
                            Writes(_, has_keys) => (filler_batch(end, 10, has_keys).readdress(-1, -1, -1), 0),
                            Hangs => (filler_batch(end, 10, false).readdress(9, 0, 0), TRANSACTIONAL),
                            _ => (gap_filler_batch(end, 10, 1, false).readdress(-1, -1, -1), 0),
                        };
                        let own = i16::from_be_bytes([out.head[21], out.head[22]]);
                        let bytes = placed(&out, own | attributes, 0);
                        partition.log.append(&bytes, &rules, partition.leader_epoch, 1).expect("appended");
                        end += 10;
                    }
                }
                end
            })
        });
        let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let former = leaders::topic(&client, "former").await.expect("there");
        let mirror = leaders::topic(&client, "mirror").await.expect("there");
        let side = |name: &'static str, topic| Side {
            name,
            client: &client,
            topic,
            at: topic_partition(&name.into(), 0),
        };
        let (former, mirror) = (side("former", &former), side("mirror", &mirror));
        Pair { former, mirror, shared: 0..ends[0].min(ends[1]).min(100), is_compacted }.parts_at().await
    }

    const MIRRORED: Step = Writes(10, false);

    #[tokio::test]
    async fn what_both_were_given_since_mirroring_ended_is_not_looked_at() {
        assert_eq!(parts_at(&[MIRRORED, Writes(2, false)], &[MIRRORED, Writes(3, true)]).await, Ok(100));
        assert_eq!(parts_at(&[MIRRORED, LosesFrom(70)], &[MIRRORED]).await, Ok(70), "it has only lost some");
    }

    /// Found by reading: they were neither counted nor exported, and deleted with their topic.
    #[tokio::test]
    async fn records_that_a_source_took_in_place_of_lost_ones_are_only_there() {
        for (lost_from, batches) in [(70, 2), (70, 5), (0, 10), (90, 1)] {
            let former = [MIRRORED, LosesFrom(lost_from), Writes(batches, true)];
            assert_eq!(parts_at(&former, &[MIRRORED]).await, Ok(lost_from), "{batches} batches");
        }
    }

    #[tokio::test]
    async fn they_are_found_though_both_logs_end_alike() {
        let former = [MIRRORED, LosesFrom(40), Writes(1, true), Writes(5, false), LosesFrom(100)];
        assert_eq!(parts_at(&former, &[MIRRORED]).await, Ok(40));
    }

    #[tokio::test]
    async fn what_stands_behind_a_transaction_that_hangs_counts_and_refuses_nothing() {
        assert_eq!(parts_at(&[Writes(6, false), Hangs, Writes(3, false)], &[MIRRORED]).await, Ok(60));
    }

    #[tokio::test]
    async fn what_compaction_took_from_the_mirror_counts_only_next_to_a_difference() {
        let thinned = [Writes(5, false), Lacks(2), Writes(1, false), Lacks(2)];
        assert_eq!(compared(&[MIRRORED], &thinned, true).await, Ok(100));
        assert_eq!(
            parts_at(&[MIRRORED], &[Writes(8, false), Lacks(2)]).await,
            Ok(80),
            "nothing is compacted there"
        );
        assert_eq!(compared(&[MIRRORED, LosesFrom(60), Writes(4, true)], &thinned, true).await, Ok(50));
    }

    #[tokio::test]
    async fn what_the_mirror_has_lost_is_only_at_the_source() {
        assert_eq!(parts_at(&[MIRRORED], &[MIRRORED, LosesFrom(30), Writes(9, true)]).await, Ok(30));
    }
}
