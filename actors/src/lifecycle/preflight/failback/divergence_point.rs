//! Finds the offset at which a stopped mirror and its former source diverge, before a restore deletes the
//! former source.
//!
//! The offset at which mirroring ended is not enough. A source may come back from an outage without its last
//! records and accept other records at the same offsets, and nothing else compares a stopped mirror with its
//! source. The search only reads, and it reads a few batches of each partition.

use std::ops::Range;

use catalog::MirrorTopic;
use catalog::stop::StoppedPartition;
use data_path::clusters::log::leader_epochs::LeaderEpochs;
use data_path::clusters::log::reader::{CommittedRecord, CommittedRecordReader};
use kafka::api::fetch::TopicPartition;
use kafka::{Client, TopicMetadata};

/// The maximum number of ranges that one probe skips because compaction removed them from only one of the
/// logs.
const SKIPPED_RANGES_MAX: usize = 16;

/// Returns true if a failover has turned source records into gaps, so that only a restore makes the logs equal.
pub(super) fn has_left_out(stopped: &MirrorTopic) -> bool {
    (0..stopped.partitions.len()).any(|index| !stopped.left_out(index).is_empty())
}

/// Returns the offset at which the search starts. It runs backwards, and would stop at the equal records after a range
/// that a failover has left out.
pub(super) fn copied_end(stopped: &MirrorTopic, partition: usize, ended: &StoppedPartition) -> i64 {
    stopped.left_out(partition).first().map_or(ended.records_end, |range| range.start)
}

/// One partition of one of the two topics.
pub(super) struct ComparedPartition<'a> {
    pub name: &'static str,
    pub client: &'a Client,
    pub topic: &'a TopicMetadata,
    pub at: TopicPartition,
}

pub(super) struct PartitionPair<'a> {
    pub former: ComparedPartition<'a>,
    pub mirror: ComparedPartition<'a>,
    /// The offsets that were mirrored and that both logs still have.
    pub shared: Range<i64>,
    /// The former source's last stable offset.
    pub last_stable_offset: i64,
    /// True if the topic is compacted, so that a record missing from the mirror may have been replaced by a
    /// later record with the same key.
    pub is_compacted: bool,
}

/// The result of searching the mirror for the former source's next committed record.
enum ProbeResult {
    /// The mirror has the same record at this offset.
    Matches(i64),
    /// From this offset on, the mirror has different records or none.
    Missing(i64),
    /// The range has no record that can be compared.
    Inconclusive,
}

impl PartitionPair<'_> {
    /// Returns the offset of the first record that only the former source has, or the end of the shared range
    /// if there is none.
    ///
    /// # Errors
    /// Returns a message that says what could not be read. Unreadable records are never assumed to be
    /// mirrored.
    pub async fn divergence_point(&self) -> Result<i64, String> {
        let epoch_starts = self.former.epoch_starts(self.shared.clone()).await?;
        // A transaction that is still open at the former source has lost its marker. The records after it
        // cannot be read, so they count as divergent.
        let mut first =
            self.missing_before(self.last_stable_offset.clamp(self.shared.start, self.shared.end)).await?;
        // Records that producers resent after a loss can equal the lost records, so the start of each recent
        // leader epoch is checked too.
        for offset in epoch_starts {
            if let ProbeResult::Missing(offset) = self.probe(offset..first).await? {
                first = self.missing_before(offset + 1).await?.min(offset);
            }
        }
        Ok(first)
    }

    /// Returns the offset from which the mirror lacks the last records before `end`, or `end` if the mirror
    /// has the last record.
    ///
    /// The search steps backwards in growing steps, because old records may be in remote storage and slow to
    /// read.
    async fn missing_before(&self, end: i64) -> Result<i64, String> {
        let mut unchecked = self.shared.start..end;
        let mut step = 1i64;
        let mut first = end;
        while !unchecked.is_empty() {
            let from = (unchecked.end - step).max(unchecked.start.midpoint(unchecked.end));
            match self.probe(from..unchecked.end).await? {
                ProbeResult::Matches(offset) => {
                    unchecked.start = offset + 1;
                    continue;
                }
                ProbeResult::Missing(offset) => first = offset,
                ProbeResult::Inconclusive => {}
            }
            (unchecked.end, step) = (from, step.saturating_mul(2));
        }
        // Offsets that could not be compared between the last equal record and the first different record
        // count as divergent.
        Ok(if self.is_compacted && first < end { unchecked.start } else { first })
    }

    async fn probe(&self, Range { mut start, end }: Range<i64>) -> Result<ProbeResult, String> {
        let mut first = None;
        for _ in 0..SKIPPED_RANGES_MAX {
            let Some(former_record) = self.former.first_record(start..end).await? else { break };
            let first = *first.get_or_insert(former_record.offset);
            let until = if self.is_compacted { end } else { former_record.offset + 1 };
            match self.mirror.first_record(former_record.offset..until).await? {
                Some(mirror_record) if mirror_record == former_record => {
                    return Ok(ProbeResult::Matches(former_record.offset));
                }
                Some(later) if later.offset > former_record.offset => start = later.offset,
                None if self.is_compacted => break,
                Some(_) | None => return Ok(ProbeResult::Missing(first)),
            }
        }
        Ok(ProbeResult::Inconclusive)
    }
}

impl ComparedPartition<'_> {
    /// Returns the offsets within `offsets` at which the latest leader epochs
    /// start. A log loses records only when its leader changes or restarts.
    async fn epoch_starts(&self, offsets: Range<i64>) -> Result<Vec<i64>, String> {
        let Self { name, client, topic, at } = self;
        let describe = |why: String| format!("{}[{}] at the {name}: {why}", at.topic, at.partition);
        let leader = topic.partitions.get(&at.partition).and_then(|p| Some((p.leader?, p.leader_epoch)));
        let (leader, leader_epoch) = leader.ok_or_else(|| describe("it has no partition leader".into()))?;
        let connection = client.control(leader).await.map_err(|error| describe(error.to_string()))?;
        let epochs = LeaderEpochs { connection: &connection, partition: at, leader_epoch };
        epochs.last_start_offsets(offsets).await.map_err(|error| describe(error.to_string()))
    }

    pub async fn last_stable_offset(&self) -> Result<i64, String> {
        let Self { name, client, topic, at } = self;
        let describe = |why: String| format!("{}[{}] at the {name}: {why}", at.topic, at.partition);
        let leader = topic.partitions.get(&at.partition).and_then(|p| Some((p.leader?, p.leader_epoch)));
        let (leader, leader_epoch) = leader.ok_or_else(|| describe("it has no partition leader".into()))?;
        let connection = client.control(leader).await.map_err(|error| describe(error.to_string()))?;
        let stable =
            kafka::api::offsets::last_stable_offset(&connection, &at.topic, at.partition, leader_epoch).await;
        stable.map_err(|error| describe(error.to_string()))
    }

    pub async fn first_record(&self, offsets: Range<i64>) -> Result<Option<CommittedRecord>, String> {
        let mut log =
            CommittedRecordReader::new(self.name, self.client, self.topic, self.at.clone(), offsets)
                .with_others();
        log.next_record().await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::cuts::{SealedPartition, SealedTopic};
    use catalog::stop::{Stop, StopKind};
    use data_path::clusters::log::topic_partition;
    use data_path::clusters::partition_leaders;
    use kafka::ClientConfig;
    use kafka::client::TcpDial;
    use kafka::record::filler::{filler_batch, gap_filler_batch};

    use super::*;

    const TRANSACTIONAL: i16 = 0x10;

    /// One step in the history of a test log.
    enum Step {
        /// Appends this many batches of ten records, with or without keys.
        Writes(i64, bool),
        /// An unclean leader election truncates the log to this offset.
        LosesFrom(i64),
        /// Appends one batch of a transaction that never ends.
        Hangs,
        /// Appends this many gaps of ten offsets, as compaction leaves them.
        Lacks(i64),
    }
    use Step::{Hangs, Lacks, LosesFrom, Writes};

    /// Returns the divergence point of two logs whose offsets 0 to 100 were mirrored.
    async fn divergence_point(former: &[Step], mirror: &[Step]) -> Result<i64, String> {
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
                            Writes(_, has_keys) => {
                                (filler_batch(end, 10, has_keys).rewrite_header(-1, -1, -1), 0)
                            }
                            Hangs => (filler_batch(end, 10, false).rewrite_header(9, 0, 0), TRANSACTIONAL),
                            _ => (gap_filler_batch(end, 10, 1, false).rewrite_header(-1, -1, -1), 0),
                        };
                        let own = i16::from_be_bytes([out.head[21], out.head[22]]);
                        let mut bytes = [&out.head[..], &out.payload].concat();
                        bytes[..8].fill(0);
                        bytes[21..23].copy_from_slice(&i16::to_be_bytes(own | attributes));
                        test_client::batch::update_checksum(&mut bytes);
                        partition.log.append(&bytes, &rules, partition.leader_epoch, 1).expect("appended");
                        end += 10;
                    }
                }
                end
            })
        });
        let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let former = partition_leaders::topic(&client, "former").await.expect("there");
        let mirror = partition_leaders::topic(&client, "mirror").await.expect("there");
        let side = |name: &'static str, topic| ComparedPartition {
            name,
            client: &client,
            topic,
            at: topic_partition(&name.into(), 0),
        };
        let (former, mirror) = (side("former", &former), side("mirror", &mirror));
        let connection = client.any_broker().await.expect("a broker");
        let last_stable_offset =
            kafka::api::offsets::last_stable_offset(&connection, "former", 0, -1).await.expect("there");
        PartitionPair {
            former,
            mirror,
            last_stable_offset,
            shared: 0..ends[0].min(ends[1]).min(100),
            is_compacted,
        }
        .divergence_point()
        .await
    }

    const MIRRORED: Step = Writes(10, false);

    #[test]
    fn the_copy_ends_at_the_first_range_that_a_failover_has_left_out() {
        let ended = StoppedPartition { records_end: 10, log_end: 10, source_end: Some(10) };
        let stop = Stop {
            kind: StopKind::FailOver,
            requested_at_ms: 1,
            before: catalog::MirrorStatus::Active,
            fenced_at_ms: Some(1),
            ends: vec![ended; 2],
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        };
        let mut stopped = MirrorTopic {
            stop: Some(stop),
            partitions: vec![Default::default(); 2].into(),
            ..Default::default()
        };
        assert!(!has_left_out(&stopped));
        let partitions = [vec![], vec![2..4, 6..8]].map(|left_out| SealedPartition {
            end: 10,
            left_out,
            ..Default::default()
        });
        stopped.cut.sealed =
            Some(Arc::new(SealedTopic { partitions: partitions.into(), ..Default::default() }));
        assert!(has_left_out(&stopped));
        assert_eq!([0, 1].map(|partition| copied_end(&stopped, partition, &ended)), [10, 2]);
    }

    #[tokio::test]
    async fn records_written_after_mirroring_ended_are_not_compared() {
        assert_eq!(
            divergence_point(&[MIRRORED, Writes(2, false)], &[MIRRORED, Writes(3, true)]).await,
            Ok(100)
        );
        assert_eq!(
            divergence_point(&[MIRRORED, LosesFrom(70)], &[MIRRORED]).await,
            Ok(70),
            "the former source has only lost records"
        );
    }

    /// If the search missed these records, a restore would delete them without counting or exporting them.
    #[tokio::test]
    async fn records_written_in_place_of_lost_records_are_divergent() {
        for (lost_from, batches) in [(70, 2), (70, 5), (0, 10), (90, 1)] {
            let former = [MIRRORED, LosesFrom(lost_from), Writes(batches, true)];
            assert_eq!(divergence_point(&former, &[MIRRORED]).await, Ok(lost_from), "{batches} batches");
        }
    }

    #[tokio::test]
    async fn divergence_is_found_even_if_the_last_records_match() {
        let former = [MIRRORED, LosesFrom(40), Writes(1, true), Writes(5, false), LosesFrom(100)];
        assert_eq!(divergence_point(&former, &[MIRRORED]).await, Ok(40));
    }

    #[tokio::test]
    async fn records_after_a_hanging_transaction_count_as_divergent() {
        assert_eq!(divergence_point(&[Writes(6, false), Hangs, Writes(3, false)], &[MIRRORED]).await, Ok(60));
    }

    #[tokio::test]
    async fn compacted_offsets_count_as_divergent_only_next_to_a_difference() {
        let thinned = [Writes(5, false), Lacks(2), Writes(1, false), Lacks(2)];
        assert_eq!(compared(&[MIRRORED], &thinned, true).await, Ok(100));
        assert_eq!(
            divergence_point(&[MIRRORED], &[Writes(8, false), Lacks(2)]).await,
            Ok(80),
            "the topic is not compacted"
        );
        assert_eq!(compared(&[MIRRORED, LosesFrom(60), Writes(4, true)], &thinned, true).await, Ok(50));
    }

    #[tokio::test]
    async fn records_that_the_mirror_lost_are_divergent() {
        assert_eq!(divergence_point(&[MIRRORED], &[MIRRORED, LosesFrom(30), Writes(9, true)]).await, Ok(30));
    }
}
