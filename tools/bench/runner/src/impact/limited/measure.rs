//! The three measurements: what the resource carries, the client alone, and the client beside a first copy.

use std::ops::Range;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::poll_until;
use xtask::reports::utc;

use super::contender::FirstCopy;
use super::figures::{ClientFigures, ClientTrace, Figures, Progress};
use super::matrix::{Cell, SetUp};
use super::paced::{self, Schedule, sleep_until};
use super::report;
use super::source::{Backlog, PARTITIONS};
use super::testbed::{OTHER_LINE_FACTOR, Testbed};
use crate::client::Client;

/// To measure a capacity, the client wants this multiple of the nominal one. The first seconds warm the broker up.
const OVERLOAD_FACTOR: f64 = 1.5;
const CAPACITY_WINDOW: Range<f64> = 2.0..5.0;
/// A resource that carries more than this multiple of its nominal capacity is not limited.
const EXCESS_FACTOR_MAX: f64 = 1.2;
const ALONE_WARM_UP_SECONDS: u64 = 1;
const ALONE_SECONDS_MAX: u64 = 10;
/// The copy runs for this long before the client appears.
const LEAD_SECONDS: u64 = 3;
/// The time that a mirror has to adapt to the client.
const SETTLE_SECONDS: u64 = 10;
const QUOTA_SETTLE_SECONDS: u64 = 20;
/// A broker remembers the use of a quota for this long.
const QUOTA_WINDOW: Duration = Duration::from_secs(11);
/// A backlog lasts this much longer than its cell, for the savings of a quota and for partitions that run ahead.
const SPARE_SECONDS: u64 = 20;
/// A mirror that has copied more of its backlog may have run out of work in some partitions.
const COPIED_SHARE_MAX: f64 = 0.9;
/// MirrorMaker 2 needs most of a minute to start on a busy machine.
const FIRST_RECORD_LIMIT: Duration = Duration::from_secs(120);
const FIRST_RECORD_POLL: Duration = Duration::from_millis(200);

fn settle_seconds(set_up: SetUp) -> u64 {
    if set_up.is_quota() { QUOTA_SETTLE_SECONDS } else { SETTLE_SECONDS }
}

/// Returns the size of a backlog that no mirror can finish within the cell.
pub fn backlog_bytes(cell: Cell, seconds: u64) -> u64 {
    let capacities = if cell.set_up == SetUp::ThreeBrokers { 3 * OTHER_LINE_FACTOR } else { 1 };
    cell.bytes_per_second()
        * capacities
        * (LEAD_SECONDS + settle_seconds(cell.set_up) + seconds + SPARE_SECONDS)
}

/// Returns the payload in bytes per second that the resource carries for a client that wants more.
pub fn capacity(testbed: &Testbed, cell: Cell) -> Result<f64> {
    let nominal = cell.bytes_per_second() as f64;
    // A quota counts the bytes of requests, which are payload but for 1 %. Its savings would falsify a measurement.
    if cell.set_up.is_quota() {
        return Ok(nominal);
    }
    let topic = format!("capacity-{}", cell.name());
    let trace = testbed.with_client_topic(&topic, || {
        let schedule = schedule(Instant::now(), CAPACITY_WINDOW.end as u64, nominal * OVERLOAD_FACTOR);
        testbed.run_client(&topic, schedule)
    })?;
    let capacity = trace.sustained_rate(&CAPACITY_WINDOW).context("the resource carried nothing")?;
    ensure!(
        capacity <= nominal * EXCESS_FACTOR_MAX,
        "the limit has no effect: {:.1} MB/s passed",
        capacity / 1e6
    );
    Ok(capacity)
}

/// Measures the client without a mirror. Returns `None` if the cell has no client.
pub fn alone(testbed: &Testbed, cell: Cell, capacity: f64) -> Result<Option<ClientFigures>> {
    let Some(rate) = client_rate(cell, capacity) else { return Ok(None) };
    forget_quota(cell);
    let end = ALONE_WARM_UP_SECONDS + testbed.bench.seconds.min(ALONE_SECONDS_MAX);
    let topic = format!("alone-{}", cell.name());
    let trace = testbed
        .with_client_topic(&topic, || testbed.run_client(&topic, schedule(Instant::now(), end, rate)))?;
    Ok(Some(trace.figures(&(ALONE_WARM_UP_SECONDS as f64..end as f64))))
}

/// Lets the client appear beside a running copy. Returns the figures, and a table of each second.
pub fn beside(
    testbed: &Testbed,
    cell: Cell,
    capacity: f64,
    alone: Option<ClientFigures>,
) -> Result<(Figures, String)> {
    let (backlog, seconds) = (&testbed.bench.backlogs[&cell.batches], testbed.bench.seconds);
    let settle = settle_seconds(cell.set_up);
    forget_quota(cell);
    let topic = format!("client-{}", cell.name());
    let (readings, trace) = testbed.with_client_topic(&topic, || {
        let copy = FirstCopy::start(testbed, cell, &backlog.topic)?;
        let observed =
            observe(testbed, &copy, backlog, &topic, client_rate(cell, capacity), settle + seconds);
        if testbed.bench.keeps_logs || observed.is_err() {
            eprintln!("{}", copy.describe());
        }
        let mirror_topic = copy.topic.clone();
        drop(copy);
        testbed.admin()?.delete_topics(&[mirror_topic])?;
        observed
    })?;
    let (first, last) = (readings[(LEAD_SECONDS + settle) as usize], readings[readings.len() - 1]);
    ensure!(
        last.limited_bytes + last.other_bytes <= backlog.bytes * COPIED_SHARE_MAX,
        "the backlog was too short"
    );
    let [mirror_rate, other_brokers_rate] = last.rates_since(first);
    let window = settle as f64..(settle + seconds) as f64;
    let client = alone.zip(trace.as_ref()).map(|(alone, trace)| [alone, trace.figures(&window)]);
    let figures = Figures { capacity, client, mirror_rate, other_brokers_rate };
    Ok((figures, report::each_second(&readings, trace.as_ref())))
}

/// Reads the copy's progress once a second, from its first record until the client has run for `seconds`.
fn observe(
    testbed: &Testbed,
    copy: &FirstCopy,
    backlog: &Backlog,
    client_topic: &str,
    client_rate: Option<f64>,
    seconds: u64,
) -> Result<(Vec<Progress>, Option<ClientTrace>)> {
    let mut admins = testbed.admins()?;
    // A broker lists only the partitions that it leads.
    let mut copied_bytes = || -> Result<Vec<f64>> {
        let records = |admin: &mut Client| admin.end_offset_sum(&copy.topic, PARTITIONS);
        admins.iter_mut().map(|admin| Ok(records(admin)? as f64 * backlog.record_bytes)).collect()
    };
    poll_until(FIRST_RECORD_LIMIT, FIRST_RECORD_POLL, || copied_bytes().ok().filter(|bytes| bytes[0] > 0.0))
        .with_context(|| format!("the mirror has no record after {FIRST_RECORD_LIMIT:?}"))?;
    let begun = Instant::now();
    let appears = begun + Duration::from_secs(LEAD_SECONDS);
    if testbed.bench.keeps_logs {
        eprintln!("second 0 is {LEAD_SECONDS} s after {}", utc("%T.%3N")?);
    }
    scope(|scope| {
        let client = client_rate.map(|rate| {
            scope.spawn(move || testbed.run_client(client_topic, schedule(appears, seconds, rate)))
        });
        let mut readings = Vec::new();
        for second in 0..=LEAD_SECONDS + seconds {
            sleep_until(begun + Duration::from_secs(second));
            let bytes = copied_bytes()?;
            let time = begun.elapsed().as_secs_f64() - LEAD_SECONDS as f64;
            readings.push(Progress { time, limited_bytes: bytes[0], other_bytes: bytes[1..].iter().sum() });
        }
        Ok((readings, client.map(paced::join).transpose()?))
    })
}

fn client_rate(cell: Cell, capacity: f64) -> Option<f64> {
    (cell.load_percent > 0).then(|| capacity * cell.load_percent as f64 / 100.0)
}

fn schedule(start: Instant, seconds: u64, bytes_per_second: f64) -> Schedule {
    let end = start + Duration::from_secs(seconds);
    Schedule { start, end, bytes_per_second }
}

/// Waits until an earlier measurement no longer counts against the quota.
fn forget_quota(cell: Cell) {
    if cell.set_up.is_quota() {
        sleep(QUOTA_WINDOW);
    }
}
