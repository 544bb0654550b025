//! What a client's connections show without further requests: how far away the brokers are, and which of them owes a
//! response.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Client;
use crate::error::Error;
use crate::net::connection::{Connection, WeakConnection};

/// A healthy broker responds within this time from any region.
const DELAYED_AFTER: Duration = Duration::from_secs(2);
/// One status request asks for the delay once for each of thousands of topics.
const DELAY_VALID: Duration = Duration::from_millis(200);

/// The clients that [`Client::with_own_connections`] returns share this value.
#[derive(Default)]
pub(crate) struct Timings(Mutex<State>);

#[derive(Default)]
struct State {
    dials: Vec<Weak<PendingDial>>,
    connections: Vec<WeakConnection>,
    /// The shortest handshake or response of each address.
    round_trips: BTreeMap<Arc<str>, Duration>,
    last_delay: Option<(Instant, Option<String>)>,
}

/// A dial counts as pending until this value is dropped.
pub(super) struct PendingDial {
    address: Arc<str>,
    began: Instant,
}

impl Timings {
    pub(super) fn begin_dial(&self, address: Arc<str>) -> Arc<PendingDial> {
        let dial = Arc::new(PendingDial { address, began: Instant::now() });
        let mut state = self.0.lock();
        state.dials.retain(|other| other.strong_count() > 0);
        state.dials.push(Arc::downgrade(&dial));
        dial
    }

    pub(super) fn record_round_trip(&self, address: Arc<str>, time: Duration) {
        self.0.lock().record_round_trip(address, time);
    }

    pub(super) fn watch(&self, connection: &Connection) {
        let mut state = self.0.lock();
        state.connections.retain(WeakConnection::is_open);
        state.connections.push(connection.downgrade());
        if let Some(time) = connection.round_trip() {
            state.record_round_trip(connection.address().into(), time);
        }
    }

    pub(super) fn ignore(&self, connection: &Connection) {
        self.0.lock().connections.retain(|other| !other.is(connection));
    }
}

impl State {
    fn record_round_trip(&mut self, address: Arc<str>, time: Duration) {
        let shortest = self.round_trips.entry(address).or_insert(time);
        *shortest = time.min(*shortest);
    }

    fn longest_delay(&self, now: Instant) -> Option<String> {
        let dials =
            self.dials.iter().filter_map(Weak::upgrade).filter(|dial| now >= dial.began + DELAYED_AFTER);
        let dials =
            dials.map(|dial| (dial.began, format!("the connection to {} is not ready yet", dial.address)));
        let requests = self.connections.iter().filter_map(|connection| connection.delay(now, DELAYED_AFTER));
        requests.chain(dials).min().map(|(_, text)| text)
    }
}

impl Client {
    /// Describes the oldest request or dial that has waited for seconds. It leaves out the connections of
    /// [`Self::dial_broker`], on which a Fetch may wait on purpose.
    pub fn longest_delay(&self) -> Option<String> {
        let now = Instant::now();
        let mut state = self.inner.dialer.timings.0.lock();
        if state.last_delay.as_ref().is_none_or(|(at, _)| now >= *at + DELAY_VALID) {
            state.last_delay = Some((now, state.longest_delay(now)));
        }
        state.last_delay.as_ref()?.1.clone()
    }

    /// Returns the network's round trip to the nearest broker of the last metadata.
    pub fn distance(&self) -> Option<Duration> {
        let addresses: Vec<Arc<str>> = self.inner.brokers.lock().values().cloned().collect();
        self.distance_to(&addresses)
    }

    /// Returns the shortest TCP handshake or response of these addresses so far. A kernel completes a handshake however
    /// busy its broker is. The responses correct a handshake that this node has noticed late.
    pub fn distance_to(&self, addresses: &[Arc<str>]) -> Option<Duration> {
        let mut state = self.inner.dialer.timings.0.lock();
        let responses: Vec<_> = state.connections.iter().filter_map(WeakConnection::round_trip).collect();
        for (address, time) in responses {
            state.record_round_trip(address, time);
        }
        addresses.iter().filter_map(|address| state.round_trips.get(address)).min().copied()
    }

    /// Opens and closes a stream, so that [`Self::distance_to`] has one more handshake.
    ///
    /// # Errors
    /// Returns [`Error::Resolve`] or [`Error::Connect`].
    pub async fn sample_distance(&self, address: &Arc<str>) -> Result<(), Error> {
        self.inner.dialer.connect(address).await.map(drop)
    }
}
