//! The few brokers that a client asks for metadata, as a pure value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::Slot;

/// Three brokers give a majority, and bound the connections and requests in a cluster of any size.
const MEMBERS_MAX: usize = 3;

/// In a larger cluster one member is replaced this often, because all members could be in one isolated zone.
const ROTATE_EVERY: Duration = Duration::from_secs(5);

/// One broker of the panel.
pub(super) struct Member {
    pub broker: i32,
    pub address: Arc<str>,
    /// Carries only Metadata requests, so a request that times out closes nothing else.
    pub connection: Slot,
    /// False after a request failed or a caller stopped waiting for it, until the broker answers again.
    is_responsive: AtomicBool,
}

impl Member {
    pub fn is_responsive(&self) -> bool {
        self.is_responsive.load(Ordering::Relaxed)
    }

    pub fn set_responsive(&self, is_responsive: bool) {
        self.is_responsive.store(is_responsive, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(super) struct Panel {
    /// The longest-serving member comes first. Each request in flight holds a clone of its member.
    members: Vec<Arc<Member>>,
    /// The broker that gave the newest response.
    pub trusted: Option<i32>,
    last_added: Option<i32>,
    rotated_at: Option<Instant>,
}

impl Panel {
    /// Updates the members from the brokers that the newest response lists. A single broker needs no panel.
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
                self.members.push(Arc::new(Member {
                    broker,
                    address,
                    connection: Slot::default(),
                    is_responsive,
                }));
                self.last_added = Some(broker);
            }
        }
    }

    /// Returns the members to ask. An unresponsive member gets one request at a time.
    pub fn to_ask(&self) -> Vec<Arc<Member>> {
        let is_idle = |member: &Arc<Member>| Arc::strong_count(member) == 1;
        self.members.iter().filter(|member| member.is_responsive() || is_idle(member)).cloned().collect()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixture::response;

    fn update(panel: &mut Panel, brokers: &[i32], now: Instant) -> Vec<i32> {
        panel.update(&response(brokers, None).brokers, now);
        panel.to_ask().iter().map(|member| member.broker).collect()
    }

    #[test]
    fn the_members_follow_the_broker_list() {
        let (mut panel, now) = (Panel::default(), Instant::now());
        assert_eq!(update(&mut panel, &[1, 2, 3, 4], now), [1, 2, 3]);
        assert_eq!(update(&mut panel, &[2, 3, 4], now), [2, 3, 4]);
        assert_eq!(update(&mut panel, &[2, 3, 4], now + ROTATE_EVERY), [2, 3, 4]);
        assert!(update(&mut panel, &[2], now).is_empty());
    }

    #[test]
    fn every_broker_of_a_large_cluster_gets_a_turn_and_the_trusted_one_stays() {
        let (mut panel, start) = (Panel { trusted: Some(1), ..Panel::default() }, Instant::now());
        let turns =
            [0, 0, 1, 2, 3].map(|turn| update(&mut panel, &[1, 2, 3, 4, 5], start + ROTATE_EVERY * turn));
        assert_eq!(turns, [[1, 2, 3], [1, 2, 3], [1, 3, 4], [1, 4, 5], [1, 5, 2]]);
    }

    #[test]
    fn an_unresponsive_member_gets_one_request_at_a_time_and_is_replaced_first() {
        let (mut panel, now) = (Panel::default(), Instant::now());
        update(&mut panel, &[1, 2, 3, 4], now);
        let in_flight = panel.to_ask();
        in_flight[1].set_responsive(false);
        assert_eq!(update(&mut panel, &[1, 2, 3, 4], now), [1, 3]);
        drop(in_flight);
        assert_eq!(update(&mut panel, &[1, 2, 3, 4], now), [1, 2, 3]);
        assert_eq!(update(&mut panel, &[1, 2, 3, 4], now + ROTATE_EVERY), [1, 3, 4]);
    }
}
