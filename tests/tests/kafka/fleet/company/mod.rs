//! A seeded company on two or three real clusters. Its topics, groups and grants change, its brokers fail, and its operator moves
//! the clients back and forth. The judge knows only what clients see and what Lockstep prints.
//!
//! A new command or event needs a variant of [`Step`], a place in the [`Generator`], and an arm in [`Company::applies`]
//! and in [`Company::perform`].

mod access;
mod advice;
pub mod careless;
mod check;
mod claim;
pub mod clients;
mod drills;
mod judge;
mod late_changes;
mod ledger;
mod life;
mod local;
mod lost_fleet;
mod mistakes;
mod moves;
pub mod names;
mod operator;
mod read_only;
pub mod script;
mod shop;
pub mod site;
mod skipped_history;
mod third;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::opt_outs;
use tests::support::scenario::{STEPS_VARIABLE, Scenario};

use self::careless::EarlyReader;
use self::clients::Record;
use self::ledger::Ledger;
use self::names::{ARCHIVE, HEARTBEATS, LASTING_TOPICS, Name, ORDERS, SHOP, is_compacted};
use self::script::{Generator, Past, Role, Step, Third, parse_numbers};
use self::shop::Shop;
use self::site::Site;

/// An alarm that stays for this time counts as lasting. It allows for several seeds on two cores.
pub const LIMIT: Duration = Duration::from_secs(150);
/// A request is repeated after this time.
const CALL_LIMIT: Duration = Duration::from_secs(20);
const EAST: usize = 0;
const WEST: usize = 1;
const SOUTH: usize = 2;
const FIRST_NODE: &str = "node-1";

#[test]
fn one_move_keeps_what_clients_see() {
    Scenario::share("company", |scenario| play(scenario, |generator| generator.script(1)));
}

#[test]
fn several_moves_keep_what_clients_see() {
    Scenario::share("company", |scenario| play(scenario, Generator::whole_script));
}

fn play(scenario: &Scenario, script: fn(&mut Generator) -> Vec<Step>) -> Result<()> {
    let mut generator = Generator::new(scenario.seed());
    let steps = script(&mut generator);
    play_steps(scenario, generator.past, &steps)
}

fn play_steps(scenario: &Scenario, past: Past, steps: &[Step]) -> Result<()> {
    let mut steps: Vec<_> = (1..).zip(steps.iter().copied()).collect();
    if let Ok(list) = std::env::var(STEPS_VARIABLE) {
        let chosen = parse_numbers(&list, steps.len()).context(STEPS_VARIABLE)?;
        steps.retain(|(number, _)| chosen.contains(number));
    }
    let mut story = format!("{past:?}");
    eprintln!("{story}");
    let mut company = Company::start(scenario, past, 1).context("the company starts")?;
    let seed = scenario.seed();
    let replay = format!("To replay some of these steps: cargo xtask company --seed {seed} --steps 1-3,7");
    for (number, step) in steps {
        if company.applies(step) {
            let line = format!("{number:3} {step:?} in {}", company.active().name);
            scenario.note(&line);
            story += &format!("\n{line}");
            let known = company.findings.len();
            let outcome = company.perform(step);
            story.extend(
                company.findings[known..].iter().map(|finding| format!("\n      FINDING: {finding}")),
            );
            outcome.with_context(|| format!("{story}\n{replay}\nStep {number} has failed"))?;
        }
    }
    company.finish().with_context(|| format!("{story}\n{replay}\nThe last check has failed"))?;
    ensure!(company.findings.is_empty(), "{story}\n{replay}");
    Ok(())
}

pub struct Company {
    shop: Option<Shop>,
    /// Each cluster has one from the start, so they also meet every restored topic.
    early_readers: [EarlyReader; 2],
    pub fleet: Fleet,
    /// The fleet that was lost. It runs again, and must change nothing.
    old_fleet: Option<Fleet>,
    sites: [Site; 2],
    /// The partner's cluster, if west is a hub.
    hub_site: Option<Site>,
    past: Past,
    directory: PathBuf,
    /// The index of the cluster that the clients use.
    active: usize,
    /// The clients have moved, and the former source does not follow yet.
    is_stopped: bool,
    is_paused: bool,
    /// Whether the link to each cluster is known to close its mirrors.
    is_read_only: [bool; 2],
    /// What the operator's last command has printed.
    last_output: String,
    ledger: Ledger,
    /// What the judge has found wrong with the moves.
    findings: Vec<String>,
    /// The records of the topics that belong to each cluster.
    local_records: [Vec<Record>; 2],
    /// The changing grants that an administrator has ever made in each cluster.
    granted: [BTreeSet<Name>; 2],
    empty_topics: BTreeSet<Name>,
    /// The number that makes the next value unique.
    serial: Cell<u64>,
}

impl Company {
    /// Starts the clusters, gives them their past, and protects east.
    pub fn start(scenario: &Scenario, past: Past, nodes: usize) -> Result<Self> {
        // An open cluster has an authorizer too.
        opt_outs::turn_off();
        let directory = scenario.directory();
        let sites = [Site::start(&past, EAST, directory)?, Site::start(&past, WEST, directory)?];
        let [east, west] = sites.each_ref().map(|site| EarlyReader::start(site.user(SHOP), ORDERS));
        let mut company = Self {
            shop: None,
            early_readers: [east?, west?],
            fleet: Fleet::bootstrap(directory, nodes, false)?,
            old_fleet: None,
            sites,
            hub_site: None,
            past,
            directory: directory.into(),
            active: 0,
            is_stopped: false,
            is_paused: false,
            is_read_only: [true; 2],
            last_output: String::new(),
            ledger: Ledger::default(),
            findings: Vec::new(),
            local_records: Default::default(),
            granted: Default::default(),
            empty_topics: BTreeSet::new(),
            serial: Cell::new(0),
        };
        scenario.note("the clusters run");
        company.create_past()?;
        scenario.note("the clusters have a past");
        company.protect()?;
        if company.past.third == Some(Third::HubSite) {
            company.add_hub_site()?;
        }
        company.check()?;
        Ok(company)
    }

    /// Returns whether the step makes sense now.
    pub fn applies(&self, step: Step) -> bool {
        let Ledger { topics, copies_of_deleted, .. } = &self.ledger;
        match step {
            Step::Work | Step::Create { .. } | Step::ToggleGrant(_) | Step::AddUser(_) => true,
            Step::StallBroker { .. } | Step::RestartBroker(_) => true,
            Step::Delete(topic) | Step::Consume { topic, .. } => topics.contains_key(topic),
            // A longer retention in west would hide what the shortened archive is meant to show.
            Step::Configure { topic, .. } => topics.contains_key(topic) && topic != ARCHIVE,
            Step::Grow(topic) => {
                topics.get(topic).is_some_and(|found| found.partitions.len() < life::PARTITIONS_MAX)
            }
            Step::Purge(topic) => topics.contains_key(topic) && !is_compacted(topic),
            Step::ResetGroup(group) | Step::DeleteGroup(group) => !self.topics_of(group).is_empty(),
            Step::StrayWrite(topic) => self.is_stopped && LASTING_TOPICS.contains(&topic),
            Step::KillNode => self.fleet.any().is_ok(),
            Step::CleanUp(topic) => copies_of_deleted.contains_key(topic) && !topics.contains_key(topic),
            Step::ShortenArchive => {
                !self.is_stopped && !self.is_paused && topics[ARCHIVE].partitions[0].start == 0
            }
            Step::Pause => !self.is_stopped && !self.is_paused,
            Step::Failover(_) | Step::Promote { .. } | Step::Check => !self.is_stopped,
            Step::ReadOnly(_) | Step::Drill { .. } | Step::Wave { .. } => !self.is_stopped,
            Step::ReversedWave(_) => !self.is_stopped && !self.past.wants_consistent_cuts,
            Step::Chain | Step::Mistakes => !self.is_stopped,
            // The recovery knows only the links between east and west.
            Step::LoseFleet { .. } => !self.is_stopped && self.old_fleet.is_none() && self.hub_site.is_none(),
            Step::Failback { .. } | Step::BlockingFailback => self.is_stopped,
        }
    }

    pub fn perform(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Work => self.work(),
            Step::Create { topic, partitions, is_empty } => {
                self.create_topic(topic, partitions)?;
                if is_empty {
                    // Only a record shows that this name is an application's, so the next work writes one.
                    if topic != HEARTBEATS {
                        self.empty_topics.insert(topic);
                    }
                    return Ok(());
                }
                self.write(&[topic])
            }
            Step::Delete(topic) => self.delete_topic(topic),
            Step::Grow(topic) => self.grow(topic),
            // An owner purges old records. To delete records before they are mirrored is a loss, and no routine.
            Step::Purge(topic) => self.purge(topic, |partition| partition.confirmed_end - 1),
            Step::Configure { topic, config } => self.configure(topic, config),
            Step::Consume { group, topic } => self.consume(group, &[topic]),
            Step::ResetGroup(group) => self.reset_group(group),
            Step::DeleteGroup(group) => self.delete_group(group),
            Step::ToggleGrant(grant) => self.toggle_grant(grant),
            Step::AddUser(user) => self.add_user(user),
            Step::StrayWrite(topic) => self.write_stray(topic),
            Step::StallBroker { role, seconds } => self.stall_broker(role, Duration::from_secs(seconds)),
            Step::RestartBroker(role) => self.restart_broker(role),
            Step::KillNode => {
                self.ledger.has_lost_node = true;
                self.fleet.kill(FIRST_NODE)
            }
            Step::Pause => self.set_paused(true),
            Step::CleanUp(topic) => self.delete_mirror(topic),
            Step::ShortenArchive => self.shorten_archive(),
            Step::Failover(outage) => self.fail_over(outage),
            Step::Promote { blocks_writes, reverses } => self.promote(blocks_writes, reverses),
            Step::Failback { exports } => self.fail_back(exports),
            Step::BlockingFailback => self.fail_back_with_block(),
            Step::ReadOnly(is_read_only) => self.set_read_only(is_read_only),
            Step::Drill { exports } => self.drill(exports),
            Step::Wave { prefix, returns } => self.move_wave(prefix, returns),
            Step::ReversedWave(prefix) => self.reverse_wave(prefix),
            Step::Chain => self.fail_over_a_chain(),
            Step::Mistakes => self.make_and_undo_mistakes(),
            Step::LoseFleet { with_source } => self.lose_fleet(with_source),
            Step::Check => self.check(),
        }
    }

    pub fn active(&self) -> &Site {
        &self.sites[self.active]
    }

    pub fn standby(&self) -> &Site {
        &self.sites[1 - self.active]
    }

    fn site_mut(&mut self, role: Role) -> &mut Site {
        &mut self.sites[if role == Role::Active { self.active } else { 1 - self.active }]
    }
}
