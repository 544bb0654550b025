use std::collections::BTreeSet;

use catalog::PartitionKey;
use data_path::status::load::{BrokerPair, LoadReading};
use data_path::support::fixture;

use super::meter::{LoadMeter, RATES_PER_HEARTBEAT_MAX, SAMPLE_INTERVAL};

/// Takes a sample of partitions that grow by 1,000 offsets of 1 kB a second, of which a tenth is copied.
fn sample(meter: &mut LoadMeter, number: u32, partitions: u32) {
    let now = SAMPLE_INTERVAL * number;
    let ms = now.as_millis() as i64;
    let reading = LoadReading {
        brokers: Some(BrokerPair { source: 1, destination: 1 }),
        appended_bytes: ms as u64 * 100,
        mirror_end: ms / 10,
        source_end: ms,
        source_end_at_ms: ms,
        waited_ms: ms,
        is_held: false,
        checking_ms: 0,
    };
    let mirror = fixture::link(&[]).key(&"orders".into());
    let readings =
        (0..partitions).map(|partition| (PartitionKey { mirror: mirror.clone(), partition }, reading));
    meter.sample(now, readings.collect(), &BTreeSet::new());
}

#[test]
fn the_growth_of_the_source_is_reported_once_however_little_is_copied() {
    let mut meter = LoadMeter::default();
    let mut reported = Vec::new();
    for number in 0..40 {
        sample(&mut meter, number, 1);
        reported.extend(meter.take_changes().into_iter().map(|(_, rate)| rate));
    }
    assert!(matches!(reported[..], [999_000..=1_001_000]), "{reported:?}");
    assert_eq!(meter.report().total.copied, 100_000);
    assert!(meter.report().total.is_falling_behind());
}

#[test]
fn a_new_coordinator_receives_all_rates_again_in_chunks() {
    let mut meter = LoadMeter::default();
    (0..4).for_each(|number| sample(&mut meter, number, 600));
    assert_eq!(meter.take_changes().len(), RATES_PER_HEARTBEAT_MAX);
    assert_eq!(meter.take_changes().len(), 600 - RATES_PER_HEARTBEAT_MAX);
    assert_eq!(meter.take_changes().len(), 0);
    meter.reset_reported();
    assert_eq!(meter.take_changes().len(), RATES_PER_HEARTBEAT_MAX);
}
