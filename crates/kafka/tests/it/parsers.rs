//! Property tests of the parsers for external input. Valid input must round-trip unchanged. Damaged input
//! must give an error or a subset of the original data. `parser_memory.rs` measures the memory use.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka::ClientConfig;
use kafka::net::bounds_check;
use kafka::record::batch;
use kafka::record::filler::filler_batch;
use kafka::record::split::{self, AppendPath, Piece};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::{PARSERS, any_body, damage, damaged, parse};

/// This shows that each schema matches the codec field for field.
#[test]
fn a_valid_response_round_trips_in_every_version() {
    for parser in PARSERS.iter() {
        proptest!(ProptestConfig::with_cases(64), |(body in any_body(parser.shape, parser.version))| {
            let checked = bounds_check::check(&body, parser.shape, parser.version);
            prop_assert_eq!(checked, Ok(()), "{}", parser.name);
            let recoded = parse(parser, &body).expect("checked");
            prop_assert_eq!(recoded.as_ref(), Ok(&body), "{}", parser.name);
        });
    }
}

/// Builds consecutive batches from offset `base` on, as a broker would send them.
fn log(base: i64, counts: &[i32]) -> (Vec<u8>, Vec<(i64, Bytes)>) {
    let (mut bytes, mut batches, mut next) = (Vec::new(), Vec::new(), base);
    for count in counts {
        let out = filler_batch(next, *count, false).rewrite_header(7, 1, 0);
        let mut whole = [out.head, out.payload.clone()].concat();
        whole[0..8].copy_from_slice(&next.to_be_bytes());
        bytes.extend(whole);
        batches.push((next, out.payload));
        next += i64::from(*count);
    }
    (bytes, batches)
}

fn raw_batches_from(bytes: Vec<u8>, position: i64) -> Vec<(i64, Bytes)> {
    let raw = |piece: Piece| match piece {
        Piece::Batch(batch, AppendPath::Raw) => Some((batch.header.base_offset, batch.payload())),
        Piece::Batch(..) | Piece::Gap(_) | Piece::Padded(_) => None,
    };
    split::split(&bytes.into(), position, Vec::new()).pieces.into_iter().filter_map(raw).collect()
}

proptest! {
    #[test]
    fn splitting_returns_every_complete_batch_from_the_position_on(
        base in 0i64..1 << 40,
        counts in vec(1i32..50, 1..6),
        first in any::<prop::sample::Index>(),
        kept in 0.0..=1.0,
    ) {
        let (mut bytes, batches) = log(base, &counts);
        let ends: Vec<usize> = batches.iter().scan(0, |at, (_, payload)| {
            *at += batch::HEADER_BYTES + payload.len();
            Some(*at)
        }).collect();
        bytes.truncate((kept * bytes.len() as f64) as usize);
        let whole = ends.iter().filter(|end| **end <= bytes.len()).count();
        let first = first.index(batches.len());
        let wanted = if first < whole { batches[first..whole].to_vec() } else { Vec::new() };
        prop_assert_eq!(raw_batches_from(bytes, batches[first].0), wanted);
    }

    /// Wherever the damage is, no batch with changed records is returned. A damaged base offset can go
    /// unnoticed, because the CRC does not cover it.
    #[test]
    fn no_damaged_batch_is_returned(
        base in 0i64..1 << 40,
        counts in vec(1i32..50, 1..6),
        damages in vec(damage(), 1..3),
    ) {
        let (bytes, batches) = log(base, &counts);
        let starts: Vec<usize> = batches.iter().scan(0, |at, (_, payload)| {
            Some(std::mem::replace(at, *at + batch::HEADER_BYTES + payload.len()))
        }).collect();
        let damaged = damaged(bytes.clone(), &damages);
        let is_in_place = |at: &usize| damaged.get(*at..at + 8) == bytes.get(*at..at + 8);
        let in_place = starts.iter().all(is_in_place);
        for found in raw_batches_from(damaged.clone(), base) {
            let is_one = |written: &(i64, Bytes)| written.1 == found.1 && (!in_place || written.0 == found.0);
            prop_assert!(batches.iter().any(is_one), "a batch at {}", found.0);
        }
    }

    #[test]
    fn random_bytes_never_panic(bytes in vec(any::<u8>(), 0..400), position in any::<i64>()) {
        let _ = split::split(&bytes.clone().into(), position, Vec::new());
        let _ = batch::containing(&bytes.into(), position);
    }
}

const KEYS: [&str; 14] = [
    "bootstrap.servers",
    "client.id",
    "request.timeout.ms",
    "security.protocol",
    "sasl.mechanism",
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.key.password",
    "ssl.endpoint.identification.algorithm",
];
/// Every secret value contains this text. It must not appear in any message.
const SECRET: &str = "hunter2";

fn value_of(key: &'static str) -> BoxedStrategy<String> {
    let plain = prop_oneof![
        Just("SASL_SSL".to_owned()),
        Just("SASL_PLAINTEXT".to_owned()),
        Just("SSL".to_owned()),
        Just("PLAIN".to_owned()),
        Just("SCRAM-SHA-256".to_owned()),
        Just("PEM".to_owned()),
        Just("a:9092,[::1]:1".to_owned()),
        "\\PC{0,40}",
    ];
    let secret = prop_oneof![
        "\\PC{0,30}".prop_map(|text| format!("{text}{SECRET}")),
        "\\PC{0,30}".prop_map(|text| format!("{SECRET}{text}")),
        "[-BEGIN PRVATEKYC\\n=;\"']{0,60}".prop_map(|text| format!("{text}{SECRET}{text}")),
        Just(format!("a.PlainLoginModule required username=\"u\" password=\"{SECRET}\";")),
        Just(format!("-----BEGIN PRIVATE KEY-----{SECRET}-----END PRIVATE KEY-----")),
    ];
    match key.contains("jaas") || key.contains("password") || key.contains("keystore.key") {
        true => secret.boxed(),
        false => plain.boxed(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn any_client_config_is_accepted_or_rejected_by_key_without_leaking_a_secret(
        configs in vec((0..KEYS.len()).prop_flat_map(|at| (Just(KEYS[at]), value_of(KEYS[at]))), 0..8),
    ) {
        let configs: BTreeMap<String, String> = configs.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
        match ClientConfig::from_configs(&configs) {
            Ok(config) => prop_assert!(!format!("{config:?}").contains(SECRET), "{config:?}"),
            Err(error) => {
                prop_assert!(KEYS.contains(&&*error.key), "{error}");
                prop_assert!(!error.to_string().contains(SECRET), "{error}");
            }
        }
    }
}
