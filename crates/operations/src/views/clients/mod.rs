//! Describes what clients would find different at the destination, for `doctor` and the plans of stops.

pub mod differences;
#[cfg(test)]
mod tests;
pub mod topic_configs;

use std::collections::{BTreeMap, BTreeSet};

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::capped;
use api_model::{ClientComparison, ClientDifference, ClientDifferenceKind as Kind};

/// The number of commands in a plan's warning.
const COMMANDS_MAX: usize = 5;
/// The number of config keys in a summary. Kafka has fewer.
const KEYS_MAX: usize = 50;

/// All differences of one kind.
pub struct Summary {
    pub kind: Kind,
    pub message: String,
    /// `None` for a routine difference, which an operator has accepted or which follows from their own grants or filters.
    pub advice: Option<&'static str>,
    pub commands: Vec<String>,
}

pub fn summaries(comparison: &ClientComparison) -> Vec<Summary> {
    let mut by_kind: BTreeMap<(bool, &Kind), Vec<&ClientDifference>> = BTreeMap::new();
    for difference in &comparison.differences {
        by_kind.entry((difference.accepted, &difference.kind)).or_default().push(difference);
    }
    by_kind.into_iter().map(|((is_accepted, kind), alike)| Summary::of(kind, is_accepted, &alike)).collect()
}

/// Returns the warnings of a plan that need a decision.
pub fn warnings(comparison: &ClientComparison) -> Vec<String> {
    summaries(comparison).iter().filter_map(Summary::warning).collect()
}

/// Returns the warnings that a good plan can have too.
pub fn routine_warnings(comparison: &ClientComparison) -> Vec<String> {
    let routine = summaries(comparison).into_iter().filter(|summary| summary.advice.is_none());
    routine.map(|summary| summary.message).chain(comparison.not_checked.iter().cloned()).collect()
}

impl Summary {
    fn of(kind: &Kind, is_accepted: bool, alike: &[&ClientDifference]) -> Self {
        let start = match kind {
            Kind::LoginMissing => "the destination lacks SCRAM users, so their clients cannot log in there",
            Kind::QuotaMissing => "the destination lacks quotas that the source has",
            Kind::GroupConfigMissing => "the destination lacks group configs that the source has",
            Kind::TopicConfigMissing => "the mirrors lack topic configs that are set on their sources",
            Kind::AccessLost => "users would lose access at the destination",
            Kind::WriteLost => "the destination would refuse producers",
            Kind::AccessReturns => {
                "access would return that was revoked while the clients were away, or granted only at the destination"
            }
            Kind::AccessNotSynced => "users would lose access that no synced ACL grants",
            Kind::AccessGained | Kind::Unknown(_) => "users would have more access at the destination",
        };
        let advice = codes::doctor::client_advice(kind).filter(|_| !is_accepted);
        let accepted = if is_accepted { "as accepted, " } else { "" };
        let names_keys = matches!(kind, Kind::TopicConfigMissing | Kind::GroupConfigMissing);
        let named_max = if names_keys { KEYS_MAX } else { SUMMARY_NAMES_MAX };
        let named = listed_up_to(named_max, alike.iter().map(|difference| difference.message.clone()), "; ");
        let mut seen = BTreeSet::new();
        let commands = alike.iter().flat_map(|difference| &difference.commands);
        let commands = commands.filter(|command| seen.insert(*command)).cloned().collect();
        Self { kind: kind.clone(), message: format!("{accepted}{start}: {named}"), advice, commands }
    }

    /// Returns the summary on one line that ends with its commands, unless it is routine.
    pub fn warning(&self) -> Option<String> {
        let text = format!("{}. {}", self.message, self.advice?);
        Some(match self.commands.len() {
            0 => text,
            1..=COMMANDS_MAX => format!("{text} Run: {}", self.commands.join(" && ")),
            count => format!(
                "{text} Before the stop, 'lockstep doctor --link LINK -o json' lists all {count} commands. The first \
                 is: {}",
                self.commands[0]
            ),
        })
    }
}

fn listed(texts: impl ExactSizeIterator<Item = String>, separator: &str) -> String {
    listed_up_to(SUMMARY_NAMES_MAX, texts, separator)
}

fn listed_up_to(named_max: usize, texts: impl Iterator<Item = String>, separator: &str) -> String {
    capped(texts, named_max, |more| format!("and {more} more")).join(separator)
}
