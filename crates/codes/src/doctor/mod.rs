//! Rates what `lockstep doctor` finds, and gives the advice.
//!
//! A check of the doctor names a [`Diagnosis`], and supplies only the message and the shell commands. A diagnosis has no
//! public code, unless it is also a kind of problem.

mod advice;
mod table;
#[cfg(test)]
mod tests;

use api_model::{Finding, ProblemKind, Severity};

pub use self::advice::{MissingPermission, client_advice};
pub use self::table::Diagnosis;
use crate::problems::{self, Row};

/// One of the doctor's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    Acls,
    Capabilities,
    Clients,
    Connection,
    Failover,
    Filters,
    Groups,
    Limits,
    Mirrors,
    Network,
    Partitions,
    Permissions,
    Protection,
    Relay,
    Schemas,
    Tasks,
    Writers,
}

impl Check {
    /// Returns the name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Acls => "acls",
            Self::Capabilities => "capabilities",
            Self::Clients => "clients",
            Self::Connection => "connection",
            Self::Failover => "failover",
            Self::Filters => "filters",
            Self::Groups => "groups",
            Self::Limits => "limits",
            Self::Mirrors => "mirrors",
            Self::Network => "network",
            Self::Partitions => "partitions",
            Self::Permissions => "permissions",
            Self::Protection => "protection",
            Self::Relay => "relay",
            Self::Schemas => "schemas",
            Self::Tasks => "tasks",
            Self::Writers => "writers",
        }
    }

    pub fn passed(self, message: impl Into<String>) -> Finding {
        finding(self.name(), Severity::Ok, message.into())
    }

    pub fn not_checked(self, message: impl Into<String>) -> Finding {
        finding(self.name(), Severity::NotChecked, message.into())
    }

    /// Shows a problem of the link's assessment, with the fix that the assessment has for it. A notice is no finding.
    pub fn problem(self, row: Row, message: String, fix: String) -> Option<Finding> {
        let severity = row.doctor_severity()?;
        // The advice for what was not checked is to run the doctor.
        let advice = (severity != Severity::NotChecked).then_some(fix);
        let code = Some(row.kind.code().to_owned());
        Some(Finding { advice, code, ..finding(self.name(), severity, message) })
    }
}

/// The source of a diagnosis's severity.
enum Rating {
    Own(Severity),
    /// The link's assessment has the same problem, so both take its severity from the table of problems.
    Problem(ProblemKind),
}

impl From<Severity> for Rating {
    fn from(severity: Severity) -> Self {
        Self::Own(severity)
    }
}

impl From<ProblemKind> for Rating {
    fn from(kind: ProblemKind) -> Self {
        Self::Problem(kind)
    }
}

impl Diagnosis<'_> {
    pub fn finding(self, message: impl Into<String>) -> Finding {
        let (check, rating, advice) = self.row();
        let (severity, code) = match rating {
            Rating::Own(severity) => (severity, None),
            Rating::Problem(kind) => {
                let severity = problems::row(kind).doctor_severity().unwrap_or(Severity::Ok);
                (severity, Some(kind.code().to_owned()))
            }
        };
        Finding { advice, code, ..finding(check.name(), severity, message.into()) }
    }
}

/// Returns the finding that stands for those which a report leaves out. `worst` is the most severe of them.
pub fn left_out(worst: &Finding, message: String) -> Finding {
    let advice = "Fix the others and check again, or check one topic.";
    Finding { advice: Some(advice.to_owned()), ..finding(&worst.check, worst.severity, message) }
}

/// Withdraws the advice and the commands of a finding, because an address leads to another cluster.
pub fn after_connection(finding: Finding) -> Finding {
    let advice = "Follow the findings about the connection first.";
    Finding { advice: Some(advice.to_owned()), commands: Vec::new(), ..finding }
}

fn finding(check: &str, severity: Severity, message: String) -> Finding {
    Finding {
        severity,
        check: check.to_owned(),
        message,
        advice: None,
        commands: Vec::new(),
        code: None,
        caused_by: None,
    }
}
