//! Writes the commands of findings. Every name is quoted, because any client of a cluster can choose a group's name.

use api_model::text::quote;
use kafka::api::acls::{Acl, Operation};
use kafka::authorizer::Resource;

use super::facts::{ClusterFacts, Scope};
use crate::shell::{KafkaTools, acl_flags, flag, lockstep};

/// With names of 249 bytes, a command stays below the 128 KiB that Linux allows for the argument of `sh -c`.
const NAMES_PER_COMMAND: usize = 200;

impl Scope<'_> {
    pub fn link_command(&self, verb: &str, flags: &str) -> String {
        lockstep(&format!("link {verb}"), &self.link.name, &format!("{}{flags}", self.cluster_flag()))
    }

    pub fn set_command(&self, key: &str, value: &str) -> String {
        self.link_command("update", &flag("config", &format!("{key}={value}")))
    }

    pub fn topic_command(&self, verb: &str, topic: &str, flags: &str) -> String {
        lockstep(verb, topic, &format!("{}{flags}", self.link_flags()))
    }

    pub fn link_flags(&self) -> String {
        flag("link", &self.link.name) + &self.cluster_flag()
    }

    /// The destination is always named, because `LOCKSTEP_CLUSTER` could select another link with the same name.
    fn cluster_flag(&self) -> String {
        flag("cluster", &self.link.destination)
    }
}

impl ClusterFacts {
    fn tools(&self) -> KafkaTools<'_> {
        KafkaTools { cluster: self.name.as_deref().unwrap_or("source"), bootstrap: self.bootstrap.as_deref() }
    }

    /// Returns a command for one of Kafka's tools.
    pub fn tool(&self, tool: &str, flags: &str) -> String {
        self.tools().command(tool, flags)
    }

    /// Returns the commands that allow Lockstep the operations on resources of one type and pattern type.
    pub fn grant(&self, resources: &[&Resource], operations: &[Operation]) -> Vec<String> {
        let principal = self.shown_principal().map_or_else(|| self.tools().variable("PRINCIPAL"), quote);
        let command = |chunk| {
            self.tool(
                "kafka-acls",
                &format!(" --add --allow-principal {principal}{}", acl_flags(chunk, operations)),
            )
        };
        resources.chunks(NAMES_PER_COMMAND).map(command).collect()
    }

    /// Returns the command that keeps an administrator's access when the cluster resource gets its first ACL.
    pub fn grant_administrator(&self) -> String {
        self.tool(
            "kafka-acls",
            &format!(" --add --allow-principal {} --operation All --cluster", self.tools().variable("ADMIN")),
        )
    }

    /// Returns the command that removes one ACL. The tool asks before it does so.
    pub fn revoke(&self, acl: &Acl) -> String {
        self.tools().change_acl("remove", acl)
    }

    pub fn restore(&self, acl: &Acl) -> String {
        self.tools().change_acl("add", acl)
    }

    pub fn deny_writes(&self, principal: &str, topics: &[&Resource]) -> Vec<String> {
        let who = flag("deny-principal", principal);
        let command =
            |chunk| self.tool("kafka-acls", &format!(" --add{who}{}", acl_flags(chunk, &[Operation::Write])));
        topics.chunks(NAMES_PER_COMMAND).map(command).collect()
    }
}
