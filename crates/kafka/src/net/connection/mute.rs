//! Rules for a connection that a broker mutes because of a quota (KIP-219).
//!
//! A broker responds at once to the request that exceeds a quota, and then stops reading the connection for
//! the throttle time. After that time it executes any request that is already in the socket, even if the
//! client has closed the connection. These rules keep requests that change the cluster out of such a socket
//! (`docs/internals/time-limits.md`).

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tokio::time::Instant;

use crate::net::{bounds_check, produce_schema};

/// A write is sent only if at most this many requests that count against the request quota are in flight.
/// Each of them can mute the connection for `quota.window.size.seconds`, which is one second by default
/// (`ClientRequestQuotaManager`).
const THROTTLED_AHEAD_MAX: usize = 8;

/// The quotas that a request counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quota {
    /// The response has no throttle time.
    None,
    /// The request quota, whose throttle time has an upper bound.
    Request,
    /// A byte rate or the controller mutation rate, whose throttle time has no upper bound.
    Unbounded,
}

/// The properties of a request type that matter on a connection that can be muted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequestKind {
    quota: Quota,
    /// The request changes the cluster, so the time at which the broker executes it matters.
    pub is_write: bool,
    is_produce: bool,
    pub(super) is_fetch: bool,
    is_heartbeat: bool,
    /// What the response lists, if its size grows with the cluster.
    pub(super) lists: Option<&'static str>,
}

impl RequestKind {
    pub(super) fn of(key: i16) -> Self {
        use ApiKey as K;
        let (quota, is_write) = match ApiKey::try_from(key) {
            Ok(K::Produce | K::CreateTopics | K::CreatePartitions | K::DeleteTopics) => {
                (Quota::Unbounded, true)
            }
            Ok(K::Fetch) => (Quota::Unbounded, false),
            Ok(K::WriteTxnMarkers) => (Quota::None, true),
            Ok(
                K::OffsetCommit
                | K::AlterShareGroupOffsets
                | K::AlterConfigs
                | K::IncrementalAlterConfigs
                | K::AlterPartitionReassignments
                | K::DeleteRecords
                | K::CreateAcls
                | K::DeleteAcls
                | K::InitProducerId
                | K::AddPartitionsToTxn
                | K::EndTxn,
            ) => (Quota::Request, true),
            Ok(
                K::Metadata
                | K::ListOffsets
                | K::OffsetForLeaderEpoch
                | K::FindCoordinator
                | K::ListConfigResources
                | K::ListGroups
                | K::DescribeGroups
                | K::ConsumerGroupDescribe
                | K::ShareGroupDescribe
                | K::DescribeShareGroupOffsets
                | K::OffsetFetch
                | K::DescribeAcls
                | K::DescribeClientQuotas
                | K::DescribeUserScramCredentials
                | K::DescribeCluster
                | K::DescribeConfigs
                | K::DescribeLogDirs
                | K::DescribeProducers,
            ) => (Quota::Request, false),
            _ if key == super::versions::STREAMS_GROUP_DESCRIBE_KEY => (Quota::Request, false),
            _ => (Quota::None, false),
        };
        Self {
            quota,
            is_write,
            is_produce: key == ApiKey::Produce as i16,
            is_fetch: key == K::Fetch as i16,
            is_heartbeat: key == K::ApiVersions as i16,
            lists: super::lists::subject(key),
        }
    }

    /// Returns the throttle time of a response, or `None` if it has none. `body` begins after the correlation id.
    ///
    /// The throttle time is the last field of a Produce response and the first field of every other response.
    pub(super) fn throttle_time(self, body: &[u8], is_flexible: bool) -> Option<Duration> {
        let field = match self.quota {
            Quota::None => return None,
            _ if self.is_produce && is_flexible => produce_schema::flexible_throttle_field(body)?,
            _ if self.is_produce => body.last_chunk()?,
            _ if is_flexible => body.get(bounds_check::tags_bytes(body).ok()?..)?.first_chunk()?,
            _ => body.first_chunk()?,
        };
        Some(Duration::from_millis(u64::try_from(i32::from_be_bytes(*field)).unwrap_or(0)))
    }
}

/// The moment at which a request may be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteTiming {
    Now,
    At(Instant),
    /// After the next response or the next change of the SASL session.
    AfterResponse,
    /// The SASL session is over.
    Never,
}

/// The mute state of one connection. In the methods, `in_flight` lists the requests that were written and
/// have no response yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct Mute {
    /// The end of the latest mute. It may be in the past.
    until: Option<Instant>,
    /// The throttle time of the latest response that had the field.
    throttle: Duration,
}

impl Mute {
    pub(super) fn record(&mut self, now: Instant, throttle: Duration) {
        self.throttle = throttle;
        if !throttle.is_zero() {
            self.until = Some(now + throttle);
        }
    }

    /// Makes the mute last at least until `until`.
    pub(super) fn extend_to(&mut self, until: Option<Instant>) {
        self.until = self.until.max(until);
    }

    pub(super) fn until(&self, now: Instant) -> Option<Instant> {
        self.until.filter(|until| *until > now)
    }

    pub(super) fn write_timing(
        &self,
        now: Instant,
        kind: RequestKind,
        mut in_flight: impl Iterator<Item = RequestKind>,
    ) -> WriteTiming {
        if let Some(until) = self.until(now) {
            return WriteTiming::At(until);
        }
        // The caller of a Produce request decides about pipelining, because only it knows which batches are guarded.
        // It does not know about heartbeats.
        if kind.is_produce && in_flight.any(|ahead| ahead.is_heartbeat) {
            return WriteTiming::AfterResponse;
        }
        if !kind.is_write || kind.is_produce {
            return WriteTiming::Now;
        }
        let cost = |ahead: RequestKind| match ahead.quota {
            Quota::None => 0,
            Quota::Request => 1,
            Quota::Unbounded => THROTTLED_AHEAD_MAX + 1,
        };
        if in_flight.map(cost).sum::<usize>() > THROTTLED_AHEAD_MAX {
            WriteTiming::AfterResponse
        } else {
            WriteTiming::Now
        }
    }

    /// Returns a later deadline for a request whose deadline has passed, if the mute explains the delay.
    ///
    /// A timeout closes the connection, which would hide the outcome of a write in its socket. Without such a write,
    /// closing is harmless and frees a shared connection. A Produce request always waits, in order to obey the quota.
    pub(super) fn extended_deadline(
        &self,
        now: Instant,
        (kind, timeout): (RequestKind, Duration),
        mut in_flight: impl Iterator<Item = RequestKind>,
    ) -> Option<Instant> {
        let deadline = self.until? + timeout;
        (deadline > now && (kind.is_produce || in_flight.any(|kind| kind.is_write))).then_some(deadline)
    }

    /// Returns the time until which a quota may keep the broker from reading the last write request in
    /// flight.
    ///
    /// Each request ahead of that write can cause another mute, which is assumed to be as long as the latest
    /// one.
    pub(super) fn unread_until(
        &self,
        now: Instant,
        in_flight: impl Iterator<Item = RequestKind>,
    ) -> Option<Instant> {
        let (ahead, _) = (0u32..).zip(in_flight).filter(|(_, kind)| kind.is_write).last()?;
        Some(self.until?.max(now) + self.throttle * ahead).filter(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, once, repeat_n};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn kind(key: ApiKey) -> RequestKind {
        RequestKind::of(key as i16)
    }

    fn muted(now: Instant, throttle: Duration) -> Mute {
        let mut mute = Mute::default();
        mute.record(now, throttle);
        mute
    }

    #[test]
    fn the_throttle_time_is_read_where_each_response_has_it() {
        let ms = |ms| Some(Duration::from_millis(ms));
        let body = [0, 0, 0, 1, 7, 0, 0, 0, 9];
        assert_eq!(kind(ApiKey::Produce).throttle_time(&body, false), ms(9));
        assert_eq!(kind(ApiKey::Produce).throttle_time(&[0, 1, 0, 0, 0, 9, 1, 30, 1, 0], true), ms(9));
        assert_eq!(kind(ApiKey::OffsetCommit).throttle_time(&body, false), ms(1));
        assert_eq!(kind(ApiKey::Metadata).throttle_time(&body, true), ms(263));
        assert_eq!(kind(ApiKey::WriteTxnMarkers).throttle_time(&body, true), None);
        assert_eq!(kind(ApiKey::Fetch).throttle_time(&[255; 4], false), ms(0));
        assert_eq!(kind(ApiKey::Fetch).throttle_time(&[1], false), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_behind_requests_that_can_cause_a_long_mute() {
        let (now, mute) = (Instant::now(), Mute::default());
        let commit =
            |ahead, count| mute.write_timing(now, kind(ApiKey::OffsetCommit), repeat_n(kind(ahead), count));
        assert_eq!(commit(ApiKey::Fetch, 1), WriteTiming::AfterResponse);
        assert_eq!(commit(ApiKey::CreateTopics, 1), WriteTiming::AfterResponse);
        assert_eq!(commit(ApiKey::OffsetCommit, 8), WriteTiming::Now);
        assert_eq!(commit(ApiKey::Metadata, 9), WriteTiming::AfterResponse);
        assert_eq!(commit(ApiKey::WriteTxnMarkers, 60), WriteTiming::Now);
        assert_eq!(
            mute.write_timing(now, kind(ApiKey::Metadata), once(kind(ApiKey::Fetch))),
            WriteTiming::Now
        );
    }

    #[tokio::test(start_paused = true)]
    async fn each_pipelined_request_extends_the_unread_time_by_one_mute() {
        let now = Instant::now();
        let mute = muted(now, MINUTE);
        let unread = |at, count| mute.unread_until(at, repeat_n(kind(ApiKey::Produce), count));
        assert_eq!(
            [0, 1, 3].map(|count| unread(now, count)),
            [None, Some(now + MINUTE), Some(now + 3 * MINUTE)]
        );
        let later = now + 2 * MINUTE;
        assert_eq!([unread(later, 1), unread(later, 2)], [None, Some(later + MINUTE)]);
        assert_eq!(mute.unread_until(now, once(kind(ApiKey::Metadata))), None);
        assert_eq!(mute.write_timing(now, kind(ApiKey::Metadata), empty()), WriteTiming::At(now + MINUTE));
    }
}
