//! A small part of a link's credit serves live partitions while backlogs hold the rest (ADR 34).

use kafka::net::frame;

use super::{BrokerCredit, CreditPool, CreditReservation, IDLE_FETCH_BYTES_MIN, MIB};
use crate::pipeline::memory::MemoryUse;

/// One destination broker's half holds a batch of Kafka's default maximum size.
const RESERVE_BYTES: usize = 2 * MIB;
/// A smaller credit cannot spare the reserve.
const LINK_BYTES_MIN: usize = 16 * RESERVE_BYTES;
/// One fetch takes this fraction of what is free, so that many fetchers find room.
const FREE_DIVISOR: usize = 4;

pub(super) fn bytes_of(link_bytes_max: usize) -> usize {
    if link_bytes_max >= LINK_BYTES_MIN { RESERVE_BYTES } else { 0 }
}

impl BrokerCredit {
    /// Takes credit for one response from the reserve. Returns it with the bytes that the fetch may request.
    pub fn try_reserve_for_live(&self) -> Option<(CreditReservation, usize)> {
        let credit = Self {
            link: self.link_live_reserve.clone(),
            broker: self.broker_live_reserve.clone(),
            ..self.clone()
        };
        let free_of = |pool: &CreditPool| pool.bytes_max - pool.in_use_bytes();
        let free_bytes = free_of(&credit.link).min(free_of(&credit.broker)).min(self.memory.unused_bytes());
        let bytes = (free_bytes / FREE_DIVISOR).max(IDLE_FETCH_BYTES_MIN);
        let frame = credit.try_take(frame::retained_bytes(bytes), MemoryUse::Frame)?;
        Some((CreditReservation { credit, frame }, bytes))
    }
}
