//! Fails over, promotes and fails back, and judges each result.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tests::kafka::cluster::KafkaCluster;

use super::Company;
use super::access::{Rights, accepts_login};
use super::careless::ForgottenProducer;
use super::check::{poll, verdict};
use super::clients::{self, Record, View};
use super::judge::{self, Occasion, messages};
use super::names::{DESTINATION_GRANTS, ORDERS, SHOP, WRITE_BLOCK_GRANT};
use super::operator::{items, text};
use super::script::{Outage, Role};

const EXPORT: &str = "export";
const REFUSALS: [&str; 2] = ["is refused, and changes nothing", "is refused, and nothing was changed"];

impl Company {
    pub fn fail_over(&mut self, outage: Outage) -> Result<()> {
        self.fail_over_after(outage, |_| Ok(()))
    }

    /// `prepare` runs between the outage and the failover.
    pub fn fail_over_after(&mut self, outage: Outage, prepare: fn(&mut Self) -> Result<()>) -> Result<()> {
        let rights = self.rights(self.active())?;
        let claim = self.claim(&rights)?;
        match outage {
            Outage::None => self.stop_shop()?,
            Outage::Freeze => self.site_mut(Role::Active).for_each_broker(KafkaCluster::pause)?,
            Outage::Crash => self.site_mut(Role::Active).for_each_broker(KafkaCluster::kill)?,
        }
        prepare(self)?;
        let mut command = format!("link failover {}", self.link());
        let plan = match outage {
            Outage::None => self.wait_for_plan(&mut command)?,
            _ => self.ask(&format!("{command} --dry-run"))?,
        };
        let result = self.operate(&command)?;
        if let Some(shop) = self.shop.take() {
            self.ledger.has_abandoned_shop = true;
            self.ledger.add_report(shop.report());
        }
        let loss = result.pointer("/protection/loss/offsets").context("the result states no loss")?.as_u64();
        let mut findings = self.access_findings(rights, &plan, outage)?;
        if let Some(claim) = claim {
            findings.extend(claim.findings(&self.rights(self.standby())?, &clients::view(self.standby())?));
        }
        findings.extend(self.move_clients(Occasion::Failover { loss })?);
        // A grant that the failover has missed stays at the former source, as if it had been revoked afterwards.
        self.ledger.revoked_grants.extend(&self.ledger.changed_grants);
        // Only a write shows that the clients use the empty copy of an earlier topic.
        self.empty_topics.retain(|topic| !self.ledger.left_behind.contains(topic));
        self.conclude(findings, &plan, &result)?;
        let former = self.site_mut(Role::Standby);
        match outage {
            Outage::None => {}
            Outage::Freeze => former.for_each_broker(KafkaCluster::resume)?,
            Outage::Crash => former.kafka.restart_all()?,
        }
        former.wait_recovered()?;
        self.set_paused(false)
    }

    pub fn promote(&mut self, blocks_writes: bool, reverses: bool) -> Result<()> {
        self.set_paused(false)?;
        let rights = self.rights(self.active())?;
        let mut command = format!("link promote {}", self.link());
        self.active().grant(&[WRITE_BLOCK_GRANT])?;
        if blocks_writes {
            command += " --block-writes";
        }
        if reverses {
            self.active().grant(&DESTINATION_GRANTS)?;
            command += " --reverse";
            self.is_read_only[self.active] |= blocks_writes;
        }
        if reverses || !blocks_writes {
            self.stop_shop()?;
        }
        // The producer would rightly fail a reversed mirror that the operator has left open.
        let is_guarded = !reverses || self.is_read_only == [true; 2];
        let name = format!("slow-{}", self.next_serial());
        let forgotten = is_guarded.then(|| ForgottenProducer::start(self.active().user(SHOP), ORDERS, name));
        let forgotten = forgotten.transpose()?;
        let (plan, result) = self.plan_and_operate(&mut command)?;
        if let Some(forgotten) = forgotten {
            self.ledger.add(forgotten.finish()?);
        }
        self.stop_shop()?;
        let mut findings = self.access_findings(rights, &plan, Outage::None)?;
        findings.extend(self.move_clients(Occasion::Promotion)?);
        self.is_stopped = !reverses;
        self.conclude(findings, &plan, &result)
    }

    pub fn fail_back(&mut self, exports: bool) -> Result<()> {
        self.fail_back_with(exports, "")
    }

    pub fn fail_back_with(&mut self, exports: bool, flags: &str) -> Result<()> {
        self.standby().grant(&DESTINATION_GRANTS)?;
        self.ledger.forget_superseded_copies();
        let mut command = format!("link failback {} {flags} {}", self.link(), self.restore_flags(exports));
        let mut before = View::new();
        if self.past.skips_history {
            command += " --skip-history";
            before = clients::view(self.standby())?;
        }
        let rights = self.rights(self.active())?;
        let (plan, result) = self.plan_and_operate(&mut command)?;
        self.is_stopped = false;
        self.forget_given_up(exports, &plan)?;
        let mut findings = self.leave_history(&plan, &before);
        if self.past.skips_history && flags.contains("--block-writes") {
            findings.extend(self.leave_forgotten_history()?);
        }
        findings.extend(self.vanished(&clients::view(self.active())?, &clients::view(self.standby())?));
        findings.extend(judge::access(
            &self.settled(rights),
            &self.settled(self.rights(self.active())?),
            &plan,
        ));
        self.conclude(findings, &plan, &result)
    }

    /// Returns the flags of a command that may delete a topic and copy it again.
    pub fn restore_flags(&self, exports: bool) -> String {
        let export = self.directory.join(EXPORT);
        let consent = if exports { format!("--export {}", export.display()) } else { "--discard".into() };
        if self.past.has_high_offsets { consent + " --prepare" } else { consent }
    }

    pub fn forget_given_up(&mut self, exports: bool, plan: &Value) -> Result<()> {
        if exports {
            return self.forget_exported();
        }
        self.ledger.single_copies.retain(|record| !is_counted(record, plan));
        Ok(())
    }

    pub fn forget_exported(&mut self) -> Result<()> {
        let saved = exported_values(&self.directory.join(EXPORT))?;
        self.ledger.single_copies.retain(|record| !saved.contains(&BASE64_STANDARD.encode(&record.value)));
        Ok(())
    }

    /// Repeats the dry run until it succeeds, as the manual says. The command gains the flags that a refusal advises.
    pub fn wait_for_plan(&mut self, command: &mut String) -> Result<Value> {
        let outcome = poll(|| {
            let plan = self.ask(&format!("{command} --dry-run"))?;
            let omissions = plan["clients"]["not_checked"].to_string();
            let is_source_recovering = omissions.contains("the source cannot be read") && !self.is_paused;
            if omissions.contains("did not respond") || is_source_recovering {
                return Ok(Err(anyhow!("the plan is incomplete: {omissions}")));
            }
            if plan["operation"]["state"] == "PLANNED" {
                return Ok(Ok(plan));
            }
            if self.is_stopped {
                let conflicts = items(&plan["outcomes"]).filter(|group| group["outcome"] == "CONFLICT");
                let topics: Vec<_> = conflicts
                    .flat_map(|group| items(&group["topics"]))
                    .map(text)
                    .filter(|topic| {
                        self.ledger.recreated.contains(*topic) || self.ledger.left_behind.contains(*topic)
                    })
                    .collect();
                let flag = "--skip-topics";
                if !topics.is_empty() && plan.to_string().contains(flag) && !command.contains(flag) {
                    *command += &format!(" {flag} {}", topics.join(","));
                }
            } else {
                let protection = self.protection()?;
                self.follow_advice(&protection)?;
            }
            Ok(Err(anyhow!(
                "`lockstep {command}` is refused: {}\n\n{plan:#}",
                items(&plan["outcomes"]).last().unwrap_or(&plan)
            )))
        });
        outcome?.inspect_err(|_| self.print_diagnosis())
    }

    /// Returns an operation's plan and result. The clusters can change after a dry run, so one refusal leads to a new plan.
    pub fn plan_and_operate(&mut self, command: &mut String) -> Result<(Value, Value)> {
        let plan = self.wait_for_plan(command)?;
        match self.operate(command) {
            Err(error) if REFUSALS.iter().any(|words| error.to_string().contains(words)) => {
                eprintln!("    {error}")
            }
            result => return Ok((plan, result?)),
        }
        let plan = self.wait_for_plan(command)?;
        Ok((plan, self.operate(command)?))
    }

    /// Runs an operation, and returns its result.
    pub fn operate(&mut self, command: &str) -> Result<Value> {
        self.operate_on(&self.link_path(), command)
    }

    pub fn operate_on(&mut self, link_path: &str, command: &str) -> Result<Value> {
        self.run(&format!("{command} --yes"))?;
        self.prepare_after(command)?;
        let outcome = poll(|| {
            let row = self.get(&format!("/lockstep/v1/{link_path}/operation"))?;
            let is_running = row["operation"]["state"] == "RUNNING";
            Ok(if is_running {
                Err(anyhow!("the operation waits for {}\n\n{row:#}", row["waiting_for"]))
            } else {
                Ok(row)
            })
        });
        let result = outcome?.inspect_err(|_| self.print_diagnosis())?;
        eprintln!("      {}", text(&result["total"]));
        ensure!(result["operation"]["state"] == "DONE", "the operation has failed: {result:#}");
        Ok(result)
    }

    /// Compares the users' access in the standby with what they had before the move.
    fn access_findings(&mut self, before: Rights, plan: &Value, outage: Outage) -> Result<Vec<String>> {
        self.ledger.missed_grants.clear();
        if outage != Outage::None {
            self.ledger.missed_grants.extend(&self.ledger.changed_grants);
        }
        let after = self.rights(self.standby())?;
        let mut findings = judge::access(&self.settled(before), &self.settled(after), plan);
        let is_unchecked =
            messages(&plan["clients"]["not_checked"]).iter().any(|note| note.contains("SCRAM"));
        for user in std::mem::take(&mut self.ledger.new_users) {
            let is_named =
                messages(plan).iter().any(|message| message.contains(user) && message.contains("SCRAM"));
            let is_announced = is_named || (is_unchecked && outage != Outage::None);
            if !is_announced && !accepts_login(self.standby(), user)? {
                findings.push(format!("{user} cannot sign in, and the plan does not say so"));
            }
            self.standby().add_user(user)?;
        }
        Ok(findings)
    }

    /// Leaves out the rights that a lost source has changed at the last moment, and those that a wave has moved.
    fn settled(&self, mut rights: Rights) -> Rights {
        rights.retain(|right| {
            self.ledger.reversed_wave.is_none_or(|prefix| !right.resource.starts_with(prefix))
        });
        rights
            .retain(|right| self.ledger.missed_grants.iter().all(|grant| right.pattern_in(grant).is_none()));
        rights
    }

    /// Judges the standby at once, because the clients start there without a pause.
    fn move_clients(&mut self, occasion: Occasion) -> Result<Vec<String>> {
        let view = clients::view(self.standby())?;
        let findings = judge::destination(&self.ledger, &view, occasion);
        self.ledger.continue_in(&view);
        self.active = 1 - self.active;
        self.is_stopped = true;
        self.start_shop()?;
        Ok(findings)
    }

    /// Keeps the findings for the end of the run, so that one fault does not hide the next.
    pub fn conclude(&mut self, findings: Vec<String>, plan: &Value, result: &Value) -> Result<()> {
        if let Err(error) = verdict(&findings, result) {
            eprintln!(
                "{error}\nThe plan was: {plan:#}\nThe active cluster has: {:#?}",
                self.active().acls()?
            );
        }
        self.findings.extend(findings);
        Ok(())
    }
}

/// Returns the values of all exported records, in base64.
fn exported_values(directory: &Path) -> Result<Vec<String>> {
    let mut values = Vec::new();
    if directory.exists() {
        for file in fs::read_dir(directory)? {
            for line in fs::read_to_string(file?.path())?.lines() {
                values.push(text(&serde_json::from_str::<Value>(line)?["value"]).to_owned());
            }
        }
    }
    Ok(values)
}

/// Returns whether the plan of a failback counts the record among those that it deletes.
fn is_counted(record: &Record, plan: &Value) -> bool {
    let deletions =
        items(&plan["deletions"]).filter(|deletion| deletion["source_topic_name"] == record.topic);
    deletions.flat_map(|deletion| items(&deletion["partitions"])).any(|row| {
        let is_within =
            |from: &str, to: &str| (row[from].as_i64()..row[to].as_i64()).contains(&Some(record.offset));
        row["partition"] == record.partition
            && is_within("log_start_offset", "log_end_offset")
            && !is_within("mirrored_start_offset", "mirrored_end_offset")
    })
}
