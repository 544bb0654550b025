//! Puts an assessment into the words and the row that the API shows.

use api_model::Protection;
use catalog::Link;
use catalog::stop::StopKind;
use codes::placeholders::with_topic;

use super::{Assessment, Effect, Finding, Scope, finding};

/// The summary leaves younger offsets to the aspects.
const OFFSETS_NAMED_FROM_MS: i64 = 10_000;

impl Assessment {
    /// Returns the number of missing records or offsets, followed by what that number does not count.
    pub fn describe_loss(&self) -> String {
        // A promotion's plan shows the lag that it waits for, which includes markers and compacted records.
        let is_lag = matches!(self.scope, Scope::Forecast(StopKind::Promote));
        // Only topics with transactions have a cut, and up to half of their offsets are markers.
        let has_markers = self.cut.is_some() && self.loss.offsets_min > 0;
        let mut text = self.loss.amount(if is_lag || has_markers { "offset" } else { "record" });
        if self.findings.iter().any(|finding| finding.effect() == Effect::LeavesOut) {
            text.push_str(", not counting what an operator chose to leave out");
        }
        if let expired @ 1.. = self.loss.offsets_expired {
            text.push_str(&format!("; the source deleted {expired} more before they were mirrored"));
        }
        text
    }

    fn summary(&self, link: &Link) -> String {
        let stopped = |verb| format!("mirroring has ended with a {verb} to '{}'", link.destination);
        let start = match &self.scope {
            Scope::Forecast(StopKind::FailOver) => "a failover now loses",
            Scope::Forecast(StopKind::Promote) => "the destination now lacks",
            Scope::StoppedLink => "the link has stopped, and lost",
            Scope::StoppedMirror => "the mirror has stopped, and lost",
            Scope::AllStopped(StopKind::FailOver) => return stopped("failover"),
            Scope::AllStopped(StopKind::Promote) => return stopped("promotion"),
            Scope::Standby(other) => {
                return format!("the link is on standby while link '{other}' mirrors its topics");
            }
            Scope::NoMirrors => return "there is no mirror to fail over until you add one".to_owned(),
        };
        let mut text = format!("{start} {}", self.describe_loss());
        text.extend(self.loss.last_known_sentence().map(|sentence| format!("; {sentence}")));
        let notable_age_ms = self.offsets_age_ms.filter(|ms| *ms >= OFFSETS_NAMED_FROM_MS);
        text.extend(notable_age_ms.map(|ms| format!("; the synced group offsets are {} s old", ms / 1_000)));
        text
    }

    /// Returns the findings with one entry for all topics that share a message, the most severe first.
    pub fn merged_findings(&self) -> Vec<Finding> {
        finding::merge(self.findings.clone())
    }

    /// Works like [`Self::to_row`] for a single mirror, whose findings name no topic.
    pub fn to_mirror_row(&self, link: &Link, topic: &str) -> Protection {
        let mut row = Protection { aspects: None, ..self.to_row(link) };
        for risk in &mut row.risks {
            risk.fix = with_topic(&risk.fix, topic);
        }
        row
    }

    /// Returns the assessment as the API shows it.
    pub fn to_row(&self, link: &Link) -> Protection {
        let merged = self.merged_findings();
        let risks = merged.iter().filter_map(|finding| finding.to_risk(link)).collect();
        let notes = merged.iter().filter(|finding| finding.row().risk.is_none());
        Protection {
            level: self.level(),
            summary: self.summary(link),
            loss: self.loss.clone(),
            aspects: self.aspects.clone().map(Box::new),
            offsets_age_ms: self.offsets_age_ms,
            cut: self.cut.clone(),
            schemas: self.schemas.clone(),
            risks,
            notes: notes.map(Finding::message).collect(),
            standby_for: match &self.scope {
                Scope::Standby(other) => Some(other.clone()),
                _ => None,
            },
        }
    }
}
