//! Follows the Flink guide with a real job, through one promotion and three failovers.
//!
//! The job writes each input number with the running total of its key, so its output also shows its state.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::write_values;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::flink::Flink;
use tests::load::{create_topic, now_ms};
use tests::lockstep::fleet::Fleet;
use tests::support::process::{Process, log_tail};
use tests::support::scenario::Scenario;
use tests::verify::compare::Side;
use tests::verify::image::LogImage;
use tests::wait_until;

use super::operator::{LIMIT, Operator, TRANSACTIONAL};

const GUIDE: &str = include_str!("../../../../../docs/flink.md");
/// The job's key is the remainder of a number.
const KEYS: i64 = 8;
const PARTITIONS: i32 = 2;
const MATCHES: &str = "MATCHES";
const REPEATS_OUTPUT: &str = "REPEATS_OUTPUT";

#[test]
fn a_flink_job_moves_as_the_guide_says() {
    Scenario::share("flink", |scenario| {
        let parent = scenario.directory();
        let flink = Flink::compile(parent)?;
        let operator = Operator { fleet: Fleet::bootstrap(parent, 1, false)? };
        let start = |name| {
            let cluster = KafkaCluster::start(KafkaConfig::single(name, parent))?;
            operator.run(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap()))?;
            anyhow::Ok(cluster)
        };
        let mut source = start("east")?;
        let destination = start("west")?;
        let sites =
            Sites { scenario, flink, operator, east: source.bootstrap(), west: destination.bootstrap() };
        promote(&sites).context("the promotion")?;
        split_checkpoint(&sites).context("the split checkpoint")?;
        let verdicts = [
            run_beyond_cut(&sites).context("the job beyond the cut")?,
            lose_source(&sites, &mut source).context("the lost source")?,
        ];
        ensure!(verdicts.iter().any(|verdict| verdict == MATCHES), "no checkpoint matched: {verdicts:?}");
        Ok(())
    });
}

fn promote(sites: &Sites<'_>) -> Result<()> {
    let mut job = Job::new(sites, "promoted");
    let process = job.start_at_source()?;
    job.stop(process, "east")?;
    job.feed(&sites.east)?;
    job.stop_link("promote")?;
    let savepoint = only_entry(&job.directory.join("east/savepoints"))?;
    let repeated = job.restore(&savepoint.to_string_lossy())?;
    ensure!(repeated == 0, "{repeated} results were written twice");
    Ok(())
}

/// One sink subtask has committed the newest checkpoint, whose input is all in the cut.
fn split_checkpoint(sites: &Sites<'_>) -> Result<()> {
    let mut job = Job::new(sites, "split");
    let mut process = job.start_at_source()?;
    fs::write(job.directory.join("east/stall"), "")?;
    wait_until("one subtask has committed", LIMIT, || {
        process.check_running()?;
        job.feed(&sites.east)?;
        Ok(fs::metadata(job.directory.join("east/split"))?)
    })?;
    sites.operator.wait_cut_since(job.name, Instant::now())?;
    process.kill()?;
    job.stop_link("failover")?;
    let verdict = job.choose_and_restore("lacks the results")?;
    ensure!(verdict == REPEATS_OUTPUT, "the verdict is {verdict}");
    Ok(())
}

/// The job goes on at the source, so its newest checkpoints have read lost records.
fn run_beyond_cut(sites: &Sites<'_>) -> Result<String> {
    let mut job = Job::new(sites, "ahead");
    let mut process = job.start_at_source()?;
    job.stop_link("failover")?;
    job.feed_until_result(&mut process, &sites.east)?;
    process.kill()?;
    job.choose_and_restore("it has read ahead-in")
}

fn lose_source(sites: &Sites<'_>, source: &mut KafkaCluster) -> Result<String> {
    let mut job = Job::new(sites, "lost");
    let mut process = job.start_at_source()?;
    job.feed_until_result(&mut process, &sites.east)?;
    source.kill(1)?;
    drop(process);
    job.stop_link("failover")?;
    job.choose_and_restore("")
}

struct Sites<'a> {
    scenario: &'a Scenario,
    flink: Flink,
    operator: Operator,
    east: String,
    west: String,
}

/// A job with its own topics and link.
struct Job<'a> {
    sites: &'a Sites<'a>,
    name: &'static str,
    directory: PathBuf,
    next_number: i64,
}

impl<'a> Job<'a> {
    fn new(sites: &'a Sites<'a>, name: &'static str) -> Self {
        Self { sites, name, directory: sites.scenario.directory().join(name), next_number: 1 }
    }

    fn topic(&self, ending: &str) -> String {
        format!("{}-{ending}", self.name)
    }

    /// Returns once the destination has results, so that a restore without state could not be exact.
    fn start_at_source(&mut self) -> Result<Process> {
        let Sites { operator, east, west, .. } = self.sites;
        let topics = ["in", "out", "receipts"].map(|ending| self.topic(ending));
        for (topic, partitions) in topics.iter().zip([PARTITIONS, PARTITIONS, 1]) {
            create_topic(east, topic, partitions, &[])?;
        }
        operator.create_link(self.name, TRANSACTIONAL)?;
        operator.wait_active(self.name, &topics)?;
        let mut process = self.spawn("east", east, settings("execution.checkpointing."))?;
        self.feed_until_result(&mut process, west)?;
        operator.wait_cut_since(self.name, Instant::now())?;
        self.feed_until_result(&mut process, west)?;
        Ok(process)
    }

    fn spawn(&self, site: &str, bootstrap: &str, settings: impl Iterator<Item = String>) -> Result<Process> {
        let directory = self.directory.join(site);
        fs::create_dir_all(&directory)?;
        let mut command = self.sites.flink.job();
        command.args([self.name, site, bootstrap]).arg(&directory).args(settings);
        Process::spawn("Flink", command, &directory.join("flink.log"))
    }

    /// Writes a new number for each key to each partition.
    fn feed(&mut self, bootstrap: &str) -> Result<()> {
        for partition in 0..PARTITIONS {
            let numbers: Vec<String> = (0..KEYS).map(|key| (self.next_number + key).to_string()).collect();
            self.next_number += KEYS;
            let values: Vec<&[u8]> = numbers.iter().map(String::as_bytes).collect();
            write_values(bootstrap, &self.topic("in"), partition, &values, now_ms())?;
        }
        Ok(())
    }

    /// Feeds the source until the cluster at `bootstrap` has the result of one of the new numbers.
    fn feed_until_result(&mut self, process: &mut Process, bootstrap: &str) -> Result<()> {
        let first = self.next_number;
        let sites = self.sites;
        wait_until("the job has a new result", LIMIT, || {
            process.check_running()?;
            self.feed(&sites.east)?;
            let results = self.read(bootstrap, "out")?;
            ensure!(results.iter().any(|result| result[0] >= first), "{}", log_tail(process.log()));
            Ok(())
        })
    }

    /// Returns the numbers in each committed record.
    fn read(&self, bootstrap: &str, ending: &str) -> Result<Vec<Vec<i64>>> {
        let side = Side { name: self.name, bootstrap: bootstrap.to_owned(), topic: self.topic(ending) };
        let mut rows = Vec::new();
        for record in LogImage::read_all(&side)?.into_iter().flat_map(|log| log.records.into_values()) {
            let text = String::from_utf8(record.value.context("a record has no value")?)?;
            rows.push(text.split(' ').map(str::parse).collect::<Result<Vec<i64>, _>>()?);
        }
        Ok(rows)
    }

    fn stop(&self, mut process: Process, site: &str) -> Result<()> {
        fs::write(self.directory.join(site).join("stop"), "")?;
        ensure!(process.wait(LIMIT)?.success(), "{}", log_tail(process.log()));
        Ok(())
    }

    fn stop_link(&self, verb: &str) -> Result<()> {
        let file = self.directory.join("ends.json");
        self.sites.operator.run(&format!(
            "link {verb} {} --yes --wait=2m --ends {}",
            self.name,
            file.display()
        ))
    }

    /// Returns the verdict. The program must have passed over a checkpoint with a message that contains `rejection`.
    fn choose_and_restore(&mut self, rejection: &str) -> Result<String> {
        fs::write(self.directory.join("west.properties"), format!("bootstrap.servers={}", self.sites.west))?;
        let mut command = self.sites.flink.choose_checkpoint();
        command.current_dir(&self.directory).arg("ends.json");
        command.arg(only_entry(&self.directory.join("east/checkpoints"))?);
        let output = command.arg(self.topic("receipts")).arg("west.properties").output()?;
        let messages = String::from_utf8(output.stderr)?;
        let choice = String::from_utf8(output.stdout)?;
        eprintln!("{}{messages}{choice}", fs::read_to_string(self.directory.join("ends.json"))?);
        ensure!(output.status.success() && messages.contains(rejection), "{messages}{choice}");
        let (verdict, checkpoint) = choice.trim().split_once(' ').context("the choice has no checkpoint")?;
        let repeated = self.restore(checkpoint)?;
        ensure!(
            repeated == 0 || verdict == REPEATS_OUTPUT,
            "{verdict}, but {repeated} results were written twice"
        );
        Ok(verdict.to_owned())
    }

    /// Runs the job at the destination, and checks its state and that every input has a result. Returns the number of
    /// repeated results.
    fn restore(&mut self, checkpoint: &str) -> Result<usize> {
        let Sites { scenario, west, .. } = self.sites;
        // These records take the offsets of the lost ones.
        self.feed(west)?;
        let restoring =
            settings("execution.state-recovery.").map(|setting| setting.replace("CHECKPOINT", checkpoint));
        let mut process = self.spawn("west", west, restoring)?;
        let input: BTreeSet<i64> = self.read(west, "in")?.into_iter().flatten().collect();
        wait_until("exactly the input has results", LIMIT, || {
            process.check_running()?;
            let done: BTreeSet<i64> = self.read(west, "out")?.iter().map(|result| result[0]).collect();
            ensure!(done == input, "these differ: {:?}", Vec::from_iter(done.symmetric_difference(&input)));
            Ok(())
        })?;
        self.stop(process, "west")?;

        let results = self.read(west, "out")?;
        let mut expected = BTreeMap::<i64, i64>::new();
        for number in &input {
            *expected.entry(number % KEYS).or_default() += number;
        }
        let mut totals = BTreeMap::<i64, i64>::new();
        for result in &results {
            let total = totals.entry(result[0] % KEYS).or_default();
            *total = result[1].max(*total);
        }
        ensure!(totals == expected, "the state is {totals:?}, but the input sums to {expected:?}");
        let repeated = results.len() - input.len();
        scenario.note(&format!("{}: {} inputs, {repeated} repeated results", self.name, input.len()));
        Ok(repeated)
    }
}

/// Returns the guide's Flink settings with this prefix, as `key=value`.
fn settings(prefix: &str) -> impl Iterator<Item = String> {
    GUIDE
        .lines()
        .map(str::trim)
        .filter(move |line| line.starts_with(prefix))
        .map(|line| line.replace(": ", "="))
}

fn only_entry(directory: &Path) -> Result<PathBuf> {
    let entries = fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()?;
    ensure!(entries.len() == 1, "{} has the entries {entries:?}", directory.display());
    Ok(entries[0].path())
}
