//! The appender's handling of a connection that the broker has muted because of a quota.

use std::time::Duration;

use tokio::time::Instant;

use super::AppenderTask;

/// A throttle time of at least this length is logged and shown with the partitions that wait for it.
const LONG_MUTE: Duration = Duration::from_secs(5);

impl AppenderTask {
    /// Returns true if the quota rules allow another request behind those in flight.
    pub(super) fn may_pipeline(&self) -> bool {
        self.pipelining.allows(Instant::now(), self.in_flight_bytes())
    }

    pub(super) fn record_throttle(&mut self, now: Instant, bytes: usize, throttle: Duration) {
        self.pipelining.record_response(now, bytes, throttle);
        self.backlog_pacer.record_throttle(now, throttle);
        if throttle < LONG_MUTE {
            return;
        }
        let broker = self.broker.id;
        let throttle_ms = throttle.as_millis() as i64;
        tracing::warn!(
            broker,
            throttle_ms,
            "a destination broker has muted the connection because of a quota"
        );
        self.long_mute_until_ms = self.clock.now_ms() + throttle_ms;
        for entry in self.queues.values() {
            entry.stats.throttle.set_mute(broker, self.long_mute_until_ms);
        }
    }
}
