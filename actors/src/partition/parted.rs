//! Where a mirror and its source part, once they are known to. Records that both had are lost at the source by an unclean
//! leader election; others take their offsets, and may look alike at the mirror's end.

use std::time::Duration;

use catalog::{MirrorError, Parted};
use kafka::batch::{self, RawBatch};
use kafka::offsets::LogEnds;
use kafka::reencode::Mismatch;
use tokio::time::Instant;

use crate::partition::epochs::Epochs;
use crate::partition::footing::{FootingError, fail, on_error, retry};
use crate::partition::halving::Halving;
use crate::partition::image::image;
use crate::partition::leader::Leader;
use crate::partition::machine::NotFooted;
use crate::partition::question::Question;
use crate::partition::seam::read_some;
use crate::partition::unseen::has_records;
use crate::verdict::Verdict;

/// What is known by then is told: that they part is certain, and a look has its own limit.
const SEARCH_LIMIT: Duration = Duration::from_secs(20);

/// Of a mirror to find a batch with records in: some hundred markers.
const MIRROR_BYTES: i32 = 8 * 1024;

/// Both logs, as a look found them.
pub(super) struct Logs<'a> {
    pub source: &'a Leader,
    pub destination: &'a Leader,
    pub question: &'a Question,
    pub source_ends: LogEnds,
    pub mirror_ends: LogEnds,
}

impl Logs<'_> {
    /// What this owner has mirrored under an earlier partition leader of the source is still there (KIP-320), and so is what
    /// was found to differ before.
    ///
    /// # Errors
    /// From which offset on it isn't.
    pub async fn agree(&self) -> Result<(), FootingError> {
        let Self { source, question, mirror_ends, .. } = self;
        let end = mirror_ends.end_offset;
        if let Some(parted) = question.parted {
            self.check_mended(parted).await?;
        }
        let Some(mirrored) = question.mirrored else { return self.agree_where_leaders_began().await };
        if mirrored.leader_epoch >= source.epoch {
            return Ok(());
        }
        match self.epochs().ended(mirrored.leader_epoch).await.map_err(|e| on_error(&e, "source"))? {
            Some(agreed) if agreed.end_offset < end.min(mirrored.end) => {
                Err(truncated(agreed.end_offset, end))
            }
            _ => Ok(()),
        }
    }

    /// Whoever has this looked at again may have mended nothing. All that the mirror still holds from there on is in question:
    /// nothing was appended since.
    async fn check_mended(&self, Parted { error, offset }: Parted) -> Result<(), FootingError> {
        let Self { source_ends, mirror_ends, .. } = self;
        let (end, source_start) = (mirror_ends.end_offset, source_ends.start_offset);
        let offset = offset.max(mirror_ends.start_offset);
        if offset >= end {
            return Ok(());
        }
        if offset < source_start {
            let message = format!(
                "from offset {offset} to {} the mirror isn't the source's, as was found before, and the source has \
                 deleted what it had there up to offset {source_start}: nothing tells whether that was mended; mirror it anew",
                end - 1
            );
            return Err(fail(error, offset, message));
        }
        // Where compaction or markers left nothing to compare, what follows tells.
        let (mut at, until) = (offset, Instant::now() + SEARCH_LIMIT);
        while at < end && Instant::now() < until {
            match self.compare(at).await? {
                Compared::Same { has_records: true, .. } => return Ok(()),
                Compared::Same { next, .. } => at = next.max(at + 1),
                Compared::Differs { first } if error == MirrorError::UnexpectedTruncation => {
                    return Err(truncated(first, end));
                }
                Compared::Differs { first } => {
                    let message = format!(
                        "from offset {first} to {} the mirror still isn't the source's: to resume it mends nothing; mirror \
                         it anew",
                        end - 1
                    );
                    return Err(fail(error, first, message));
                }
                Compared::Unknown => break,
            }
        }
        if at >= end {
            let message = format!(
                "from offset {offset} to {} the mirror wasn't the source's, and there is no record left that both have and \
                 that would tell; mirror it anew",
                end - 1
            );
            return Err(fail(error, offset, message));
        }
        Err(retry(format!(
            "what stands at offset {at}, where the mirror wasn't the source's, can't be compared yet"
        )))
    }

    /// Who knows nothing of before compares what stands where the source's last partition leaders began: there the logs
    /// part after an unclean election.
    async fn agree_where_leaders_began(&self) -> Result<(), FootingError> {
        let Self { question, source_ends, mirror_ends, .. } = self;
        let begins = question.prefix.map_or(0, |prefix| prefix.log_start);
        // What stood there before the topic became a mirror was compared then, and is alike in other ways (ADR 15).
        let adopted = question.adopted_end;
        let start = begins.max(source_ends.start_offset).max(mirror_ends.start_offset).max(adopted);
        let end = mirror_ends.end_offset;
        for offset in self.epochs().last_beginnings(start..end).await.map_err(|e| on_error(&e, "source"))? {
            if let Compared::Differs { first } = self.compare(offset).await? {
                return Err(truncated(first, end));
            }
        }
        Ok(())
    }

    fn epochs(&self) -> Epochs<'_> {
        let Self { source, question, .. } = self;
        Epochs { connection: &source.connection, of: &question.source, leader_epoch: source.epoch }
    }

    /// The same failure, from the first offset on at which they differ.
    pub async fn located(&self, why: FootingError) -> FootingError {
        match why {
            NotFooted::Verdict(Verdict::Fail {
                error: error @ (MirrorError::UnexpectedTruncation | MirrorError::DestinationLogDiverged),
                offset,
                message,
            }) => {
                let first = self.first_difference(offset).await;
                fail(error, first, format!("{message}; they part at offset {first}"))
            }
            other => other,
        }
    }

    /// `known` is one.
    async fn first_difference(&self, known: i64) -> i64 {
        let until = Instant::now() + SEARCH_LIMIT;
        let start = self.mirror_ends.start_offset.max(self.source_ends.start_offset);
        let mut halving = Halving::new(start, known);
        while let Some(middle) = halving.middle() {
            match tokio::time::timeout_at(until, self.compare(middle)).await {
                Ok(Ok(Compared::Same { next, .. })) => halving.right(next),
                Ok(Ok(Compared::Differs { first })) => halving.wrong(first),
                Ok(Ok(Compared::Unknown) | Err(_)) | Err(_) => break,
            }
        }
        halving.first()
    }

    /// The next records of the mirror beside what stands there at the source.
    ///
    /// # Errors
    /// Where a cluster doesn't answer: what wasn't compared isn't alike.
    async fn compare(&self, offset: i64) -> Result<Compared, FootingError> {
        let Self { source, destination, question, .. } = self;
        // Thousands of partitions begin at once.
        let (connection, topic_id) = (&destination.connection, destination.topic_id);
        let records = read_some(connection, &question.mirror, topic_id, offset, MIRROR_BYTES).await;
        let records = records.map_err(|e| on_error(&e, "destination"))?;
        let Some(mut mirror) = batch::at_or_after(&records, offset) else { return Ok(Compared::Unknown) };
        while !has_records(&mirror) {
            // Markers are all alike.
            let next = mirror.header.next_offset();
            let Some(behind) = batch::at_or_after(&records, next) else {
                return Ok(Compared::Same { next, has_records: false });
            };
            mirror = behind;
        }
        let first = offset.max(mirror.header.base_offset);
        // What is there and isn't to be seen yet, behind an election, can't be compared: none of it comes.
        if first >= self.source_ends.end_offset {
            return Ok(Compared::Differs { first });
        }
        let (connection, topic_id) = (&source.connection, source.topic_id);
        let records = read_some(connection, &question.source, topic_id, first, 1).await;
        let records = records.map_err(|e| on_error(&e, "source"))?;
        let Some(source) = batch::at_or_after(&records, first) else { return Ok(Compared::Unknown) };
        Ok(match image(&mirror, &source) {
            Ok(()) => Compared::Same {
                next: mirror.header.next_offset().min(source.header.next_offset()),
                has_records: source.header.base_offset <= mirror.header.last_offset()
                    && [&source, &mirror].into_iter().all(|batch| has_records(batch) && is_whole(batch)),
            },
            Err(Mismatch::Differs { offset, .. }) => Compared::Differs { first: offset },
            Err(Mismatch::Unreadable { .. }) => Compared::Unknown,
        })
    }
}

/// Compaction has left a record at each of its offsets.
fn is_whole(batch: &RawBatch) -> bool {
    let header = &batch.header;
    i64::from(header.record_count) == header.next_offset() - header.base_offset
}

/// What a look at one place of both logs tells.
enum Compared {
    /// Up to there.
    Same {
        next: i64,
        /// Both have some there.
        has_records: bool,
    },
    Differs {
        first: i64,
    },
    /// Nothing is to be seen there, or it can't be read.
    Unknown,
}

/// The source's log ends where the mirror has more, or has others there.
pub(super) fn truncated(end: i64, position: i64) -> FootingError {
    let message = format!(
        "the source has lost what it had from offset {end} on, and the mirror ends at {position}: {} offsets of the \
         mirror are not at the source (an unclean leader election or a truncation there does this)",
        position - end
    );
    fail(MirrorError::UnexpectedTruncation, end, message)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka::client::{Client, TcpDial};
    use kafka::filler::filler_batch;
    use kafka::{ClientConfig, Connection};

    use super::*;
    use crate::partition::question::Mirrored;
    use crate::partition::question::tests::question;
    use crate::partition::topic_partition;

    const ENDS: LogEnds = LogEnds { start_offset: 0, high_watermark: 100, end_offset: 100 };

    fn begins(found: FootingError) -> (MirrorError, i64) {
        match found {
            NotFooted::Verdict(Verdict::Fail { error, offset, message }) => {
                assert!(message.contains(&offset.to_string()), "{message}");
                (error, offset)
            }
            other => panic!("{other:?}"),
        }
    }

    /// Ten batches of ten in both. The source lost six of them, and has others by now, the last three as they were.
    async fn parted() -> (broker::TcpCluster, Connection, [uuid::Uuid; 2]) {
        let settings = |endpoints| broker::Settings::new("east", endpoints, 7);
        let ip = std::net::Ipv4Addr::LOCALHOST.into();
        let east =
            broker::TcpCluster::listen(ip, &[0], settings, broker::system_clock()).await.expect("ports");
        let ids = east.cluster.with(|state| {
            let rules = broker::TopicConfigs::default().rules();
            for topic in ["orders", "mirror"] {
                state.create_topic(topic, 1, 1, broker::TopicConfigs::default());
                let partition = state.partition_mut(topic, 0).expect("created");
                let write = |log: &mut broker::Log, batches: std::ops::Range<i64>, has_keys, epoch| {
                    for batch in batches {
                        let out = filler_batch(batch * 10, 10, has_keys).readdress(-1, -1, -1);
                        let bytes = [&out.head[..], &out.payload].concat();
                        log.append(&bytes, &rules, epoch, 1).expect("appended");
                    }
                };
                write(&mut partition.log, 0..10, false, 0);
                if topic == "orders" {
                    assert!(partition.lead_unclean(1, 40));
                    write(&mut partition.log, 4..7, true, 1);
                    write(&mut partition.log, 7..10, false, 1);
                    // Elections since say nothing of what was there before.
                    for batch in 10..14 {
                        assert!(partition.lead(1));
                        write(&mut partition.log, batch..batch + 1, false, partition.leader_epoch);
                    }
                }
            }
            ["orders", "mirror"].map(|topic| state.topic(topic).expect("created").id)
        });
        let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let connection = client.control(1).await.expect("a connection");
        (east, connection, ids)
    }

    #[tokio::test]
    async fn what_an_unclean_election_took_is_found_though_both_ends_look_alike() {
        let (_east, connection, [source_id, mirror_id]) = parted().await;
        let leader = |epoch, topic_id| Leader { connection: connection.clone(), broker: 1, epoch, topic_id };
        let (source, destination) = (leader(5, source_id), leader(0, mirror_id));
        let mirror = topic_partition(&"mirror".into(), 0);
        let logs = |question| Logs {
            source: &source,
            destination: &destination,
            question,
            source_ends: ENDS,
            mirror_ends: ENDS,
        };
        let [unknown, since, before, another] =
            [None, Some((1, 100)), Some((0, 100)), Some((0, 40))].map(|known| {
                let mirrored = known.map(|(leader_epoch, end)| Mirrored { leader_epoch, end });
                Question { mirror: mirror.clone(), mirrored, ..question() }
            });
        let found = logs(&unknown).agree().await.expect_err("it knows nothing of before, and compares");
        assert_eq!(begins(found), (MirrorError::UnexpectedTruncation, 40));
        assert_eq!(logs(&since).agree().await, Ok(()), "mirrored since");
        assert_eq!(
            logs(&another).agree().await,
            Ok(()),
            "what follows is another owner's, from the new partition leader"
        );
        let found = logs(&before).agree().await.expect_err("it was mirrored before");
        assert_eq!(begins(found), (MirrorError::UnexpectedTruncation, 40));
        let (truncated, diverged) = (MirrorError::UnexpectedTruncation, MirrorError::DestinationLogDiverged);
        let asks = |(error, offset)| Question { parted: Some(Parted { error, offset }), ..since.clone() };
        let [resumed, of_another_error, mended] =
            [(truncated, 40), (diverged, 40), (truncated, 30)].map(asks);
        for (question, error) in [(&resumed, truncated), (&of_another_error, diverged)] {
            let found = logs(question).agree().await.expect_err("it was looked at again, and not mended");
            assert_eq!(begins(found), (error, 40));
        }
        assert_eq!(logs(&mended).agree().await, Ok(()), "it was");
        // What it held there is gone, and what is left differs as well.
        let later = |start_offset| LogEnds { start_offset, ..ENDS };
        let found = Logs { mirror_ends: later(60), ..logs(&resumed) }.agree().await.expect_err("the rest");
        assert_eq!(begins(found), (truncated, 60));
        assert_eq!(Logs { mirror_ends: later(100), ..logs(&resumed) }.agree().await, Ok(()), "none is left");
        let found = Logs { source_ends: later(70), ..logs(&resumed) }.agree().await.expect_err("who knows");
        assert_eq!(begins(found), (truncated, 40));
        // The same question, where the broker answers with an error.
        let unseen = Question { mirror: topic_partition(&"mirror".into(), 7), ..resumed.clone() };
        let found = logs(&unseen).agree().await.expect_err("nothing was compared");
        assert!(matches!(found, NotFooted::Verdict(Verdict::Retry { .. })), "{found:?}");

        let at = |offset| fail(MirrorError::DestinationLogDiverged, offset, "they differ".into());
        assert_eq!(begins(logs(&unknown).located(at(60)).await), (MirrorError::DestinationLogDiverged, 40));
        let retried = NotFooted::Verdict(Verdict::Retry { message: String::new() });
        assert_eq!(logs(&unknown).located(retried.clone()).await, retried);
    }
}
