//! Stops mirrors while the shop stays where it is: a drill, and a wave of a migration.

use anyhow::{Context, Result, ensure};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;

use super::check::{poll, verdict};
use super::judge::{self, Occasion};
use super::ledger::Ledger;
use super::names::{DESTINATION_GRANTS, GROUPS, Name, ORDERS, WRITE_BLOCK_GRANT, acls_of};
use super::operator::items;
use super::{Company, clients};

const TEST_GRANT: Name = "ALLOW User:local READ GROUP LITERAL drill";

impl Company {
    /// The next check finds any record or commit that is left of the test.
    pub fn drill(&mut self, exports: bool) -> Result<()> {
        self.consume(GROUPS[1], &[ORDERS])?;
        self.check()?;
        self.standby().grant(&[TEST_GRANT])?;
        self.operate(&format!("link failover {}", self.link()))?;
        self.write_stray(ORDERS)?;
        let last = self.ledger.single_copies.last().context("the test has written nothing")?;
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(ORDERS, last.partition, Offset::Offset(last.offset + 1))?;
        // Production usually has no offset of the last group.
        GROUPS[1..].iter().try_for_each(|group| clients::commit(self.standby(), group, &offsets))?;
        // The groups commit nothing in production, so no later commit can hide that of the test.
        self.write(&[ORDERS, "pay.ledger"])?;
        self.revert(exports, "")?;
        let has_escaped = self.active().acls()?.contains(&acls_of(TEST_GRANT)[0]);
        ensure!(!has_escaped, "the drill's grant has reached production");
        self.standby().set_grants(&[TEST_GRANT], false)
    }

    fn revert(&mut self, exports: bool, flags: &str) -> Result<()> {
        self.ledger.forget_superseded_copies();
        let mut command = format!("link revert {} {flags} {}", self.link(), self.restore_flags(exports));
        let (plan, _) = self.plan_and_operate(&mut command)?;
        self.forget_given_up(exports, &plan)?;
        self.check_is_open()
    }

    /// Promotes the topics with this prefix. Then the wave either returns, or the other topics follow.
    pub fn move_wave(&mut self, prefix: Name, returns: bool) -> Result<()> {
        self.check()?;
        self.work()?;
        let selection = format!("--topics {prefix}*");
        let mut command = format!("link promote {} {selection}", self.link());
        if self.past.wants_consistent_cuts {
            let refusal = self.ask(&format!("{command} --dry-run"))?;
            let is_refused = refusal["operation"]["state"] != "PLANNED";
            ensure!(is_refused && refusal.to_string().contains("transactional"), "{refusal:#}");
            return Ok(());
        }
        self.active().grant(&[WRITE_BLOCK_GRANT])?;
        if returns {
            command += " --block-writes";
        }
        self.promote_wave(prefix, command)?;
        if returns { self.revert(true, &selection) } else { self.promote(false, false) }
    }

    /// The wave's producers move at once. The groups stay behind, and read what they write from the reversed mirrors.
    pub fn reverse_wave(&mut self, prefix: Name) -> Result<()> {
        let wave =
            Vec::from_iter(self.ledger.topics.keys().copied().filter(|topic| topic.starts_with(prefix)));
        self.consume(GROUPS[0], &[&wave[..], &[ORDERS]].concat())?;
        self.check()?;
        self.active().grant(&DESTINATION_GRANTS)?;
        self.promote_wave(prefix, format!("link promote {} --topics {prefix}* --reverse", self.link()))?;
        self.active = 1 - self.active;
        self.write(&wave)?;
        self.active = 1 - self.active;
        let written = self.part_of_ledger(|topic| topic.starts_with(prefix));
        poll(|| {
            let findings = judge::destination(&written, &clients::view(self.active())?, Occasion::Check);
            Ok(verdict(&findings, &Value::Null))
        })??;
        // The plan has named the first group as shared. The last one may begin to read the wave only now.
        self.consume(GROUPS[0], &wave)?;
        self.consume(GROUPS[2], &wave)?;
        self.run(&format!("link sync-offsets {} --late {}", self.link(), GROUPS[2]))?;
        self.ledger.reversed_wave = Some(prefix);
        self.promote(false, true)?;
        self.ledger.reversed_wave = None;
        Ok(())
    }

    fn promote_wave(&mut self, prefix: Name, mut command: String) -> Result<()> {
        let mut before = self.rights(self.active())?;
        let (plan, result) = self.plan_and_operate(&mut command)?;
        let wave = self.part_of_ledger(|topic| topic.starts_with(prefix));
        let mut after = self.rights(self.standby())?;
        for rights in [&mut before, &mut after] {
            rights.retain(|right| wave.topics.contains_key(right.resource));
        }
        let mut findings = judge::destination(&wave, &clients::view(self.standby())?, Occasion::Promotion);
        findings.extend(judge::access(&before, &after, &plan));
        self.conclude(findings, &plan, &result)?;
        self.check_rest(prefix)
    }

    /// The link must go on for the other topics, without an error for the wave.
    fn check_rest(&mut self, prefix: Name) -> Result<()> {
        self.write(&[ORDERS])?;
        self.consume(GROUPS[0], &[ORDERS])?;
        let rest = self.part_of_ledger(|topic| !topic.starts_with(prefix));
        poll(|| {
            let protection = self.protection()?;
            self.follow_advice(&protection)?;
            let mut findings = judge::destination(&rest, &clients::view(self.standby())?, Occasion::Check);
            let errors = items(&protection["risks"]).filter(|risk| risk["severity"] == "ERROR");
            findings.extend(errors.map(|risk| format!("the wave has left the error {}", risk["code"])));
            Ok(verdict(&findings, &protection))
        })?
    }

    fn part_of_ledger(&self, selects: impl Fn(&str) -> bool) -> Ledger {
        let mut topics = self.ledger.topics.clone();
        topics.retain(|name, _| selects(name));
        Ledger { topics, ..Ledger::default() }
    }
}
