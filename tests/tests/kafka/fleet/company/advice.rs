//! Follows the advice that Lockstep prints. The operator acts only on an alarm whose cause may need a person, and only
//! once for each cause. Any other alarm must end without help.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::judge::messages;
use super::names::{ADMIN_GRANT, LOCAL_GRANT, LOCKSTEP, Name, SHIPPING};
use super::operator::{items, text};
use super::script::Authorizer;
use super::{Company, WEST};

/// The commands that may cure a recreated topic.
const CURES: [&str; 2] = ["link replace-copies", "mirror delete"];

impl Company {
    pub fn follow_advice(&mut self, protection: &Value) -> Result<()> {
        for risk in items(&protection["risks"]).filter(|risk| risk["severity"] != "NOTICE") {
            let message = text(&risk["message"]);
            if self.past.authorizers[WEST] == Authorizer::WithoutAcls && message.contains("ACL") {
                self.grant_as_advised()?;
            }
            if message.contains("deleted and created again") {
                self.cure_recreated_topics(risk)?;
            }
            if self.ledger.has_lost_node && message.contains("of unknown author") {
                self.reset_as_advised(risk)?;
            }
            let is_shop_moved = risk["kind"] == "GROUP_MOVED_FORWARD" && risk["groups"] == json!([SHIPPING]);
            if is_shop_moved && std::mem::take(&mut self.ledger.has_abandoned_shop) {
                self.reset_as_advised(risk)?;
            }
        }
        Ok(())
    }

    fn reset_as_advised(&mut self, risk: &Value) -> Result<()> {
        let advice = text(&risk["fix"]).split('\'').find_map(|part| part.strip_prefix("lockstep "));
        let Some(advice) = advice else { return Ok(()) };
        for group in items(&risk["groups"]) {
            let command = advice.replace("LINK", self.link()).replace("GROUP", text(group));
            // The command exits with 1 while another group differs.
            let result = self.ask(&command)?;
            eprintln!("    $ lockstep {command}\n      {result}");
        }
        Ok(())
    }

    /// Returns the recreated topics that a risk or an outcome lists.
    pub fn recreated_in(&self, row: &Value) -> Vec<Name> {
        items(&row["topics"]).filter_map(|topic| self.ledger.recreated.get(text(topic)).copied()).collect()
    }

    fn cure_recreated_topics(&mut self, risk: &Value) -> Result<()> {
        let topics = self.recreated_in(risk);
        let advice = format!("{} {}", text(&risk["message"]), text(&risk["fix"]));
        let mut quoted = advice.split('\'').filter_map(|part| part.strip_prefix("lockstep "));
        let Some(cure) = quoted.find(|command| CURES.iter().any(|cure| command.starts_with(cure))) else {
            return Ok(());
        };
        let filled = |topic: &Name| cure.replace("LINK", self.link()).replace("TOPIC", topic);
        for command in BTreeSet::from_iter(topics.iter().map(filled)) {
            eprintln!("    the operator follows {}: {advice}", text(&risk["code"]));
            self.run(&format!("{command} --yes"))?;
        }
        for topic in topics {
            self.ledger.recreated.remove(topic);
            self.ledger.copies_of_deleted.remove(topic);
        }
        Ok(())
    }

    /// Gives a cluster without ACLs the grants of `doctor --print-acls`, after those of its own users.
    fn grant_as_advised(&mut self) -> Result<()> {
        let report = self.ask(&format!("doctor --link {}", self.link()))?;
        let mut commands = messages(&report["acl_commands"]);
        commands.retain(|command| {
            command.starts_with("kafka-acls")
                && command.contains("west-admin")
                && command.contains(&format!("--add --allow-principal User:{LOCKSTEP}"))
        });
        for command in &commands {
            eprintln!("    $ {command}");
            self.sites[WEST].grant(&[ADMIN_GRANT, LOCAL_GRANT])?;
            self.sites[WEST].grant(&Vec::from_iter(grants_of(command)?.iter().map(String::as_str)))?;
            self.past.authorizers[WEST] = Authorizer::Open;
        }
        Ok(())
    }
}

/// Returns the grants that `kafka-acls --add` would create. Running that tool would cost seconds of CPU time.
fn grants_of(command: &str) -> Result<Vec<String>> {
    let words: Vec<_> = command.split([' ', '=']).map(|word| word.trim_matches('\'')).collect();
    let values = |flag: Name| words.windows(2).filter(move |pair| pair[0] == flag).map(|pair| pair[1]);
    let principal = values("--allow-principal").next().context("the command names no principal")?;
    let operations =
        values("--operation").map(|name| name.replace("Configs", "_Configs").replace("Action", "_Action"));
    let operations = Vec::from_iter(operations).join(",").to_uppercase();
    let pattern = values("--resource-pattern-type").next().unwrap_or("literal").to_uppercase();
    let mut resources = Vec::new();
    for (flag, kind) in
        [("--topic", "TOPIC"), ("--group", "GROUP"), ("--transactional-id", "TRANSACTIONAL_ID")]
    {
        resources.extend(values(flag).map(|name| format!("{kind} {pattern} {name}")));
    }
    if words.contains(&"--cluster") {
        resources.push("CLUSTER LITERAL kafka-cluster".into());
    }
    Ok(resources.iter().map(|resource| format!("ALLOW {principal} {operations} {resource}")).collect())
}
