//! `cargo xtask bench schemas` copies one in-memory registry to another, and then times new versions. The
//! destination asks for one pause with `Retry-After` in the middle of the copy.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::lockstep::node::Node;
use harness::wait_until;
use serde_json::{Value, json};
use test_registry::{Flavor, Registry, Response, Server};
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use super::clusters::BenchClusters;
use super::goals::at_most;
use super::options::CommonOptions;
use super::report::{goals_table, number, table};
use super::stats::median;
use super::{BenchDirectory, load_average, machine_line, proc, save_and_print_report};

const ARRIVAL_MAX_SECONDS: f64 = 5.0;
const MEMORY_GROWTH_MAX_MIB: f64 = 64.0;
const MIB: f64 = 1024.0 * 1024.0;
/// This many fields make a schema of about 1 KiB.
const FIELDS: usize = 24;
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// A node has at most this many requests in flight to one registry. They may arrive late, or during a pause.
const IN_FLIGHT_MAX: f64 = 8.0;
const COPY_LIMIT: Duration = Duration::from_secs(3_600);
const ARRIVAL_LIMIT: Duration = Duration::from_secs(300);
const IDLE_TIME: Duration = Duration::from_secs(10);
const NEW_VERSIONS: u32 = 10;
/// Each new version waits this much longer than the one before, so they fall at different points between two passes.
const STAGGER: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of subjects
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    subjects: u32,
    /// Number of versions of each subject
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    versions: u32,
    /// The link's schema.sync.requests.per.second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    #[command(flatten)]
    ground: CommonOptions,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let &Arguments { subjects, versions, rate, .. } = arguments;
    let (load, lockstep) = (load_average()?, arguments.ground.lockstep()?);
    let _machine = arguments.ground.lock_machine()?;
    let (started, directory) = (utc("%FT%TZ")?, BenchDirectory::make()?);
    let clusters = BenchClusters::start(&arguments.ground.kafka, &directory.path)?;
    let start = || Server::start(Registry::new(Flavor::Confluent));
    let (source, destination) = (start()?, start()?);
    let total = subjects * versions;
    let paths = (0..total).map(|index| register(&source, index % subjects, index / subjects + 1));
    let paths = paths.collect::<Result<Vec<_>>>()?;
    let logs = [log_requests(&source, None), log_requests(&destination, Some(total / 2))];

    let node = Node::bootstrap_binary(lockstep, "node", &directory.path)?;
    for (name, cluster, registry) in
        [("east", &clusters.source, &source), ("west", &clusters.destination, &destination)]
    {
        let url = format!("--config=schema.registry.url={}", registry.url());
        node.cli(&["cluster", "create", name, "--bootstrap-server", cluster.plain(), &url])?;
    }
    node.cli(&["link", "create", "link", "--source", "east", "--destination", "west"])?;
    let pid = node.pid()?;
    let (memory_before, cpu_before, begun) = (proc::memory_bytes(pid)?, proc::cpu(pid)?, Instant::now());
    let configs = format!("schema.sync.enable=true,schema.sync.requests.per.second={rate}");
    node.cli(&["link", "update", "link", "--config", &configs])?;
    wait_until("every version is copied", COPY_LIMIT, || {
        let link = node.get_json("/kafka/v3/clusters/west/links/link")?;
        ensure!(link["protection"]["schemas"]["versions"] == total, "{:#}", link["protection"]);
        Ok(())
    })?;
    let mut figures = vec![
        ("seconds for the copy", begun.elapsed().as_secs_f64()),
        ("the node's CPU seconds for the copy", proc::cpu(pid)?.since(cpu_before).seconds()),
        ("requests to the source for the copy", source.requests() as f64),
        ("requests to the destination for the copy", destination.requests() as f64),
    ];
    paths.iter().try_for_each(|path| check_copied(&source, &destination, path))?;

    let requests = || source.requests() + destination.requests();
    let before = requests();
    thread::sleep(IDLE_TIME);
    figures.push((
        "requests a second to both while idle",
        (requests() - before) as f64 / IDLE_TIME.as_secs_f64(),
    ));
    let arrivals = time_new_versions(&source, &destination, arguments)?;
    figures.extend(median(&arrivals).map(|seconds| ("median seconds until a new version arrives", seconds)));

    let growth = proc::memory_peak_bytes(pid)?.saturating_sub(memory_before) as f64 / MIB;
    let logs = logs.map(|log| log.try_iter().collect::<Vec<_>>());
    let peak_rate = logs.iter().map(|log| busiest_second(log) as f64).reduce(f64::max);
    let goals = [
        at_most(
            "most seconds until a new version arrives".into(),
            ARRIVAL_MAX_SECONDS,
            arrivals.into_iter().reduce(f64::max),
        ),
        at_most("growth of the node's memory in MiB".into(), MEMORY_GROWTH_MAX_MIB, Some(growth)),
        at_most(
            "most requests to a registry in one second".into(),
            f64::from(rate) + IN_FLIGHT_MAX,
            peak_rate,
        ),
        at_most(
            "requests during the pause".into(),
            IN_FLIGHT_MAX,
            during_pause(&logs[1]).map(|count| count as f64),
        ),
    ];
    let rows = figures.into_iter().map(|(what, value)| vec![what.to_owned(), number(Some(value), 1)]);
    let report = format!(
        "# Schemas\n\n`{}`, commit {}, started {started}.\n\n{}, load average before {load}. {subjects} subjects with \
         {versions} versions each, in registries in memory.\n\n{}\n\n{}\n",
        arguments.ground.command_line(),
        describe_head()?,
        machine_line()?,
        table(&["figure", "measured"], rows),
        goals_table(&goals),
    );
    save_and_print_report("schemas", &started, &report)
}

/// Registers a subject's next version, and returns the version's path.
fn register(registry: &Server, subject: u32, version: u32) -> Result<String> {
    let field =
        |index| json!({ "name": format!("field_{index}_of_{version}"), "type": "string", "default": "" });
    let fields: Value = (0..FIELDS).map(field).collect();
    let schema = json!({ "type": "record", "name": format!("Record{subject}"), "fields": fields });
    let path = format!("/subjects/topic-{subject}-value/versions");
    let response =
        registry.call("POST", &path, json!({ "schema": schema.to_string() }).to_string().as_bytes());
    ensure!(response.status == 200, "POST {path}: {response:?}");
    Ok(format!("{path}/{version}"))
}

fn check_copied(source: &Server, destination: &Server, path: &str) -> Result<()> {
    let [wanted, found] = [source, destination].map(|registry| registry.call("GET", path, b""));
    ensure!(found.status == 200 && found.body == wanted.body, "{path} is {found:?} at the destination");
    Ok(())
}

/// Returns the seconds after which each new version was found at the destination.
fn time_new_versions(source: &Server, destination: &Server, arguments: &Arguments) -> Result<Vec<f64>> {
    let time = |index| {
        thread::sleep(STAGGER * index);
        let path = register(source, index * arguments.subjects / NEW_VERSIONS, arguments.versions + 1)?;
        let registered = Instant::now();
        wait_until("the version has arrived", ARRIVAL_LIMIT, || check_copied(source, destination, &path))?;
        Ok(registered.elapsed().as_secs_f64())
    };
    (0..NEW_VERSIONS).map(time).collect()
}

struct LoggedRequest {
    at: Instant,
    is_throttled: bool,
}

/// Logs every request, and answers the one with the index `throttled` with `Retry-After`.
fn log_requests(registry: &Server, throttled: Option<u32>) -> Receiver<LoggedRequest> {
    let ((sender, log), count) = (mpsc::channel(), AtomicU32::new(0));
    registry.set_hook(move |_, handle| {
        let is_throttled = Some(count.fetch_add(1, Ordering::Relaxed)) == throttled;
        sender.send(LoggedRequest { at: Instant::now(), is_throttled }).ok();
        let pause =
            || Response::new(429, "{}").with_header("Retry-After", &RETRY_AFTER.as_secs().to_string());
        Some(if is_throttled { pause() } else { handle() })
    });
    log
}

fn busiest_second(log: &[LoggedRequest]) -> usize {
    let mut times: Vec<_> = log.iter().map(|request| request.at).collect();
    times.sort();
    let from =
        |first: usize| times[first..].partition_point(|at| *at < times[first] + Duration::from_secs(1));
    (0..times.len()).map(from).max().unwrap_or(0)
}

fn during_pause(log: &[LoggedRequest]) -> Option<usize> {
    let start = log.iter().find(|request| request.is_throttled)?.at;
    Some(log.iter().filter(|request| start < request.at && request.at < start + RETRY_AFTER).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_in_a_sliding_second_and_in_the_pause() {
        let start = Instant::now();
        let log = [0, 900, 1_200, 1_100, 3_100, 3_200]
            .map(|ms| LoggedRequest { at: start + Duration::from_millis(ms), is_throttled: ms == 1_200 });
        assert_eq!((busiest_second(&log), during_pause(&log)), (3, Some(1)));
        assert_eq!(during_pause(&log[..2]), None);
    }
}
