//! Limits the rate of failed join attempts. After a few wrong secrets, a source is blocked for a short time.
//!
//! A source is an IPv4 address or an IPv6 /64 network. A limited number of sources are counted separately,
//! and all further sources share one counter. An attacker with many addresses gets proportionally more
//! guesses, which does not threaten a secret of 32 random bytes. Such an attacker can also delay joins from
//! sources that have no counter of their own.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use runtime::address::host_of;
use tokio::time::Instant;

/// The number of failures after which a source is blocked. It allows for typing mistakes but stops guessing.
const FAILURES_MAX: u32 = 10;

/// How long failures are counted, and also how long a source stays blocked.
const WINDOW: Duration = Duration::from_secs(10);

/// The number of sources that are counted separately. Each takes about 100 bytes.
const SOURCES_MAX: usize = 256;

/// The key of the counter that all further sources share.
const OVERFLOW_KEY: &str = "";

#[derive(Default)]
pub(crate) struct JoinRateLimiter(Mutex<BTreeMap<String, Window>>);

struct Window {
    started_at: Instant,
    failures: u32,
}

impl Window {
    fn has_expired(&self) -> bool {
        self.started_at.elapsed() >= WINDOW
    }
}

impl JoinRateLimiter {
    fn windows(&self) -> MutexGuard<'_, BTreeMap<String, Window>> {
        self.0.lock()
    }

    /// Returns how long the caller at `from` must wait before its next attempt, or `None` if it may try now.
    pub fn retry_after(&self, from: &str) -> Option<Duration> {
        let windows = self.windows();
        let window = windows.get(counter_key(&windows, &source_of(from)))?;
        let left = WINDOW.checked_sub(window.started_at.elapsed()).filter(|left| !left.is_zero());
        left.filter(|_| window.failures >= FAILURES_MAX)
    }

    pub fn record_failure(&self, from: &str) {
        let mut windows = self.windows();
        windows.retain(|_, window| !window.has_expired());
        let source = source_of(from);
        let key = counter_key(&windows, &source).to_owned();
        let now = Instant::now();
        let window = windows.entry(key).or_insert(Window { started_at: now, failures: 0 });
        window.failures += 1;
        if window.failures == FAILURES_MAX {
            window.started_at = now;
        }
    }
}

fn counter_key<'a>(windows: &BTreeMap<String, Window>, source: &'a str) -> &'a str {
    let counted = windows.values().filter(|window| !window.has_expired()).count();
    if windows.contains_key(source) || counted < SOURCES_MAX { source } else { OVERFLOW_KEY }
}

/// Returns the source for `address:port`. If the address is not an IP address, the source is the host part.
fn source_of(from: &str) -> String {
    match from.parse::<SocketAddr>().map(|address| address.ip().to_canonical()) {
        Ok(IpAddr::V4(address)) => address.to_string(),
        Ok(IpAddr::V6(address)) => {
            let [a, b, c, d, ..] = address.segments();
            format!("{a:x}:{b:x}:{c:x}:{d:x}")
        }
        Err(_) => host_of(from).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUESSER: &str = "192.0.2.1:4000";
    const ANOTHER: &str = "192.0.2.2:4000";

    fn guess(limiter: &JoinRateLimiter, from: &str) {
        (0..FAILURES_MAX).for_each(|_| limiter.record_failure(from));
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_is_blocked_temporarily_after_too_many_failures() {
        let limiter = JoinRateLimiter::default();
        for _ in 0..FAILURES_MAX {
            assert_eq!(limiter.retry_after(GUESSER), None);
            limiter.record_failure(GUESSER);
            tokio::time::advance(WINDOW / 20).await;
        }
        assert_eq!(
            limiter.retry_after("192.0.2.1:5000"),
            Some(WINDOW - WINDOW / 20),
            "the port does not matter"
        );
        assert_eq!(limiter.retry_after(ANOTHER), None, "other sources are not blocked");
        tokio::time::advance(WINDOW).await;
        assert_eq!(limiter.retry_after(GUESSER), None);
        limiter.record_failure(GUESSER);
        assert_eq!(limiter.retry_after(GUESSER), None, "the count restarts");
    }

    #[tokio::test(start_paused = true)]
    async fn an_ipv6_network_counts_as_one_source() {
        let limiter = JoinRateLimiter::default();
        for host in 0..u64::from(FAILURES_MAX) {
            limiter.record_failure(&format!("[2001:db8:0:1::{host:x}]:4000"));
        }
        assert!(limiter.retry_after("[2001:db8:0:1:ffff::1]:4000").is_some());
        assert_eq!(limiter.retry_after("[2001:db8:0:2::1]:4000"), None);
        guess(&limiter, GUESSER);
        assert!(
            limiter.retry_after("[::ffff:192.0.2.1]:4000").is_some(),
            "the same address on an IPv6 socket"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn sources_above_the_limit_share_one_counter() {
        let limiter = JoinRateLimiter::default();
        for n in 0..SOURCES_MAX + usize::try_from(FAILURES_MAX).expect("small") {
            assert_eq!(limiter.retry_after(&format!("n{n}:1")), None);
            limiter.record_failure(&format!("n{n}:1"));
        }
        assert_eq!(limiter.windows().len(), SOURCES_MAX + 1);
        assert!(limiter.retry_after("new:1").is_some());
        assert_eq!(limiter.retry_after("n0:1"), None);
        tokio::time::advance(WINDOW).await;
        assert_eq!(limiter.retry_after("new:1"), None);
        limiter.record_failure("new:1");
        assert_eq!(limiter.windows().len(), 1, "expired windows are removed");
    }
}
