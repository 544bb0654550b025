//! Loses every node, recovers the links in a new fleet, and lets the old fleet return.

use anyhow::{Context, Result, ensure};
use tests::lockstep::fleet::Fleet;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::names::{Name, ORDERS};
use super::operator::{items, text};
use super::script::{Authorizer, Generator, Outage, Past, Step};
use super::{Company, LIMIT, play_steps};

/// The shop writes and reads throughout, and the old fleet runs from its return to the end.
#[test]
fn the_company_loses_east_with_its_fleet_and_comes_home() {
    Scenario::share("company", |scenario| {
        let past = Past {
            brokers: 1,
            authorizers: [Authorizer::Closed; 2],
            wants_consistent_cuts: false,
            has_high_offsets: false,
            ..Generator::new(scenario.seed()).past
        };
        let steps = [
            Step::ReadOnly(true),
            Step::LoseFleet { with_source: true },
            Step::Work,
            Step::StrayWrite(ORDERS),
            Step::BlockingFailback,
            Step::Check,
            Step::Promote { blocks_writes: true, reverses: true },
            Step::Work,
        ];
        play_steps(scenario, past, &steps)
    });
}

impl Company {
    pub fn lose_fleet(&mut self, with_source: bool) -> Result<()> {
        self.check()?;
        let source = self.active().name;
        self.work()?;
        self.fleet.kill_all()?;
        self.ledger.has_lost_node = true;
        if with_source {
            self.fail_over_after(Outage::Crash, Self::recover)?;
        } else {
            self.recover()?;
        }
        self.run(&format!("cluster update {source} --config {}", self.login_file(source)))?;
        self.recover_idle_link(source)?;
        if !with_source {
            self.run(&format!("link resume {}", self.link()))?;
        }
        self.work()?;
        self.restart_old_fleet()
    }

    fn login_file(&self, cluster: Name) -> String {
        format!("{}/{cluster}.properties", self.directory.display())
    }

    /// The new fleet has only a login to the standby.
    fn recover(&mut self) -> Result<()> {
        let new = Fleet::bootstrap(&self.directory.join("new-fleet"), 1, false)?;
        self.old_fleet = Some(std::mem::replace(&mut self.fleet, new));
        let standby = self.standby().name;
        self.run(&format!("cluster create {standby} --config {}", self.login_file(standby)))?;
        let command = format!("link recover {} --destination {standby}", self.link());
        self.run(&format!("{command} --yes"))
    }

    /// The link of an earlier return knows which ACLs it has created, and the old fleet must lose it too.
    fn recover_idle_link(&mut self, cluster: Name) -> Result<()> {
        let list = self.get(&format!("/lockstep/v1/clusters/{cluster}/recovery-records"))?;
        for record in items(&list["records"]) {
            let link = text(&record["link_name"]);
            self.run(&format!("link recover {link} --destination {cluster} --yes"))?;
            self.run(&format!("link resume {link}"))?;
        }
        Ok(())
    }

    /// The later checks judge the records and offsets.
    fn restart_old_fleet(&mut self) -> Result<()> {
        let before = self.rights(self.active())?;
        let path = format!("/kafka/v3/{}", self.link_path());
        let old = self.old_fleet.as_mut().context("no fleet was lost")?;
        old.restart_all()?;
        wait_until("the old fleet notices the recovery", LIMIT, || {
            let link = old.any()?.get_json(&path)?;
            ensure!(items(&link["protection"]["risks"]).any(|risk| risk["code"] == "LINK_TAKEN"), "{link:#}");
            Ok(())
        })?;
        let changed = &before ^ &self.rights(self.active())?;
        ensure!(changed.is_empty(), "the old fleet's return has changed {changed:?}");
        self.check_is_open()
    }
}
