//! Differential testing of the embedded cluster against real Kafka. A sequence of requests is generated from
//! a seed and sent to both clusters in the same order. The responses are compared field by field, except for
//! the [allowed differences](allowed) and the [differences of Kafka 3.9](allowed_kafka_3). If the responses
//! differ, Kafka is right and the embedded broker must be fixed.
//!
//! This is the only part of the harness that may use the same protocol crate as Lockstep. The crate only
//! encodes and decodes messages here.

pub mod allowed;
pub mod allowed_kafka_3;
mod batches;
mod connection;
mod endpoints;
mod generate;
mod ids;
mod localise;
mod members;
mod model;
mod recording;
mod records;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fmt::Write as _;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::ApiKey;
use rand::SeedableRng;
use rand::rngs::StdRng;

use allowed::ResponseContext;
use connection::{Call, CallOutcome};
pub use endpoints::{EmbeddedEndpoint, Endpoint, RealEndpoint};
pub use generate::Versions;
use ids::Ids;
use model::ClusterModel;
pub use recording::{Recorder, Replayer};

pub const REQUESTS: usize = 50;
/// The limit on the printed length of a request, whose batches can have a megabyte.
const PRINTED_CHARS: usize = 6_000;
const DIFFERING_LINES: usize = 60;

/// The highest versions to test. Clients do not send later versions, or the sequences do not model their features.
const HIGHEST: &[(ApiKey, i16)] = &[
    // Only brokers send later versions.
    (ApiKey::AddPartitionsToTxn, 3),
    // From version 5, each transaction has its own epoch.
    (ApiKey::EndTxn, 4),
    // Version 6 adds prepared transactions.
    (ApiKey::InitProducerId, 5),
    (ApiKey::Metadata, 12),
];

/// One of a run's sequences.
#[derive(Clone, Copy, Debug)]
pub struct Sequence {
    pub seed: u64,
    pub number: u64,
    /// Prints each request and its response.
    pub traced: bool,
}

impl Sequence {
    /// Returns the prefix of the sequence's topic names and transactional ids.
    pub fn prefix(&self) -> String {
        format!("d{}-{}-", self.seed, self.number)
    }

    fn rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(1_000_003).wrapping_add(self.number))
    }
}

/// Returns the versions that both clusters support, for the APIs that sequences use.
pub fn common(reference: &Versions, subject: &Versions) -> Versions {
    let mut common = BTreeMap::new();
    for api in generate::kinds() {
        let (Some(here), Some(there)) = (reference.get(&(api as i16)), subject.get(&(api as i16))) else {
            continue;
        };
        let cap = HIGHEST.iter().find(|(capped, _)| *capped == api).map_or(i16::MAX, |(_, cap)| *cap);
        let range = (here.0.max(there.0), here.1.min(there.1).min(cap));
        if range.0 <= range.1 {
            common.insert(api as i16, range);
        }
    }
    common
}

/// Returns the APIs that sequences use and that `versions` lacks.
pub fn unsupported_apis(versions: &Versions) -> Vec<ApiKey> {
    generate::kinds().filter(|api| !versions.contains_key(&(*api as i16))).collect()
}

/// Runs one sequence. Without a subject, only the reference receives the requests. If the responses differ,
/// the error has all the details needed to investigate.
pub fn play(
    sequence: Sequence,
    versions: &Versions,
    reference: &mut dyn Endpoint,
    mut subject: Option<&mut dyn Endpoint>,
) -> Result<()> {
    let kafka_3 = reference.name().contains(" 3.");
    let mut world = ClusterModel::new(sequence.prefix(), reference.now_ms(), kafka_3);
    let mut rng = sequence.rng();
    let (mut known_here, mut known_there) = (Ids::default(), Ids::default());
    for number in 0..REQUESTS {
        let calls = generate::next_calls(&mut world, &mut rng, versions, number);
        let place = |call: &Call| {
            let Sequence { seed, number: sequence, .. } = sequence;
            format!("sequence {sequence} of seed {seed}, request {number}: {}", printed(&call.request))
        };
        let whole = || calls.iter().map(place).collect::<Vec<_>>().join("\nand ");
        let expected =
            call_endpoint(reference, &calls, &mut known_here, &world, kafka_3).with_context(whole)?;
        if sequence.traced {
            for (call, expected) in calls.iter().zip(&expected) {
                eprintln!("{}: version {}\n  {}", place(call), call.version, printed(expected));
            }
        }
        if let Some(subject) = &mut subject {
            let found =
                call_endpoint(*subject, &calls, &mut known_there, &world, kafka_3).with_context(whole)?;
            let mut both = calls.iter().zip(expected.iter().zip(&found));
            if let Some((call, (expected, found))) = both.find(|(_, (expected, found))| expected != found) {
                reference.clean_up(&world)?;
                bail!("{}", report(&whole(), call, expected, found, [reference.name(), subject.name()]));
            }
        }
        for (call, expected) in calls.iter().zip(&expected) {
            world.learn(call, expected);
        }
        for call in &calls {
            reference.settle(call, &world).with_context(whole)?;
            if let Some(subject) = &mut subject {
                subject.settle(call, &world).with_context(whole)?;
            }
        }
        if kafka_3 && calls.iter().any(allowed_kafka_3::forgets_groups) {
            let call = world.deletes_empty_groups();
            reference.call_all(std::slice::from_ref(&call)).with_context(whole)?;
            if let Some(subject) = &mut subject {
                subject.call_all(std::slice::from_ref(&call)).with_context(whole)?;
            }
        }
    }
    reference.clean_up(&world)
}

fn call_endpoint(
    end: &mut dyn Endpoint,
    calls: &[Call],
    ids: &mut Ids,
    world: &ClusterModel,
    kafka_3: bool,
) -> Result<Vec<CallOutcome>> {
    let own = calls.iter().cloned().map(|mut call| {
        localise::localise(&mut call.request, ids);
        call
    });
    let answers = end.call_all(&own.collect::<Vec<_>>())?;
    let now_ms = end.now_ms();
    let alike = answers.into_iter().zip(calls).map(|(answer, call)| match answer {
        CallOutcome::Response(response) => {
            let (request, prefix) = (&call.request, &*world.prefix);
            let old_epoch = world.has_old_epoch(request);
            let mut answering = ResponseContext { request, ids, now_ms, prefix, kafka_3, old_epoch };
            CallOutcome::Response(Box::new(allowed::normalize(*response, &mut answering)))
        }
        other => other,
    });
    Ok(alike.collect())
}

fn report(place: &str, call: &Call, expected: &CallOutcome, found: &CallOutcome, names: [&str; 2]) -> String {
    let mut out = format!("{place}: {:?} version {}\n", call.api, call.version);
    let _ = writeln!(out, "{}: {}", names[0], printed(expected));
    let _ = writeln!(out, "{}: {}", names[1], printed(found));
    let _ = writeln!(out, "what differs (- {}, + {}):", names[0], names[1]);
    for line in differing(&format!("{expected:#?}"), &format!("{found:#?}")).iter().take(DIFFERING_LINES) {
        let _ = writeln!(out, "  {line}");
    }
    out
}

/// Returns the lines that only one side has, in order. It uses the longest common subsequence.
fn differing(expected: &str, found: &str) -> Vec<String> {
    let (expected, found): (Vec<&str>, Vec<&str>) = (expected.lines().collect(), found.lines().collect());
    let width = found.len() + 1;
    let mut common = vec![0u32; (expected.len() + 1) * width];
    for here in (0..expected.len()).rev() {
        for there in (0..found.len()).rev() {
            common[here * width + there] = if expected[here] == found[there] {
                common[(here + 1) * width + there + 1] + 1
            } else {
                common[(here + 1) * width + there].max(common[here * width + there + 1])
            };
        }
    }
    let (mut here, mut there, mut lines) = (0, 0, Vec::new());
    while here < expected.len() || there < found.len() {
        if here < expected.len() && there < found.len() && expected[here] == found[there] {
            (here, there) = (here + 1, there + 1);
        } else if there == found.len()
            || (here < expected.len()
                && common[(here + 1) * width + there] >= common[here * width + there + 1])
        {
            lines.push(format!("- {}", expected[here].trim()));
            here += 1;
        } else {
            lines.push(format!("+ {}", found[there].trim()));
            there += 1;
        }
    }
    lines
}

fn printed(what: &impl Debug) -> String {
    let text = format!("{what:?}").replace(", unknown_tagged_fields: {}", "");
    match text.char_indices().nth(PRINTED_CHARS) {
        Some((at, _)) => format!("{}… ({} bytes in all)", &text[..at], text.len()),
        None => text,
    }
}

/// Fails if one cluster does not support an API that should be compared.
pub fn check_all_supported(versions: &Versions) -> Result<()> {
    let missing = unsupported_apis(versions);
    ensure!(missing.is_empty(), "not spoken by both ends: {missing:?}");
    Ok(())
}
