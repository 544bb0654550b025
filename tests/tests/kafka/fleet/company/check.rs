//! Checks a running link. It must become PROTECTED, and the standby must then have what the clients need.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use serde_json::Value;

use super::access::{self, Rights};
use super::clients::{self, View};
use super::judge::{self, Occasion};
use super::names::{FUTURE_TOPICS, USERS};
use super::operator::{items, text};
use super::site::Site;
use super::{Company, EAST, LIMIT};

/// Polls are calm, because several seeds share the machine.
const POLL: Duration = Duration::from_secs(2);
/// The manual says that a new risk appears within this time.
const RISK_DELAY: Duration = Duration::from_secs(15);
/// The longest time for which a link may say PROTECTED against the judge. It is [`RISK_DELAY`] on a busy machine.
const FALSE_CLAIM_LIMIT: Duration = Duration::from_secs(60);

/// Repeats `attempt` while its inner result is an error, for at most [`LIMIT`]. An outer error ends the wait.
pub fn poll<T>(mut attempt: impl FnMut() -> Result<Result<T>>) -> Result<Result<T>> {
    let began = Instant::now();
    let mut last_reason = String::new();
    loop {
        let error = match attempt()? {
            Err(error) if began.elapsed() < LIMIT => error,
            outcome => return Ok(outcome),
        };
        let reason = Vec::from_iter(error.to_string().lines().take(2)).join(" ");
        if reason != last_reason {
            eprintln!("    waiting after {} s: {reason}", began.elapsed().as_secs());
            last_reason = reason;
        }
        thread::sleep(POLL);
    }
}

pub fn verdict(findings: &[String], output: &Value) -> Result<()> {
    ensure!(findings.is_empty(), "the judge finds:\n- {}\nLockstep says: {output:#}", findings.join("\n- "));
    Ok(())
}

fn is_protected_but_for_fillers(protection: &Value) -> bool {
    let mut alarms = items(&protection["risks"]).filter(|risk| risk["severity"] != "NOTICE");
    protection["level"] == "PROTECTED"
        || (protection["level"] == "PARTIAL" && alarms.all(|risk| risk["kind"] == "FILLERS_READABLE"))
}

impl Company {
    pub fn protection(&mut self) -> Result<Value> {
        Ok(self.get(&format!("/kafka/v3/{}", self.link_path()))?["protection"].take())
    }

    /// A mirror that starts above zero warns of fillers for 75 s. Life goes on meanwhile, and only the last check
    /// waits for the end of that warning.
    pub fn check(&mut self) -> Result<()> {
        self.check_when(is_protected_but_for_fillers)
    }

    fn check_when(&mut self, is_protected: fn(&Value) -> bool) -> Result<()> {
        self.set_paused(false)?;
        if !self.ledger.changed_grants.is_empty() {
            // A plan that reads the source names a change at once, but only a round of the sync protects it.
            self.node()?;
            thread::sleep(RISK_DELAY);
        }
        if let Some(shop) = &self.shop {
            self.ledger.add_report(shop.report());
        }
        let mut protected_since = None;
        let outcome = poll(|| {
            let protection = self.protection()?;
            verdict(&self.locked_out()?, &protection)?;
            if !is_protected(&protection) {
                protected_since = None;
                self.follow_advice(&protection)?;
                let kinds: Vec<_> = items(&protection["risks"])
                    .map(|risk| text(risk.get("code").unwrap_or(&risk["kind"])))
                    .collect();
                return Ok(Err(anyhow!("the link is {} with {kinds:?}", text(&protection["level"]))));
            }
            let claimed_for = protected_since.get_or_insert_with(Instant::now).elapsed();
            let outcome = verdict(&self.standby_findings()?, &protection);
            if claimed_for > FALSE_CLAIM_LIMIT { outcome.map(Ok) } else { Ok(outcome) }
        });
        if !matches!(outcome, Ok(Ok(()))) {
            self.print_diagnosis();
        }
        if let Err(error) = outcome? {
            let findings = [vec![error.to_string()], self.standby_findings()?].concat();
            verdict(&findings, &self.protection()?)?;
        }
        self.check_careless_clients()?;
        self.ledger.confirm();
        Ok(())
    }

    /// Gives late alarms and deletions the time to appear, and checks again.
    pub fn finish(&mut self) -> Result<()> {
        if !self.is_stopped {
            thread::sleep(RISK_DELAY);
            self.check_when(|protection| protection["level"] == "PROTECTED")?;
        }
        self.stop_shop()
    }

    pub fn print_diagnosis(&mut self) {
        for command in ["mirror list --link", "link task list", "doctor --link"] {
            if let Err(error) = self.run(&format!("{command} {}", self.link())) {
                eprintln!("{error:#}");
            }
        }
        for site in &self.sites {
            eprintln!("The ACLs of {}: {:#?}", site.name, site.acls());
        }
    }

    fn standby_findings(&mut self) -> Result<Vec<String>> {
        let standby = clients::view(self.standby())?;
        let mut findings = judge::destination(&self.ledger, &standby, Occasion::Check);
        let active = clients::view(self.active())?;
        findings.extend(self.vanished(&active, &standby));
        findings.extend(self.carried_away(if self.active == EAST { &active } else { &standby })?);
        findings.extend(self.opened_topics()?);
        findings.extend(self.writers_of_mirrors()?);
        findings.extend(self.hub_findings()?);
        // Write access arrives only with a move.
        let readers = |site| {
            let mut rights = self.rights(site)?;
            rights.retain(|right| right.operation == "READ");
            anyhow::Ok(rights)
        };
        let before = readers(self.active())?;
        let after = readers(self.standby())?;
        if before != after {
            let plan = self.ask(&format!("link failover {} --dry-run", self.link()))?;
            findings.extend(judge::access(&before, &after, &plan));
        }
        Ok(findings)
    }

    /// Reports the records that nobody has allowed Lockstep to delete.
    pub fn vanished(&self, active: &View, standby: &View) -> Vec<String> {
        let ledger = &self.ledger;
        let partitions = ledger.topics.values().flat_map(|topic| &topic.partitions);
        let findings = [
            judge::vanished(
                "of the active cluster",
                partitions.flat_map(|partition| partition.kept()),
                &[active],
            ),
            judge::vanished("that only one cluster had", &ledger.single_copies, &[active, standby]),
            judge::vanished(
                "in copies of deleted topics",
                ledger.copies_of_deleted.values().flatten(),
                &[standby],
            ),
            judge::vanished("of local topics", &self.local_records[self.active], &[active]),
            judge::vanished("of local topics", &self.local_records[1 - self.active], &[standby]),
        ];
        findings.into_iter().flatten().collect()
    }

    pub fn rights(&self, site: &Site) -> Result<Rights> {
        access::rights(site, &USERS, &Vec::from_iter(self.ledger.topics.keys().copied().chain(FUTURE_TOPICS)))
    }
}
