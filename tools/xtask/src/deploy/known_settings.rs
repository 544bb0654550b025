//! Reads the settings that a node accepts from the output of `lockstep server --help`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::findings::Findings;
use crate::exec;

const PREFIX: &str = "LOCKSTEP_";

pub struct KnownSettings {
    variables: BTreeSet<String>,
    /// The variables that the CLI reads when it calls a node.
    client_variables: BTreeSet<String>,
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
        Self { variables: variables_in(help), client_variables: BTreeSet::new() }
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
}
