//! Records the risks that readers of a prefix or a first copy cause. All partitions of a mirror share these risks.

use catalog::MirrorKey;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};

use super::decide::{accepts_fillers, name_groups};
use crate::clusters::readers::GroupSurvey;
use crate::config::topic::Values;
use crate::partition::resume_error::{ResumeError, retry};
use crate::support::catalog_port::CatalogPort;

pub struct ReaderRisks<'a> {
    pub catalog: &'a dyn CatalogPort,
    pub mirror: &'a MirrorKey,
}

impl ReaderRisks<'_> {
    /// Records that the mirror is held, with the known groups. A held partition repeats this at each retry.
    pub async fn held_for(&self, readers: &[&str]) -> Result<(), ResumeError> {
        let detail = "a partition is not mirrored, because consumers at the destination would receive the fillers \
                      before its first record";
        let observed = ObservedRisk { groups: readers.iter().collect(), ..ObservedRisk::new(detail) };
        self.record(RiskKind::HeldForReaders, Some(observed)).await
    }

    pub async fn released(&self) -> Result<(), ResumeError> {
        self.record(RiskKind::HeldForReaders, None).await
    }

    /// Records who may read the fillers that the topic has or is about to get.
    pub async fn fillers_are_readable(
        &self,
        survey: &GroupSurvey,
        link_configs: &Values,
    ) -> Result<(), ResumeError> {
        self.exposed(&survey.readers(&self.mirror.topic)).await?;
        match survey.blind_spot.as_ref() {
            Some(reason) if !accepts_fillers(link_configs) => self.unchecked(reason).await,
            _ => Ok(()),
        }
    }

    /// Adds groups to those that may have received fillers.
    pub async fn exposed(&self, readers: &[&str]) -> Result<(), ResumeError> {
        if readers.is_empty() {
            return Ok(());
        }
        let detail = "consumers at the destination may have received filler records";
        let known = self.readable().unwrap_or_default();
        let links = &self.catalog.applied().catalog.links;
        let observed = ObservedRisk {
            groups: known.groups.first.iter().map(|name| &**name).chain(readers.iter().copied()).collect(),
            is_chosen: links.get(&self.mirror.link).is_some_and(|link| accepts_fillers(&link.configs)),
            ..ObservedRisk::new(detail)
        };
        if observed.groups != known.groups {
            tracing::warn!(topic = %self.mirror.topic, readers = name_groups(readers), "{detail}");
        }
        self.record(RiskKind::FillersReadable, Some(observed)).await
    }

    /// Records that fillers are written although the search for readers was incomplete.
    pub async fn unchecked(&self, reason: &str) -> Result<(), ResumeError> {
        self.unknown_readers("Lockstep could not check every group for readers of filler records", reason)
            .await
    }

    /// Records that fillers are written into a topic that no ACL hides.
    pub async fn unhidden(&self, reason: &str) -> Result<(), ResumeError> {
        self.unknown_readers("Lockstep cannot keep consumers from reading the filler records", reason).await
    }

    async fn unknown_readers(&self, detail: &str, reason: &str) -> Result<(), ResumeError> {
        if self.readable().is_some() {
            return Ok(());
        }
        tracing::warn!(topic = %self.mirror.topic, reason, "{detail}");
        self.record(RiskKind::FillersReadable, Some(ObservedRisk::new(format!("{detail}: {reason}")))).await
    }

    /// Withdraws [`Self::unchecked`] and [`Self::unhidden`] when a trim has become durable or a leader is clean. The log keeps the warning.
    pub async fn fillers_are_gone(&self) -> Result<(), ResumeError> {
        match self.readable() {
            Some(known) if known.groups.count == 0 => self.record(RiskKind::FillersReadable, None).await,
            _ => Ok(()),
        }
    }

    fn readable(&self) -> Option<ObservedRisk> {
        let applied = self.catalog.applied();
        Some(applied.catalog.mirror(self.mirror)?.risks.get(&RiskKind::FillersReadable)?.observed.clone())
    }

    async fn record(&self, kind: RiskKind, observed: Option<ObservedRisk>) -> Result<(), ResumeError> {
        let applied = self.catalog.applied();
        let change =
            applied.catalog.mirror(self.mirror).map(|mirror| RiskChange::of_mirror(mirror, kind, observed));
        let recorded = self.catalog.record_risks(&self.mirror.link, Vec::from_iter(change)).await;
        recorded.map_err(|error| retry(format!("cannot record the readers of the mirror: {error}")))
    }
}
