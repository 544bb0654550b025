//! Sizes fetches from the measured rate if the network to the source is slow.
//!
//! The first fetch has the full size, so a fast network loses nothing. A response that would take far too long is
//! abandoned, and later ones are sized to take a few seconds at most.

use std::time::Duration;

use kafka::net::connection::Transfer;

/// The time that a response should take. A round trip of 200 ms then leaves the network idle for 5 % of the time.
const RESPONSE_TIME: Duration = Duration::from_secs(4);
/// From a nearer source, a response takes this many round trips or this time, because the source's clients must wait for
/// it when they appear. It is not made smaller than this size for their sake.
const BRIEF_ROUND_TRIPS: u32 = 20;
const BRIEF_TIME_MIN: Duration = Duration::from_millis(300);
const BRIEF_BYTES_MIN: usize = 512 * 1024;
/// The rate of an arriving response counts after this time and this many round trips, when TCP's slow start is over.
const MEASURE_TIME: Duration = Duration::from_millis(1_500);
const MEASURE_ROUND_TRIPS: u32 = 12;
/// A response is abandoned if its rest would take longer than this, unless a fifth of it has arrived.
const REMAINING_TIME_MAX: Duration = Duration::from_secs(15);
/// The smallest size. The time of a smaller response says little about the rate.
const BYTES_MIN: usize = 32 * 1024;
/// One response raises the size to at most this many times its own, because traffic shapers let bursts pass.
const GROWTH_MAX: usize = 8;
/// A broker cuts the last batch off at the fetch size, and those bytes are fetched again. If fewer batches than
/// this fit, that wastes more than fetching one batch at a time.
const BATCHES_MIN: usize = 4;

/// What the responses of one fetch group have shown. It outlives a connection.
#[derive(Debug, Default)]
pub struct SlowNetwork {
    /// The bytes that arrive within the response time. `None` while the network has not been slow.
    bytes_max: Option<usize>,
    /// The mean size of the batches in the last response, or 0 if it is unknown.
    batch_bytes: usize,
}

pub fn bytes_per_second(transfer: &Transfer) -> usize {
    bytes_within(transfer, Duration::from_secs(1))
}

fn bytes_within(transfer: &Transfer, time: Duration) -> usize {
    (transfer.received_bytes as f64 * time.as_secs_f64() / transfer.duration().as_secs_f64().max(1e-6))
        as usize
}

impl SlowNetwork {
    /// Returns the size of the next response, or `None` if the network can carry `wanted` bytes.
    pub fn response_bytes(&self, wanted: usize) -> Option<usize> {
        let bytes_max = self.bytes_max.filter(|bytes_max| *bytes_max < wanted)?;
        Some(whole_batches(bytes_max, self.batch_bytes).min(wanted))
    }

    /// Returns true if the arriving response should be abandoned for smaller ones. That does not help if the
    /// response exceeds `requested_bytes` because of one large batch.
    pub fn should_abandon(
        &mut self,
        transfer: &Transfer,
        requested_bytes: usize,
        round_trip: Duration,
    ) -> bool {
        let is_too_slow = transfer.duration() >= MEASURE_TIME.max(round_trip * MEASURE_ROUND_TRIPS)
            && transfer.received_bytes < transfer.frame_bytes / 5
            && transfer.missing_bytes() > bytes_within(transfer, REMAINING_TIME_MAX).max(4 * BYTES_MIN)
            && transfer.frame_bytes < 2 * requested_bytes;
        if is_too_slow {
            self.bytes_max = Some(bytes_within(transfer, RESPONSE_TIME).max(BYTES_MIN));
        }
        is_too_slow
    }

    /// Adapts the size to a complete response with these `records`, one slice for each partition.
    pub fn on_response<'a>(
        &mut self,
        transfer: &Transfer,
        records: impl Iterator<Item = &'a [u8]>,
        wanted: usize,
        round_trip: Duration,
    ) {
        let brief_time = (round_trip * BRIEF_ROUND_TRIPS).max(BRIEF_TIME_MIN);
        let brief_bytes = bytes_within(transfer, brief_time).max(BRIEF_BYTES_MIN);
        let in_time = bytes_within(transfer, RESPONSE_TIME).min(brief_bytes);
        let measured = in_time.min(transfer.frame_bytes * GROWTH_MAX).max(BYTES_MIN);
        let is_slow = transfer.frame_bytes > in_time && transfer.frame_bytes >= BYTES_MIN;
        let bytes_max =
            if is_slow { Some(measured) } else { self.bytes_max.map(|known| known.max(measured)) };
        self.bytes_max = bytes_max.filter(|bytes_max| *bytes_max < wanted);
        self.batch_bytes = self.bytes_max.and_then(|_| mean_batch_bytes(records)).unwrap_or(0);
    }
}

/// Returns a fetch size near `bytes_max` that cuts off little of a batch. `batch_bytes` is 0 if it is unknown.
pub fn whole_batches(bytes_max: usize, batch_bytes: usize) -> usize {
    match bytes_max.checked_div(batch_bytes) {
        None => bytes_max,
        // A broker always returns the first batch whole (KIP-74).
        Some(..BATCHES_MIN) => 1,
        Some(batches) => batches * batch_bytes + batch_bytes / 16,
    }
}

pub fn mean_batch_bytes<'a>(records: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
    // A batch begins with its offset (8 bytes) and the length of its rest (4 bytes).
    let first_size = |rest: &[u8]| Some(12 + u32::from_be_bytes(*rest.get(8..)?.first_chunk()?) as usize);
    let mut bytes = 0usize;
    let mut batches = 0;
    for mut rest in records {
        while let Some(size) = first_size(rest).filter(|size| *size <= rest.len()) {
            bytes += size;
            batches += 1;
            rest = &rest[size..];
        }
    }
    bytes.checked_div(batches)
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const NEAR: Duration = Duration::from_millis(80);
    const WANTED: usize = 8_000_000;

    fn transfer(frame_bytes: usize, received_bytes: usize, ms: u64) -> Transfer {
        let now = Instant::now();
        Transfer {
            frame_bytes,
            received_bytes,
            first_byte_at: now,
            last_byte_at: now + Duration::from_millis(ms),
        }
    }

    /// Returns the next size after a response of `bytes` that took `ms`.
    fn over(
        round_trip: Duration,
        network: &mut SlowNetwork,
        bytes: usize,
        batch_bytes: usize,
        ms: u64,
    ) -> Option<usize> {
        let mut batch = vec![0; batch_bytes];
        batch[8..12].copy_from_slice(&(batch_bytes as u32 - 12).to_be_bytes());
        let records = batch.repeat(bytes / batch_bytes + 1);
        network.on_response(&transfer(bytes, bytes, ms), [&records[..bytes]].into_iter(), WANTED, round_trip);
        network.response_bytes(WANTED)
    }

    fn after(network: &mut SlowNetwork, bytes: usize, batch_bytes: usize, ms: u64) -> Option<usize> {
        over(Duration::from_millis(200), network, bytes, batch_bytes, ms)
    }

    #[test]
    fn a_near_source_sends_brief_responses() {
        let near = |bytes, ms| over(Duration::from_millis(1), &mut SlowNetwork::default(), bytes, 16_000, ms);
        assert_eq!(
            [near(WANTED, 250), near(WANTED, 2_000), near(WANTED, 8_000)],
            [None, Some(1_201_000), Some(513_000)]
        );
    }

    #[test]
    fn only_a_slow_response_limits_the_size_and_the_limit_ends_at_a_batch() {
        let network = &mut SlowNetwork::default();
        assert_eq!(network.response_bytes(WANTED), None);
        assert_eq!([after(network, WANTED, 16_000, 900), after(network, 500, 100, 9_000)], [None; 2]);
        assert_eq!(after(network, 1_000_000, 16_000, 8_000), Some(31 * 16_000 + 1_000));
        assert_eq!(after(network, 500_000, 300_000, 4_000), Some(1), "one batch at a time");
        assert_eq!(after(network, 500_000, 16_000, 1), Some(4_001_000));
        assert_eq!(after(network, 4_000_000, 16_000, 10), None, "the network has recovered");
    }

    #[test]
    fn a_response_is_abandoned_only_if_a_smaller_one_would_help() {
        let mut network = SlowNetwork::default();
        assert!(!network.should_abandon(&transfer(WANTED, 10_000, 100), WANTED, NEAR), "too early to tell");
        assert!(!network.should_abandon(&transfer(WANTED, 2_000_000, 2_000), WANTED, NEAR));
        assert!(
            !network.should_abandon(&transfer(WANTED, 250_000, 2_000), WANTED, 4 * NEAR),
            "TCP's slow start"
        );
        assert!(
            !network.should_abandon(&transfer(WANTED, WANTED / 2, 90_000), WANTED, NEAR),
            "too much would be lost"
        );
        assert!(network.should_abandon(&transfer(WANTED, 250_000, 2_000), WANTED, NEAR));
        assert_eq!(network.response_bytes(WANTED), Some(500_000));
        assert!(!network.should_abandon(&transfer(WANTED, 250_000, 2_000), 500_000, NEAR), "one large batch");
    }
}
