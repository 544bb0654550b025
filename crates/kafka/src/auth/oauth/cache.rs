//! Caches tokens and other credentials that expire, and renews them ahead of time.
//!
//! Each key has at most one request in flight. A value is renewed in the background for as long as callers
//! use it, and it is served while renewal fails. A caller waits only if the value is missing or about to expire.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::auth::http::HttpError;
use crate::config::oauth::TIMEOUT_DEFAULT;

/// The limit for the keys of one cache. The key that was used least recently is dropped first.
const ENTRIES_MAX: usize = 1024;

/// The share of its lifetime after which a value is renewed. A SASL session is renewed after a larger share,
/// so the next session finds a new token.
const RENEW_PERCENT: u32 = 65;
/// The share of its lifetime after which a value is about to expire.
const SPENT_PERCENT: u32 = 90;
/// A value that claims a longer lifetime is renewed as if it had this lifetime.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The longest wait for a better value while one that is about to expire is still valid.
const BETTER_VALUE_WAIT: Duration = Duration::from_secs(1);

/// The time that a renewal may take beyond the limit of one request. It covers the retries.
const RENEWAL_MARGIN: Duration = Duration::from_secs(3);
/// The pauses between the attempts of one renewal.
const RETRY_PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(200), Duration::from_millis(400)];
/// No retry starts later than this after the start of the renewal.
const RETRY_WINDOW: Duration = Duration::from_secs(2);

/// The pause after a renewal. It doubles with each consecutive failure or refusal.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The future of one attempt. It yields the value and its remaining lifetime.
pub type FetchFuture<V> = Pin<Box<dyn Future<Output = Result<(V, Duration), HttpError>> + Send>>;

/// Starts one attempt to get a new value.
pub type Fetch<V> = Arc<dyn Fn() -> FetchFuture<V> + Send + Sync>;

/// The way in which the value of one key is renewed.
#[derive(Clone)]
pub struct Renewal<V> {
    pub fetch: Fetch<V>,
    /// The time limit of one request of `fetch`.
    pub request_timeout: Duration,
    /// True if the last value is served for as long as no other can be fetched, even if it has expired or a broker
    /// has refused it.
    pub keeps_last_value: bool,
}

impl<V> Renewal<V> {
    pub fn new(fetch: Fetch<V>) -> Self {
        Self { fetch, request_timeout: TIMEOUT_DEFAULT, keeps_last_value: false }
    }

    fn timeout(&self) -> Duration {
        self.request_timeout + RENEWAL_MARGIN
    }
}

type Entries<K, V> = Vec<(K, Arc<Slot<V>>)>;

/// A cache whose clones share their entries. A key must identify every credential that its value was fetched
/// with, so that a config without these credentials cannot get the value.
pub struct Cache<K, V> {
    /// The entries, with the most recently used one last.
    entries: Arc<Mutex<Entries<K, V>>>,
}

impl<K, V> Clone for Cache<K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone() }
    }
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self { entries: Arc::default() }
    }
}

struct Slot<V> {
    state: Mutex<State<V>>,
    /// Signals the end of each renewal.
    renewed: watch::Sender<()>,
}

struct State<V> {
    held: Option<Held<V>>,
    /// The error of the last renewal, if it failed.
    error: Option<HttpError>,
    /// The number of consecutive failed renewals.
    failures: u32,
    /// The number of values that were refused since a broker last accepted one.
    refusals: u32,
    /// No renewal starts before this time.
    paused_until: Instant,
    /// True if a caller has asked for the value since the last renewal ended.
    is_used: bool,
    is_renewing: bool,
    task: Option<AbortHandle>,
    /// The task's renewal. Each caller replaces it, because the caller has read the newest credentials. The
    /// reference is weak because a fetch holds the cache.
    renewal: Weak<Mutex<Renewal<V>>>,
}

struct Held<V> {
    value: V,
    renew_at: Instant,
    spent_at: Instant,
    expires_at: Instant,
    is_refused: bool,
}

impl<K: PartialEq + Clone, V: Clone + Send + 'static> Cache<K, V> {
    /// Returns a usable value for `key`. It runs `renewal` now or later to get a new value.
    ///
    /// # Errors
    /// Returns the error of the last renewal if no usable value is left.
    pub async fn get(&self, key: &K, renewal: Renewal<V>) -> Result<V, HttpError> {
        let slot = self.slot(key);
        let mut renewed = slot.renewed.subscribe();
        let wait = {
            let (mut state, now) = (slot.state.lock(), Instant::now());
            state.is_used = true;
            // A task also ends when its runtime shuts down.
            state.is_renewing &= state.task.as_ref().is_some_and(|task| !task.is_finished());
            if !state.is_renewing && state.next_renewal() <= now {
                state.is_renewing = true;
                let shared = Arc::new(Mutex::new(renewal.clone()));
                state.renewal = Arc::downgrade(&shared);
                let task = tokio::spawn(keep_fresh(Arc::downgrade(&slot), shared));
                if let Some(sleeping) = state.task.replace(task.abort_handle()) {
                    sleeping.abort();
                }
            } else if let Some(shared) = state.renewal.upgrade() {
                *shared.lock() = renewal.clone();
            }
            state.wait(now, &renewal)
        };
        if let Some(wait) = wait {
            // After a timeout, the state decides between the old value and an error.
            let _ = tokio::time::timeout(wait, renewed.changed()).await;
        }
        let mut state = slot.state.lock();
        state.is_used = true;
        match &state.held {
            Some(held) if renewal.keeps_last_value => Ok(held.value.clone()),
            _ => state.result(Instant::now()),
        }
    }

    /// Returns the last value of `key`, and the error of the last renewal if that renewal failed.
    pub fn last(&self, key: &K) -> (Option<V>, Option<HttpError>) {
        let slot = self.slot(key);
        let state = slot.state.lock();
        (state.held.as_ref().map(|held| held.value.clone()), state.error.clone())
    }

    /// Records a broker's verdict on the value for which `is_same` returns true. A refused value is replaced
    /// at the next call of [`get`](Self::get). Repeated refusals slow the renewals down, because they show that
    /// a new value does not help.
    pub fn report(&self, key: &K, is_same: impl FnOnce(&V) -> bool, is_accepted: bool) {
        let slot = self.slot(key);
        let state = &mut *slot.state.lock();
        let Some(held) = state.held.as_mut().filter(|held| is_same(&held.value)) else { return };
        if is_accepted {
            (held.is_refused, state.refusals) = (false, 0);
        } else if !held.is_refused {
            held.is_refused = true;
            if state.error.is_none() {
                let pause = state.refusals.checked_sub(1).map_or(Duration::ZERO, pause_after);
                state.paused_until = Instant::now() + pause;
            }
            state.refusals = state.refusals.saturating_add(1);
        }
    }

    fn slot(&self, key: &K) -> Arc<Slot<V>> {
        let mut entries = self.entries.lock();
        let entry = match entries.iter().rposition(|(known, _)| known == key) {
            Some(index) => entries.remove(index),
            None => (key.clone(), Arc::new(Slot::new())),
        };
        if entries.len() >= ENTRIES_MAX {
            entries.remove(0);
        }
        let slot = entry.1.clone();
        entries.push(entry);
        slot
    }
}

impl<V> Slot<V> {
    fn new() -> Self {
        let state = State {
            held: None,
            error: None,
            failures: 0,
            refusals: 0,
            paused_until: Instant::now(),
            is_used: false,
            is_renewing: false,
            task: None,
            renewal: Weak::new(),
        };
        Self { state: Mutex::new(state), renewed: watch::Sender::new(()) }
    }
}

impl<V> Drop for Slot<V> {
    fn drop(&mut self) {
        if let Some(task) = &self.state.get_mut().task {
            task.abort();
        }
    }
}

impl<V: Clone> State<V> {
    fn next_renewal(&self) -> Instant {
        let held = self.held.as_ref().filter(|held| !held.is_refused);
        held.map_or(self.paused_until, |held| held.renew_at.max(self.paused_until))
    }

    /// Returns how long a caller waits for the renewal in progress, or `None` if it does not wait.
    fn wait(&self, now: Instant, renewal: &Renewal<V>) -> Option<Duration> {
        match self.held.as_ref().filter(|held| !held.is_refused && now < held.expires_at) {
            _ if !self.is_renewing => None,
            Some(held) if now < held.spent_at || self.error.is_some() => None,
            Some(held) => Some(BETTER_VALUE_WAIT.min((held.expires_at - now) / 2)),
            None if renewal.keeps_last_value && self.held.is_some() && self.error.is_some() => {
                Some(BETTER_VALUE_WAIT)
            }
            None => Some(renewal.timeout() + BETTER_VALUE_WAIT),
        }
    }

    /// Returns the value or the reason why there is none. A refused value is served only in the pause before
    /// its replacement, so that the caller gets the broker's own message.
    fn result(&self, now: Instant) -> Result<V, HttpError> {
        match (self.held.as_ref().filter(|held| now < held.expires_at), &self.error) {
            (Some(held), error) if !held.is_refused || error.is_none() => Ok(held.value.clone()),
            (_, Some(error)) => Err(error.clone()),
            (_, None) => Err(HttpError::transient("the credentials expired before they could be used")),
        }
    }

    fn record(&mut self, now: Instant, result: Result<(V, Duration), HttpError>) {
        (self.is_renewing, self.is_used) = (false, false);
        match result {
            Ok((value, lifetime)) => {
                let after = |percent: u32| now + lifetime.min(LIFETIME_MAX) * percent / 100;
                self.held = Some(Held {
                    value,
                    renew_at: after(RENEW_PERCENT),
                    spent_at: after(SPENT_PERCENT),
                    expires_at: after(100),
                    is_refused: false,
                });
                (self.error, self.failures, self.paused_until) = (None, 0, now + PAUSE_MIN);
            }
            Err(error) => {
                if self.error.is_none() && self.held.is_some() {
                    tracing::warn!(%error, "cannot renew the credentials for a cluster before they expire");
                }
                self.paused_until = now + pause_after(self.failures).max(error.retry_after);
                (self.error, self.failures) = (Some(error), self.failures.saturating_add(1));
            }
        }
    }

    /// Returns true if the background task starts another renewal. After a failure it continues until the old
    /// value expires.
    fn is_wanted(&self, now: Instant) -> bool {
        match (&self.held, &self.error) {
            (Some(held), Some(_)) => now < held.expires_at,
            (Some(_), None) => self.is_used,
            (None, _) => false,
        }
    }
}

fn pause_after(failures: u32) -> Duration {
    (PAUSE_MIN * 2u32.pow(failures.min(8))).min(PAUSE_MAX)
}

/// Renews the value now, and again whenever it is due, until it is no longer used.
async fn keep_fresh<V: Clone>(slot: Weak<Slot<V>>, shared: Arc<Mutex<Renewal<V>>>) {
    loop {
        let renewal = shared.lock().clone();
        let timeout = renewal.timeout();
        let result = tokio::time::timeout(timeout, fetch_with_retries(&renewal.fetch)).await;
        let result = result.unwrap_or_else(|_| {
            Err(HttpError::transient(format!("no credentials were received within {timeout:?}")))
        });
        let due = {
            let Some(slot) = slot.upgrade() else { return };
            let mut state = slot.state.lock();
            state.record(Instant::now(), result);
            slot.renewed.send_replace(());
            state.next_renewal()
        };
        tokio::time::sleep_until(due).await;
        let Some(slot) = slot.upgrade() else { return };
        let mut state = slot.state.lock();
        if state.is_renewing || !state.is_wanted(Instant::now()) {
            return;
        }
        state.is_renewing = true;
    }
}

async fn fetch_with_retries<V>(fetch: &Fetch<V>) -> Result<(V, Duration), HttpError> {
    let started = Instant::now();
    for pause in RETRY_PAUSES {
        let retry_after = match fetch().await {
            Err(error) if error.is_transient && started.elapsed() + error.retry_after < RETRY_WINDOW => {
                error.retry_after
            }
            result => return result,
        };
        tokio::time::sleep(pause.max(retry_after)).await;
    }
    fetch().await
}

#[cfg(test)]
mod tests;
