use std::time::Duration;

use super::model::{Kind, NEAR, SetUp, run};
use super::{BrokerControl, FLOOR_PART, Load, Traffic};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const SOURCE: SetUp = SetUp { source_growth: Some(0.0), ..NEAR };

#[test]
fn a_client_keeps_its_rate_and_latency_and_the_mirror_gets_the_rest() {
    for end in [NEAR, SOURCE] {
        for (bytes_per_second, load, nodes) in
            [(4e6, 0.3, 1), (4e6, 0.7, 1), (4e6, 0.7, 3), (20e6, 0.3, 3), (20e6, 0.7, 1)]
        {
            let set_up = SetUp { bytes_per_second, load, nodes, ..end };
            let outcome = run(set_up);
            let wait_max = if nodes == 1 { ms(10) } else { ms(20) };
            assert!(outcome.client_share > 0.99 && outcome.client_wait < wait_max, "{set_up:?}: {outcome:?}");
            assert!(outcome.mirror_part() > 0.8 * (1.0 - load), "{set_up:?}: {outcome:?}");
        }
    }
}

#[test]
fn more_nodes_and_a_long_path_take_no_more_from_a_client_that_needs_nearly_everything() {
    for (nodes, round_trip) in [(1, NEAR.round_trip), (3, NEAR.round_trip), (8, NEAR.round_trip), (3, ms(80))]
    {
        let outcome = run(SetUp { load: 0.9, nodes, round_trip, ..NEAR });
        assert!(outcome.client_share > 0.99, "{nodes} nodes: {outcome:?}");
    }
}

#[test]
fn a_client_that_appears_during_a_flood_catches_up_although_no_node_has_seen_an_empty_queue() {
    for end in [NEAR, SOURCE, SetUp { round_trip: ms(80), ..NEAR }] {
        for (bytes_per_second, nodes) in [(4e6, 3), (20e6, 1)] {
            let set_up =
                SetUp { kind: Kind::ShapedLine, was_idle: true, load: 0.9, bytes_per_second, nodes, ..end };
            let outcome = run(set_up);
            assert!(outcome.client_share > 0.99, "{set_up:?}: {outcome:?}");
        }
    }
}

#[test]
fn large_batches_of_several_nodes_do_not_starve_a_client() {
    for bytes_per_second in [4e6, 20e6] {
        let large = SetUp { kind: Kind::ShapedLine, batch_bytes: 1_000_000, ..NEAR };
        let outcome = run(SetUp { was_idle: true, load: 0.7, nodes: 3, bytes_per_second, ..large });
        assert!(outcome.client_share > 0.97, "{bytes_per_second}: {outcome:?}");
    }
}

#[test]
fn the_time_slices_of_a_throttled_disk_do_not_pass_for_jitter() {
    for (bytes_per_second, load, nodes) in [(4e6, 0.3, 1), (4e6, 0.7, 3), (20e6, 0.3, 3), (20e6, 0.7, 1)] {
        let set_up = SetUp { kind: Kind::ThrottledDisk, bytes_per_second, load, nodes, ..NEAR };
        let outcome = run(set_up);
        let wait_max = if load < 0.5 { ms(30) } else { ms(100) };
        assert!(outcome.client_share > 0.99 && outcome.client_wait < wait_max, "{set_up:?}: {outcome:?}");
    }
}

#[test]
fn a_first_copy_leaves_the_savings_of_a_readable_quota_and_then_takes_the_rest() {
    for (is_shared, rest) in [(true, 0.3), (false, 1.0)] {
        let kind = Kind::Quota { is_shared, is_readable: true };
        let outcome = run(SetUp { kind, was_idle: true, load: 0.7, nodes: 3, ..NEAR });
        assert!(outcome.client_wait < ms(10) && outcome.mirror_part() > 0.8 * rest, "{kind:?}: {outcome:?}");
    }
}

#[test]
fn a_client_keeps_its_rate_under_a_quota_that_the_nodes_must_estimate() {
    let kind = Kind::Quota { is_shared: true, is_readable: false };
    let outcome = run(SetUp { kind, was_idle: true, load: 0.3, ..NEAR });
    assert!(outcome.client_share > 0.99 && outcome.mirror_part() > 0.8 * 0.7, "{outcome:?}");
}

#[test]
fn the_jitter_of_busy_clients_bursts_does_not_excuse_a_lasting_queue() {
    let rate_beside = |client_rate: f64| {
        let mut control = BrokerControl::default();
        control.record_client_rate(Some(client_rate));
        for round in 0..200 {
            let latency = if round == 0 { ms(1) } else { ms(60 + round % 2 * 40) };
            control.record_probe(ms(round * 100), latency);
            control.on_produce_response(ms(round * 100), Load::new(16_000, 1, 16_384), latency);
        }
        control.bytes_per_second(ms(20_000))
    };
    let [busy, quiet] = [1e6, 1e3].map(rate_beside);
    assert!(busy < 40e3 && quiet > 200e3, "{busy} and {quiet} bytes a second");
}

#[test]
fn the_whole_fleet_keeps_a_twentieth_of_a_saturated_resource() {
    for nodes in [1, 3] {
        let outcome = run(SetUp { load: 1.2, nodes, ..NEAR });
        assert!((0.045..0.06).contains(&outcome.mirror_part()), "{nodes} nodes: {outcome:?}");
    }
}

#[test]
fn a_backlog_is_read_as_fast_as_it_grows_whatever_the_clients_need() {
    let outcome = run(SetUp { load: 0.9, source_growth: Some(0.4 * NEAR.bytes_per_second), ..NEAR });
    assert!((0.4..0.46).contains(&outcome.mirror_part()), "{outcome:?}");
}

#[test]
fn distance_jitter_and_large_batches_do_not_starve_a_mirror() {
    for (set_up, part_min) in [
        (SetUp { round_trip: ms(80), ..NEAR }, 0.5),
        (SetUp { round_trip: ms(80), ..SOURCE }, 0.5),
        (SetUp { round_trip: ms(80), jitter: ms(20), ..NEAR }, 0.15),
        (SetUp { jitter: ms(5), ..NEAR }, 0.15),
        (SetUp { jitter: ms(60), ..NEAR }, 0.15),
        (SetUp { broker_jitter: ms(10), bytes_per_second: 200e6, ..NEAR }, 0.15),
        (SetUp { batch_bytes: 1_000_000, ..NEAR }, 0.9),
    ] {
        let outcome = run(set_up);
        assert!(outcome.mirror_part() > part_min, "{set_up:?}: {outcome:?}");
    }
}

#[test]
fn a_second_fleet_starves_neither_the_client_nor_the_first_fleet() {
    let outcome = run(SetUp { load: 0.3, fleets: 2, ..NEAR });
    assert!(
        outcome.client_share > 0.99 && outcome.node_parts.iter().all(|part| *part > 2.0 * FLOOR_PART),
        "{outcome:?}"
    );
}

#[test]
fn a_node_that_alone_writes_to_a_broker_gets_all_of_its_quota() {
    let rate_beside = |other_nodes: f64| {
        let mut control = BrokerControl::default();
        control.count(1_100_000);
        control.on_throttle(ms(0), ms(1));
        let observed = Traffic { client_bytes: 0.0, mirror_bytes: 1.1e6 * (1.0 + other_nodes) };
        control.record_poll(ms(11_000), ms(11_000), Some(observed), 0.25);
        control.bytes_per_second(ms(11_000)) as u64 / 1_000
    };
    assert_eq!([0.0, 3.0].map(rate_beside), [89; 2], "nine tenths of its own 100 kB/s");
}
