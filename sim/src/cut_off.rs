//! The fault of a broker that has lost its controller. The nodes still reach it, and it answers their reads from its
//! stale state. Producers and consumers go on with the other brokers.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use kafka::config::CLIENT_ID_DEFAULT;

use crate::chance::Chance;
use crate::clusters::Side;
use crate::faults::{Ambush, Fault, Kind};
use crate::options::Options;
use crate::transactions::Transactions;

/// The share of seeds in which a broker is cut off at a random time.
const RANDOM_PERCENT: u64 = 20;
const RANDOM_LASTS_MS: RangeInclusive<u64> = 1_000..=30_000;

/// The share of seeds with stops in which a cut waits for a promotion.
const PROMOTIONS_PERCENT: u64 = 25;
/// The share of those seeds with nothing else that keeps a promotion waiting for longer than the cut lasts.
const UNDISTURBED_PERCENT: u64 = 60;
const AMBUSHES: usize = 2;
const AMBUSH_AFTER_MS: RangeInclusive<u64> = 0..=1_000;
/// Longer than a promotion's quiet time.
const AMBUSH_LASTS_MS: RangeInclusive<u64> = 16_000..=24_000;
const LONGER: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CutOff {
    pub side: Side,
    pub broker: i32,
    /// Selects a partition. The broker first becomes the leader of that partition's whole topic.
    pub leads: Option<u64>,
    /// The nodes are in the broker's zone, and reach no other broker of its cluster.
    pub with_nodes: bool,
    pub lasts: Duration,
}

impl CutOff {
    /// Cuts the broker off. `topic` is the topic that [`CutOff::leads`] selects.
    pub fn begin(&self, cluster: &broker::Cluster, topic: Option<&str>) {
        cluster.with(|state| {
            let Some(topic) = topic else { return };
            let mut index = 0;
            while let Some(partition) = state.partition_mut(topic, index) {
                partition.lead(self.broker);
                index += 1;
            }
        });
        cluster.cut_off_broker(self.broker, CLIENT_ID_DEFAULT);
    }
}

impl fmt::Display for CutOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = if self.with_nodes { ", and the nodes reach only that broker" } else { "" };
        write!(f, "{} loses its controller for {:?}{nodes}", self.side.host(self.broker), self.lasts)
    }
}

pub fn stage(options: &mut Options, chance: &mut Chance) {
    let milliseconds = |chance: &mut Chance, range| Duration::from_millis(chance.between(range));
    if chance.percent(RANDOM_PERCENT) {
        let side = if chance.percent(70) { Side::Source } else { Side::Destination };
        let at = milliseconds(chance, 1..=options.busy.as_millis() as u64);
        let (broker, lasts) = (chance.between(1..=3) as i32, milliseconds(chance, RANDOM_LASTS_MS));
        let kind = Kind::CutOff(CutOff { side, broker, leads: None, with_nodes: false, lasts });
        options.faults.push(Fault { at, kind });
    }
    if options.stops.wishes_percent == 0
        || options.round_trip.is_some()
        || !chance.percent(PROMOTIONS_PERCENT)
    {
        return;
    }
    // A promotion can lose records only if another broker takes over and producers keep writing.
    options.topics.iter_mut().for_each(|topic| topic.replication = 3);
    options.stops.quiet_from.clear();
    options.busy += LONGER;
    for _ in 0..AMBUSHES {
        let cut = CutOff {
            side: Side::Source,
            broker: chance.between(1..=3) as i32,
            leads: None,
            with_nodes: chance.percent(70),
            lasts: milliseconds(chance, AMBUSH_LASTS_MS),
        };
        options
            .stops
            .cut_offs
            .push(Ambush { after: milliseconds(chance, AMBUSH_AFTER_MS), kind: Kind::CutOff(cut) });
    }
    if chance.percent(UNDISTURBED_PERCENT) {
        remove_other_delays(options);
    }
}

/// Removes other faults, open transactions, consumer groups and prefixes to fill.
fn remove_other_delays(options: &mut Options) {
    options.faults.clear();
    options.ambushes.clear();
    options.hand_overs.clear();
    options.stops.loss = None;
    options.stops.only_promotes = true;
    options.pauses_link = false;
    options.transactions = Transactions::default();
    options.groups.clear();
    options
        .link_configs
        .retain(|key, _| !key.starts_with("consumer.offset.") && key != "mirror.start.offset.spec");
    options.topics.iter_mut().for_each(|topic| (topic.lost, topic.compacted) = (None, None));
}
