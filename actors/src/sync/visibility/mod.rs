//! Proves that the source's lists have all the topics and groups that a link selects (ADR 33).
//!
//! A permitted probe leaves a reading. A refused one becomes a risk in the catalog, which a failover still knows when
//! the source is lost.

mod probe;

use std::sync::Arc;
use std::time::Duration;

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::list;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link, MirrorStatus};
use consensus::Applied;
use data_path::config::auto_create::filters_of;
use data_path::status::problem::Problem;
use data_path::status::readings::{Check, Reading};
use kafka::Client;
use kafka::api::acls::ResourceType;
use kafka::authorizer::Resource;
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;
use tokio::time::{Instant, timeout_at};

use self::probe::Probe;
pub use self::probe::refused_groups;
use crate::sync::context::LinkContext;
use crate::sync::known_rules::ProbeMemory;
use crate::sync::runner::{LinkTask, Schedule};

/// With this pause, a revoked grant shows about as soon as the risks of the other tasks.
const PAUSE: Duration = Duration::from_secs(10);
/// Brokers log each refused name, so a refusal that nobody has resolved within this time is probed less often. The
/// link has its risk meanwhile.
const LASTING_AFTER: Duration = Duration::from_secs(300);
const LASTING_PAUSE: Duration = Duration::from_secs(60);
/// The pause grows, so that the source lists at most 500 ACLs a second on average.
const PAUSE_PER_ACL: Duration = Duration::from_millis(2);
/// The pause before a failed probe is repeated at the next broker.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A list of the source from which a link selects.
#[derive(Clone, Copy)]
pub enum List {
    Topics,
    Groups,
}

impl List {
    /// Returns `None` if the link selects nothing from the list.
    fn filters(self, link: &Link) -> Option<Filters> {
        let filters = match self {
            Self::Topics => filters_of(link)?,
            Self::Groups => OffsetSettings::of(&link.configs)?.filters,
        };
        (!filters.is_empty()).then_some(filters)
    }

    fn kind(self) -> ResourceType {
        match self {
            Self::Topics => ResourceType::Topic,
            Self::Groups => ResourceType::Group,
        }
    }

    fn check(self) -> Check {
        match self {
            Self::Topics => Check::TopicProbe,
            Self::Groups => Check::GroupProbe,
        }
    }

    fn risk(self, hidden: &[Resource]) -> RiskChange {
        let kind = match self {
            Self::Topics => RiskKind::TopicsHidden,
            Self::Groups => RiskKind::GroupsHidden,
        };
        let mut observed = describe(hidden).map(ObservedRisk::new);
        // The risk lists its groups only if no pattern hides further ones.
        if let (Self::Groups, Some(risk)) = (self, &mut observed)
            && hidden.iter().all(|group| group.prefix().is_none())
        {
            risk.groups = hidden.iter().map(|group| &group.name).collect();
        }
        RiskChange::of_link(kind, observed)
    }

    /// Probes the list for a dry run. Unless it finds a hidden name by `deadline`, the task's last result stands.
    pub async fn forecast(self, source: &Client, link: &Link, deadline: Instant) -> Option<RiskChange> {
        let hidden = self.hidden(source, link, deadline).await.ok()?;
        (!hidden.is_empty()).then(|| self.risk(&hidden))
    }

    /// Returns the selected names and patterns that Lockstep may not describe.
    pub async fn hidden(
        self,
        source: &Client,
        link: &Link,
        deadline: Instant,
    ) -> Result<Vec<Resource>, String> {
        let Some(filters) = self.filters(link) else { return Ok(Vec::new()) };
        let probe = Probe { source, memory: &ProbeMemory::default(), broker: 0, is_periodic: false };
        match timeout_at(deadline, Box::pin(probe.run(self.kind(), &filters))).await {
            Ok(Ok(probed)) => Ok(probed.hidden),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the source did not respond in time".to_owned()),
        }
    }

    /// Probes the list at the broker with this index, and publishes the result. Returns the pause before the next
    /// probe, or `None` if it has left neither a reading nor a risk.
    pub(crate) async fn confirm(self, context: &LinkContext, link: &Link, broker: usize) -> Option<Duration> {
        self.publish(context, link, broker, false).await
    }

    async fn publish(
        self,
        context: &LinkContext,
        link: &Link,
        broker: usize,
        is_periodic: bool,
    ) -> Option<Duration> {
        let (source, memory) = (context.clusters.group_source(), &context.locks.probes);
        let result =
            Box::pin(self.try_publish(context, link, Probe { source, memory, broker, is_periodic })).await;
        if let Err(cause) = &result
            && !context.clusters.has_outage()
        {
            tracing::info!(link = %link.name, %cause, "cannot confirm that the source's list is complete");
        }
        result.ok()
    }

    async fn try_publish(
        self,
        context: &LinkContext,
        link: &Link,
        probe: Probe<'_>,
    ) -> Result<Duration, String> {
        let Some(filters) = self.filters(link) else { return Ok(PAUSE) };
        let began = Instant::now();
        let probed = probe.run(self.kind(), &filters).await.map_err(|error| error.to_string())?;
        let shortest = if probed.hidden_for < LASTING_AFTER { PAUSE } else { LASTING_PAUSE };
        let pause = shortest + PAUSE_PER_ACL * probed.acls_listed as u32;
        match probed.hidden.is_empty() {
            true => context.registry.readings.set(&link.id, self.check(), Reading::new(began, pause)),
            false => context.registry.readings.withdraw(&link.id, self.check()),
        }
        let risks = vec![self.risk(&probed.hidden)];
        context.catalog.record_risks(&link.id, risks).await.map_err(|error| error.to_string())?;
        Ok(pause)
    }
}

pub fn describe(hidden: &[Resource]) -> Option<String> {
    hidden.first()?;
    Some(format!("Lockstep may not describe {} at the source", list(hidden, SUMMARY_NAMES_MAX)))
}

/// Repeats the probe of one list on one node of the link.
pub(crate) struct ListProbe {
    list: List,
    filters: Option<Filters>,
    pause: Duration,
    failures: usize,
}

impl ListProbe {
    pub fn new(list: List) -> Self {
        Self { list, filters: None, pause: Duration::ZERO, failures: 0 }
    }
}

impl LinkTask for ListProbe {
    const NAME: &'static str = "ListProbe";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let is_needed = match self.list {
            List::Topics => true,
            List::Groups => link.mirrors.values().any(|mirror| mirror.status != MirrorStatus::Stopped),
        };
        let is_due = is_needed && !link.is_paused() && context.manages(link);
        let Some(filters) = is_due.then(|| self.list.filters(link)).flatten() else {
            self.pause = Duration::ZERO;
            return Schedule::Off;
        };
        if self.filters.as_ref() != Some(&filters) {
            context.registry.readings.withdraw(&link.id, self.list.check());
            self.filters = Some(filters);
            self.pause = Duration::ZERO;
        }
        Schedule::After(self.pause)
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let pause = self.list.publish(context, link, self.failures, true).await;
        self.failures += usize::from(pause.is_none());
        self.pause = pause.unwrap_or(RETRY_PAUSE);
        Vec::new()
    }
}
