//! Reads the settings that a node accepts from the output of `lockstep server --help`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::findings::Findings;
use crate::exec;

const PREFIX: &str = "LOCKSTEP_";

/// The settings for fleets of several nodes, which `deploy/` uses. A binary must accept all of them or none. A binary
/// that accepts none supports only single-node fleets.
const FLEET: [&str; 3] = ["LOCKSTEP_ADVERTISE", "LOCKSTEP_JOIN", "LOCKSTEP_JOIN_TOKEN_FILE"];

pub struct KnownSettings {
    variables: BTreeSet<String>,
    /// The variables that the CLI reads when it calls a node.
    client_variables: BTreeSet<String>,
    has_fleet: bool,
}

impl KnownSettings {
    pub fn from_binary(binary: &Path) -> Result<Self> {
        let (succeeded, help) = exec::capture(Command::new(binary).args(["server", "--help"]))?;
        ensure!(succeeded, "`{} server --help` failed: {help}", binary.display());
        let known = Self::from_help(&help);
        ensure!(!known.variables.is_empty(), "`{} server --help` names no variables", binary.display());
        let (succeeded, help) = exec::capture(Command::new(binary).args(["status", "--help"]))?;
        ensure!(succeeded, "`{} status --help` failed: {help}", binary.display());
        Ok(Self { client_variables: variables_in(&help), ..known })
    }

    pub fn from_help(help: &str) -> Self {
        let mut variables = variables_in(help);
        let has_fleet = FLEET.iter().any(|name| variables.contains(*name));
        if !has_fleet {
            variables.extend(FLEET.map(str::to_owned));
        }
        Self { variables, client_variables: BTreeSet::new(), has_fleet }
    }

    /// Returns a note for the report if the binary lacks the fleet settings.
    pub fn note(&self) -> Option<String> {
        (!self.has_fleet).then(|| {
            format!("this binary founds fleets of one: its word on {} was NOT asked for", FLEET.join(", "))
        })
    }

    /// Reports a variable that has Lockstep's prefix but that a node does not accept.
    pub fn check_variable(&self, name: &str, findings: &mut Findings) {
        if name.starts_with(PREFIX) && !self.variables.contains(name) {
            findings.expect(false, format!("{name} is no variable of `lockstep server`"));
        }
    }

    /// Checks a variable of a container in which both a node and the CLI run.
    pub fn check_node_or_client_variable(&self, name: &str, findings: &mut Findings) {
        if !self.client_variables.contains(name) {
            self.check_variable(name, findings);
        }
    }

    /// Reports a TOML key that a node does not accept.
    pub fn check_key(&self, key: &str, findings: &mut Findings) {
        let variable = format!("{PREFIX}{}", key.to_uppercase());
        let is_known = self.variables.contains(&variable);
        findings.expect(is_known, format!("{key} is no setting of `lockstep server`"));
    }

    /// Checks all keys of a TOML text, and returns the parsed table.
    pub fn check_toml(&self, text: &str, findings: &mut Findings) -> toml::Table {
        match text.parse::<toml::Table>() {
            Ok(table) => {
                table.keys().for_each(|key| self.check_key(key, findings));
                table
            }
            Err(error) => {
                findings.expect(false, format!("isn't TOML: {error}"));
                toml::Table::new()
            }
        }
    }
}

/// Returns the variables that a help text names. The name may be on the line after `[env:`.
pub fn variables_in(help: &str) -> BTreeSet<String> {
    let named = help.split("[env:").skip(1).filter_map(|text| text.split([']', '=']).next());
    named.map(|name| name.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "--listen <A> Where [env: LOCKSTEP_LISTEN]\n--log <F> Which [env: LOCKSTEP_LOG]\n";

    #[test]
    fn an_unknown_setting_is_reported() {
        let known = KnownSettings::from_help(HELP);
        let mut findings = Findings::default();
        known.check_variable("LOCKSTEP_LISTEN", &mut findings);
        known.check_variable("PATH", &mut findings);
        known.check_toml("log = 'info'\nlisten = 'a'", &mut findings);
        assert!(findings.problems.is_empty(), "{findings:?}");
        known.check_variable("LOCKSTEP_LISTENS", &mut findings);
        known.check_toml("logs = 'info'", &mut findings);
        known.check_toml("log: info", &mut findings);
        assert_eq!(findings.problems.len(), 3, "{findings:?}");
    }

    #[test]
    fn a_binary_with_one_fleet_setting_must_have_all() {
        let without = KnownSettings::from_help(HELP);
        assert!(without.note().is_some());
        let mut findings = Findings::default();
        without.check_key("join", &mut findings);
        assert!(findings.problems.is_empty());
        let with = KnownSettings::from_help(&format!("{HELP}--advertise <A> [env: LOCKSTEP_ADVERTISE]"));
        assert!(with.note().is_none());
        with.check_key("join", &mut findings);
        assert_eq!(findings.problems, ["join is no setting of `lockstep server`"]);
    }
}
