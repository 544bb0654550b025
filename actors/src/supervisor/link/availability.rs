//! Derives a link's user-visible state from the results of requests to its two clusters
//! (`docs/internals/link-states.md`). This module does no I/O.
//!
//! Only failures of the periodic check count towards the failure threshold. A metadata refresh between two
//! checks can still change the state: a success makes the cluster available immediately, and an error that
//! needs an operator makes it unavailable immediately.

use catalog::events::{LinkReport, LinkState};
use catalog::{Catalog, Link};
use data_path::status::outages::Outage;
use data_path::status::registry::LinkView;
use kafka::Error;
use kafka::config::RelayRoute;

#[derive(Debug)]
pub struct LinkAvailability {
    failures_max: u32,
    /// The source's name in messages.
    source_label: String,
    source: ClusterHealth,
    destination: ClusterHealth,
}

/// The kind of request that produced a result. The periodic check and the metadata refresh use separate
/// connections.
#[derive(Clone, Copy, Debug)]
enum RequestOrigin {
    Check,
    Metadata,
}

/// The results of the requests to one cluster so far.
#[derive(Debug, Default)]
struct ClusterHealth {
    has_responded: bool,
    /// The number of consecutive failed checks.
    failures: u32,
    /// The error of the last request, if that request failed.
    error: Option<Error>,
    /// True once the cluster counts as unavailable. The latest error is then reported as the reason.
    is_unavailable: bool,
    /// The login error of each [`RequestOrigin`]. Only a success of the same origin clears it, because a
    /// connection that was opened before a secret went missing keeps working while every new connection
    /// fails.
    login_errors: [Option<Error>; 2],
}

impl LinkAvailability {
    /// Creates the initial state. A cluster that has responded before becomes unavailable after
    /// `failures_max` consecutive failed checks.
    pub fn new(failures_max: u32) -> Self {
        let (source, destination) = Default::default();
        Self { failures_max, source_label: "source".to_owned(), source, destination }
    }

    /// Names the source's relay in every message about the source. A timeout would not name it otherwise.
    pub fn through(self, relay: Option<&RelayRoute>) -> Self {
        match relay {
            Some(relay) => Self { source_label: format!("source behind relay '{}'", relay.name), ..self },
            None => self,
        }
    }

    /// Records the result of one periodic check of both clusters.
    pub fn record_check(&mut self, source: Option<Error>, destination: Option<Error>) {
        self.source.record(source, RequestOrigin::Check, self.failures_max);
        self.destination.record(destination, RequestOrigin::Check, self.failures_max);
    }

    /// Records the result of a metadata refresh of both clusters.
    pub fn record_source_refresh(&mut self, error: Option<Error>) {
        self.source.record(error, RequestOrigin::Metadata, self.failures_max);
    }

    pub fn record_destination_refresh(&mut self, error: Option<Error>) {
        self.destination.record(error, RequestOrigin::Metadata, self.failures_max);
    }

    pub fn view(&self) -> LinkView {
        let source_available = self.source.outage_error().is_none();
        let (state, cause) = self.state_and_cause();
        LinkView {
            state: state.name(),
            error: cause.map_or("NO_ERROR", |(_, error)| link_error_name(error)),
            error_message: cause.map(|(side, error)| format!("{side}: {error}")),
            source_available,
            destination_error: self.destination.outage_error().map(ToString::to_string),
            since_ms: 0,
        }
    }

    /// Says what to do if the link has failed because an address leads to another registered cluster.
    pub fn moved_address(&self, catalog: &Catalog, link: &Link) -> Option<String> {
        let (_, Error::WrongCluster { found, .. }) = self.state_and_cause().1? else { return None };
        let other = catalog.clusters.values().find(|cluster| *cluster.cluster_id == **found)?;
        // A caller with access to the link may have none to the fleet's other clusters.
        let label = match [&link.source_cluster_id, &link.destination_cluster_id].contains(&&other.cluster_id)
        {
            true => format!("the registered cluster '{}'", other.name),
            false => "another registered cluster".to_owned(),
        };
        Some(format!(
            "its address leads to {label}, so set its bootstrap.servers to an address that never moves"
        ))
    }

    /// Returns the outages of the source and of the destination.
    pub fn outages(&self) -> [Option<Outage>; 2] {
        let outage = |error: &Error| Outage {
            error: error.to_string(),
            is_another_cluster: is_another_cluster(error),
        };
        [&self.source, &self.destination].map(|side| side.outage_error().map(outage))
    }

    /// Returns the link's state in the form that the fleet's event history stores.
    pub fn report(&self) -> LinkReport {
        let LinkView { error, error_message, .. } = self.view();
        let message = error_message.unwrap_or_default().into();
        LinkReport { state: self.state_and_cause().0, error: error.into(), message }
    }

    fn state_and_cause(&self) -> (LinkState, Option<(&str, &Error)>) {
        let source = self.source.outage_error().map(|error| (&*self.source_label, error));
        let destination = self.destination.outage_error().map(|error| ("destination", error));
        let wrong_cluster =
            source.into_iter().chain(destination).find(|(_, error)| is_another_cluster(error));
        match (wrong_cluster, source.or(destination)) {
            (Some(_), _) => (LinkState::Failed, wrong_cluster),
            (None, Some(cause)) => (LinkState::Unavailable, Some(cause)),
            (None, None) => (LinkState::Active, None),
        }
    }
}

impl ClusterHealth {
    fn record(&mut self, error: Option<Error>, origin: RequestOrigin, failures_max: u32) {
        self.login_errors[origin as usize] = error.clone().filter(is_login_error);
        let Some(error) = error else {
            let login_errors = std::mem::take(&mut self.login_errors);
            *self = Self { has_responded: true, login_errors, ..Self::default() };
            return;
        };
        self.failures = self.failures.saturating_add(matches!(origin, RequestOrigin::Check).into());
        self.is_unavailable |= !self.has_responded || self.failures >= failures_max || needs_operator(&error);
        self.error = Some(error);
    }

    /// Returns the reason why the cluster is unavailable, or `None` if it is available.
    fn outage_error(&self) -> Option<&Error> {
        self.error
            .as_ref()
            .filter(|_| self.is_unavailable)
            .or_else(|| self.login_errors.iter().flatten().next())
    }
}

fn is_another_cluster(error: &Error) -> bool {
    matches!(error, Error::WrongCluster { .. })
}

/// Returns true for errors that occur only when a new connection is opened.
pub(super) fn is_login_error(error: &Error) -> bool {
    matches!(error, Error::Authentication { .. } | Error::Config(_) | Error::Tls { .. })
}

/// Returns true for errors that a retry cannot fix, such as wrong credentials, invalid settings or a wrong
/// cluster id.
fn needs_operator(error: &Error) -> bool {
    matches!(
        error,
        Error::WrongCluster { .. }
            | Error::Authentication { .. }
            | Error::Config(_)
            | Error::Tls { .. }
            | Error::Unsupported { .. }
    )
}

/// Returns the link error name that the API shows for a client error.
fn link_error_name(error: &Error) -> &'static str {
    match error {
        Error::Resolve { .. } => "UNRESOLVABLE_BOOTSTRAP_ERROR",
        Error::Connect { .. } | Error::Closed { .. } => "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR",
        Error::Deadline { .. } => "TIMEOUT_ERROR",
        Error::Authentication { .. } => "AUTHENTICATION_ERROR",
        _ => "UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> Option<Error> {
        Some(Error::Connect { address: "a:1".into(), reason: "refused".into() })
    }

    fn summary(availability: &LinkAvailability) -> (&'static str, &'static str, bool) {
        let view = availability.view();
        (view.state, view.error, view.source_available)
    }

    const TABLE: &str = include_str!("../../../../docs/internals/link-states.md");

    fn apply_event(availability: &mut LinkAvailability, event: &str) {
        let cluster = || Error::WrongCluster { expected: "a".into(), found: "b".into() };
        let login = || Error::Authentication { address: "a:1".into(), reason: "denied".into() };
        match event {
            "both answer" => availability.record_check(None, None),
            "a check fails" => availability.record_check(refused(), None),
            "three in a row" => (0..3).for_each(|_| availability.record_check(refused(), None)),
            "login refused" => availability.record_check(Some(login()), None),
            "another cluster" => availability.record_check(Some(cluster()), None),
            other => panic!("unknown event '{other}'"),
        }
    }

    impl LinkAvailability {
        fn record_metadata_refresh(&mut self, source: Option<Error>, destination: Option<Error>) {
            self.record_source_refresh(source);
            self.record_destination_refresh(destination);
        }
    }

    #[test]
    fn state_transitions_match_the_documented_table() {
        let cells = |line: &'static str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
        let mut lines = TABLE.lines().filter(|line| line.starts_with('|'));
        let events = cells(lines.next().expect("a header row"));
        let rows: Vec<_> = lines.skip(1).map(cells).collect();
        assert_eq!((events.len(), rows.len()), (6, 4));
        for row in rows {
            for (event, expected) in events.iter().zip(&row).skip(1) {
                let mut availability = LinkAvailability::new(3);
                match row[0] {
                    "UNKNOWN" => {}
                    "ACTIVE" => apply_event(&mut availability, "both answer"),
                    "UNAVAILABLE" => {
                        ["both answer", "login refused"]
                            .iter()
                            .for_each(|event| apply_event(&mut availability, event));
                    }
                    "FAILED" => apply_event(&mut availability, "another cluster"),
                    other => panic!("unknown state '{other}'"),
                }
                apply_event(&mut availability, event);
                let expected = if *expected == "–" { row[0] } else { expected };
                assert_eq!(availability.report().state.name(), expected, "{} and {event}", row[0]);
            }
        }
    }

    const ACTIVE: (&str, &str, bool) = ("ACTIVE", "NO_ERROR", true);
    const REFUSED: &str = "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR";

    #[test]
    fn a_source_is_unavailable_after_three_failed_checks_and_recovers_automatically() {
        let mut availability = LinkAvailability::new(3);
        availability.record_check(None, None);
        for _ in 0..2 {
            availability.record_check(refused(), None);
            // Failed metadata refreshes do not count towards the threshold.
            (0..9).for_each(|_| availability.record_metadata_refresh(refused(), None));
            assert_eq!(summary(&availability), ACTIVE);
        }
        availability.record_check(refused(), None);
        assert_eq!(summary(&availability), ("UNAVAILABLE", REFUSED, false));
        assert_eq!(
            availability.view().error_message.as_deref(),
            Some("source: cannot connect to a:1: refused")
        );
        availability.record_metadata_refresh(None, None);
        assert_eq!(summary(&availability), ACTIVE);
        availability.record_check(refused(), None);
        assert_eq!(summary(&availability), ACTIVE);
    }

    #[test]
    fn an_old_connection_that_still_works_does_not_hide_a_refused_login() {
        let denied = || Some(Error::Authentication { address: "a:1".into(), reason: "denied".into() });
        let mut availability = LinkAvailability::new(3);
        availability.record_check(denied(), None);
        availability.record_metadata_refresh(None, None);
        assert_eq!(summary(&availability), ("UNAVAILABLE", "AUTHENTICATION_ERROR", false));
        availability.record_check(None, None);
        assert_eq!(summary(&availability), ACTIVE);
    }

    #[test]
    fn an_unresolvable_host_has_a_different_error_than_a_refused_connection() {
        let mut availability = LinkAvailability::new(3);
        availability.record_metadata_refresh(
            Some(Error::Resolve { address: "a:1".into(), reason: "unknown".into() }),
            None,
        );
        assert_eq!(summary(&availability), ("UNAVAILABLE", "UNRESOLVABLE_BOOTSTRAP_ERROR", false));
    }

    #[test]
    fn a_cluster_that_never_responded_is_unavailable_immediately() {
        let mut availability = LinkAvailability::new(3);
        availability.record_metadata_refresh(refused(), None);
        assert_eq!(summary(&availability), ("UNAVAILABLE", REFUSED, false));
        availability.record_metadata_refresh(None, refused());
        assert_eq!(summary(&availability), ACTIVE, "both clusters have responded by now");
        let mut availability = LinkAvailability::new(3);
        availability.record_metadata_refresh(None, refused());
        assert_eq!(summary(&availability), ("UNAVAILABLE", REFUSED, true));
    }

    #[test]
    fn errors_that_need_an_operator_show_immediately_and_a_wrong_cluster_id_comes_first() {
        let mut availability = LinkAvailability::new(3);
        availability.record_check(None, None);
        let denied = Error::Authentication { address: "a:1".into(), reason: "denied".into() };
        availability.record_metadata_refresh(Some(denied.clone()), None);
        assert_eq!(summary(&availability), ("UNAVAILABLE", "AUTHENTICATION_ERROR", false));
        let other = Error::WrongCluster { expected: "a".into(), found: "b".into() };
        availability.record_metadata_refresh(Some(denied), Some(other));
        assert_eq!(summary(&availability), ("FAILED", "UNKNOWN", false));
        assert_eq!(
            availability.view().error_message.as_deref(),
            Some("destination: expected cluster id a, but the brokers report b")
        );
    }
}
