//! Chooses the few brokers that a client polls for metadata. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::ConnectionSlot;

/// Three brokers are enough for a majority. The limit bounds the connections and requests in a cluster of any
/// size.
const MEMBERS_MAX: usize = 3;

/// In a larger cluster one member is replaced this often, because all members could be in one isolated zone.
const ROTATE_EVERY: Duration = Duration::from_secs(5);

/// One broker of the poll set.
pub(super) struct PolledBroker {
    pub broker: i32,
    pub address: Arc<str>,
    /// A connection that carries only Metadata requests, so that a timeout does not fail any other request.
    pub connection: ConnectionSlot,
    /// The flag is cleared when a request fails or a caller stops waiting for it, and set when the broker
    /// responds again.
    is_responsive: AtomicBool,
}

impl PolledBroker {
    pub fn is_responsive(&self) -> bool {
        self.is_responsive.load(Ordering::Relaxed)
    }

    pub fn set_responsive(&self, is_responsive: bool) {
        self.is_responsive.store(is_responsive, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(super) struct PollSet {
    /// The members, oldest first. Each request in flight holds a clone of its member.
    members: Vec<Arc<PolledBroker>>,
    /// The broker that gave the newest response.
    pub trusted: Option<i32>,
    last_added: Option<i32>,
    rotated_at: Option<Instant>,
}

impl PollSet {
    /// Updates the members from the brokers that the newest response lists. The set stays empty in a cluster
    /// with a single broker.
    pub fn update(&mut self, brokers: &BTreeMap<i32, Arc<str>>, now: Instant) {
        if brokers.len() < 2 {
            *self = Self::default();
            return;
        }
        self.members.retain(|member| brokers.get(&member.broker) == Some(&member.address));
        self.trusted = self.trusted.filter(|broker| brokers.contains_key(broker));
        let is_due = now >= *self.rotated_at.get_or_insert(now) + ROTATE_EVERY;
        let mut retired = None;
        if is_due && brokers.len() > MEMBERS_MAX && self.members.len() == MEMBERS_MAX {
            self.rotated_at = Some(now);
            let others = self.members.iter().filter(|member| Some(member.broker) != self.trusted);
            retired = others.min_by_key(|member| member.is_responsive()).map(|member| member.broker);
            self.members.retain(|member| Some(member.broker) != retired);
        }
        let (earlier, later): (Vec<_>, Vec<_>) =
            brokers.iter().partition(|(broker, _)| Some(**broker) <= self.last_added);
        for (&broker, address) in later.into_iter().chain(earlier) {
            let is_member = self.members.iter().any(|member| member.broker == broker);
            if self.members.len() < MEMBERS_MAX && !is_member && Some(broker) != retired {
                let (address, is_responsive) = (address.clone(), AtomicBool::new(true));
                self.members.push(Arc::new(PolledBroker {
                    broker,
                    address,
                    connection: ConnectionSlot::default(),
                    is_responsive,
                }));
                self.last_added = Some(broker);
            }
        }
    }

    /// Returns the members to poll. An unresponsive member gets one request at a time.
    pub fn members_to_poll(&self) -> Vec<Arc<PolledBroker>> {
        let is_idle = |member: &Arc<PolledBroker>| Arc::strong_count(member) == 1;
        self.members.iter().filter(|member| member.is_responsive() || is_idle(member)).cloned().collect()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::metadata::fixture::response;

    fn update(poll_set: &mut PollSet, brokers: &[i32], now: Instant) -> Vec<i32> {
        poll_set.update(&response(brokers, None).brokers, now);
        poll_set.members_to_poll().iter().map(|member| member.broker).collect()
    }

    #[test]
    fn the_members_follow_the_broker_list() {
        let (mut poll_set, now) = (PollSet::default(), Instant::now());
        assert_eq!(update(&mut poll_set, &[1, 2, 3, 4], now), [1, 2, 3]);
        assert_eq!(update(&mut poll_set, &[2, 3, 4], now), [2, 3, 4]);
        assert_eq!(update(&mut poll_set, &[2, 3, 4], now + ROTATE_EVERY), [2, 3, 4]);
        assert!(update(&mut poll_set, &[2], now).is_empty());
    }

    #[test]
    fn rotation_reaches_every_broker_and_keeps_the_trusted_one() {
        let (mut poll_set, start) = (PollSet { trusted: Some(1), ..PollSet::default() }, Instant::now());
        let turns =
            [0, 0, 1, 2, 3].map(|turn| update(&mut poll_set, &[1, 2, 3, 4, 5], start + ROTATE_EVERY * turn));
        assert_eq!(turns, [[1, 2, 3], [1, 2, 3], [1, 3, 4], [1, 4, 5], [1, 5, 2]]);
    }

    #[test]
    fn an_unresponsive_member_gets_one_request_at_a_time_and_is_replaced_first() {
        let (mut poll_set, now) = (PollSet::default(), Instant::now());
        update(&mut poll_set, &[1, 2, 3, 4], now);
        let in_flight = poll_set.members_to_poll();
        in_flight[1].set_responsive(false);
        assert_eq!(update(&mut poll_set, &[1, 2, 3, 4], now), [1, 3]);
        drop(in_flight);
        assert_eq!(update(&mut poll_set, &[1, 2, 3, 4], now), [1, 2, 3]);
        assert_eq!(update(&mut poll_set, &[1, 2, 3, 4], now + ROTATE_EVERY), [1, 3, 4]);
    }
}
