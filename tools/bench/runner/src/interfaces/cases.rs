//! The work that is measured, each with the plainest client that could do its job.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use harness::poll_until;
use harness::support::browser::{Browser, LIMIT};

use super::estate::{BULK, Estate};
use super::meter::{Cost, Meter};

/// What kcat does for the same job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// It describes one topic. The job does not grow with the estate.
    One,
    /// It describes all topics.
    List,
    /// It consumes the topics of the link `main` in both clusters.
    Compare,
    /// It writes the large topic to a file.
    Save,
}

#[derive(Default)]
pub struct Results {
    pub cases: Vec<(String, Job, Cost)>,
    pub plain: BTreeMap<Job, Cost>,
}

/// These commands change nothing. TOPIC stands for a topic of the link `main`.
const READS: [(&str, Job); 25] = [
    ("check --source east.properties --destination west.properties --topics main.*", Job::List),
    ("status", Job::List),
    ("link list", Job::List),
    ("link describe main", Job::List),
    ("link describe side", Job::One),
    ("link task list side", Job::One),
    ("link configuration list main", Job::One),
    ("link update main --config topic.config.sync.ms=9000 --dry-run", Job::List),
    ("link failover main --dry-run", Job::List),
    ("link promote main --dry-run", Job::List),
    ("link rescue main", Job::List),
    ("mirror list", Job::List),
    ("mirror list -o json", Job::List),
    ("mirror describe TOPIC --link main", Job::One),
    ("mirror pause TOPIC --link main --dry-run", Job::One),
    ("mirror failover TOPIC --link main --dry-run", Job::One),
    ("doctor --link main", Job::List),
    ("doctor --cluster west", Job::One),
    ("events", Job::One),
    ("explain FOREIGN_WRITE", Job::One),
    ("cluster list", Job::One),
    ("cluster describe west", Job::One),
    ("node list", Job::One),
    ("export", Job::List),
    ("verify --link main", Job::Compare),
];

/// These commands run once, in this order.
const CHANGES: [(&str, Job); 7] = [
    ("link pause main", Job::List),
    ("link resume main", Job::List),
    ("link failover side --yes", Job::One),
    ("mirror export BULK --link side --file bulk.jsonl", Job::Save),
    ("link failover main --yes", Job::List),
    ("link revert main --dry-run", Job::List),
    ("link failback main --dry-run", Job::List),
];
/// Every topic has diverged before the first of these.
const WAY_BACK: [&str; 2] = [
    "link failback main --skip-history --export saved --yes --wait=10m",
    "link promote main-back --reverse --yes --wait=10m",
];

const PAGES: [(&str, Job); 14] = [
    ("", Job::List),
    ("clusters", Job::One),
    ("clusters/west", Job::One),
    ("fleet", Job::One),
    ("events", Job::One),
    ("links/west/main/topics", Job::List),
    ("links/west/main/topics/TOPIC", Job::One),
    ("links/west/main/unmirrored", Job::List),
    ("links/west/main/groups", Job::List),
    ("links/west/main/acls", Job::List),
    ("links/west/main/tasks", Job::List),
    ("links/west/main/throttling", Job::List),
    ("links/west/main/events", Job::List),
    ("links/west/main/doctor", Job::List),
];

struct Run<'a> {
    meter: Meter<'a>,
    results: Results,
}

pub fn run(estate: &Estate) -> Result<Results> {
    let mut run = Run { meter: Meter::new(estate)?, results: Results::default() };
    run.plain_clients()?;
    READS.into_iter().try_for_each(|(line, job)| run.command(line, job, true))?;
    run.routes()?;
    run.pages()?;
    CHANGES.into_iter().try_for_each(|(line, job)| run.command(line, job, false))?;
    estate.diverge()?;
    run.command(WAY_BACK[0], Job::List, false)?;
    estate.wait_protected("east", "main-back")?;
    run.command(WAY_BACK[1], Job::List, false)?;
    Ok(run.results)
}

impl Run<'_> {
    fn fill(&self, text: &str) -> String {
        text.replace("TOPIC", &self.meter.estate.topics[0].name).replace("BULK", BULK)
    }

    fn add(&mut self, name: String, job: Job, cost: Cost) {
        eprintln!("{:8.3} s {:8.3} CPU s  {name}", cost.seconds, cost.cpu_seconds);
        self.results.cases.push((name, job, cost));
    }

    fn plain_clients(&mut self) -> Result<()> {
        let Estate { east, west, .. } = self.meter.estate;
        let kcat = |bootstrap: String, arguments: &str| {
            self.meter.run(Path::new("kcat"), &format!("-q -b {bootstrap} {arguments}"))
        };
        let consume = |bootstrap| {
            kcat(
                bootstrap,
                "-X enable.auto.commit=false -X enable.auto.offset.store=false -X auto.offset.reset=earliest -e -G plain ^main.*",
            )
        };
        for job in [Job::One, Job::List, Job::Compare, Job::Save] {
            let work = || match job {
                Job::One => kcat(west.bootstrap(), &format!("-L -t {BULK}")),
                Job::List => kcat(west.bootstrap(), "-L"),
                Job::Save => kcat(west.bootstrap(), &format!("-C -e -t {BULK} -X fetch.wait.max.ms=10")),
                Job::Compare => {
                    let (one, other) = (consume(east.bootstrap())?, consume(west.bootstrap())?);
                    Ok(Cost { cpu_seconds: one.cpu_seconds + other.cpu_seconds, ..one })
                }
            };
            let cost = self.meter.measure(true, work)?;
            self.results.plain.insert(job, cost);
        }
        Ok(())
    }

    fn command(&mut self, line: &str, job: Job, repeats: bool) -> Result<()> {
        let arguments = self.fill(line);
        let cost =
            self.meter.measure(repeats, || self.meter.run(self.meter.estate.node.binary(), &arguments))?;
        self.add(format!("`{}`", line.split(" --source").next().unwrap_or(line)), job, cost);
        Ok(())
    }

    /// Measures each GET route of the node's own description that has an answer in this estate.
    fn routes(&mut self) -> Result<()> {
        let node = &self.meter.estate.node;
        let description = node.get_json("/openapi.json")?;
        let own_name = node.get_json("/lockstep/v1/nodes")?["data"][0]["name"].take();
        let routes = description["paths"].as_object().context("the description has no paths")?;
        for route in routes.iter().filter(|(_, item)| item["get"].is_object()).map(|(route, _)| route) {
            let values = [
                ("{cluster}", "west"),
                ("{link}", "main"),
                ("{topic}", "TOPIC"),
                ("{node}", own_name.as_str().unwrap_or_default()),
                ("{name}", "gap.fill"),
            ];
            let path = self
                .fill(&values.iter().fold(route.clone(), |path, (name, value)| path.replace(name, value)));
            let status = node.get(&path)?.status;
            if status != 200 {
                eprintln!("left out, because of the status {status}: GET {route}");
                continue;
            }
            let get = || Ok(Cost { output_bytes: node.get_text(&path)?.len() as f64, ..Cost::default() });
            let cost = self.meter.measure(true, get)?;
            let is_about_one = route.contains("{topic}") || route.contains("/configs");
            let grows = ["/links", "/assignments", "/lags", "/metrics", "/recovery-records"]
                .iter()
                .any(|part| route.contains(part));
            self.add(
                format!("`GET {route}`"),
                if grows && !is_about_one { Job::List } else { Job::One },
                cost,
            );
        }
        Ok(())
    }

    /// Measures a new load of each page until nothing on it is loading. The browser's own CPU time does not count.
    fn pages(&mut self) -> Result<()> {
        const IS_LOADED: &str =
            "return !!document.querySelector('h1') && !document.querySelector('.skeleton, .working')";
        let estate = self.meter.estate;
        let browser = Browser::start(&estate.directory)?;
        browser.open(&estate.node.url())?;
        for (page, job) in PAGES {
            browser.open("about:blank")?;
            let load = || {
                browser.open(&format!("{}/#/{}", estate.node.url(), self.fill(page)))?;
                let check =
                    || browser.run(IS_LOADED).map(|is_loaded| (is_loaded == true).then_some(())).transpose();
                poll_until(LIMIT, Duration::from_millis(20), check)
                    .with_context(|| format!("the page {page} still loads"))??;
                Ok(Cost::default())
            };
            let cost = self.meter.measure(false, load)?;
            self.add(format!("Page `#/{page}`"), job, cost);
        }
        Ok(())
    }
}
