//! Whether a link's two clusters answer, as a value: what was heard goes in, the link's state as
//! users see it comes out (SPEC section 4, `docs/link-states.md`).
//!
//! The regular checks are counted; what other requests hear in between makes a cluster available
//! again at once, and tells what no waiting cures.

use catalog::events::{LinkReport, LinkState};
use kafka::Error;

use crate::observe::LinkView;

#[derive(Debug)]
pub struct Availability {
    failures_max: u32,
    source: Side,
    destination: Side,
}

/// The reason why one cluster counts as unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    pub error: String,
    pub is_another_cluster: bool,
}

/// The regular check and the metadata refresh each have their own connection.
#[derive(Clone, Copy, Debug)]
enum Origin {
    Check,
    Metadata,
}

/// What one cluster has answered so far.
#[derive(Debug, Default)]
struct Side {
    has_answered: bool,
    /// Checks in a row that failed.
    failures: u32,
    /// Of the last request, if that failed.
    error: Option<Error>,
    /// From then on every error tells why.
    is_away: bool,
    /// The login error of each [`Origin`]. Only a success of the same origin clears it, because a connection that was
    /// opened before a secret went missing keeps working while no new connection does.
    login_errors: [Option<Error>; 2],
}

impl Availability {
    /// `failures_max`: checks in a row that must fail before a cluster that has answered counts as
    /// unavailable.
    pub fn new(failures_max: u32) -> Self {
        Self { failures_max, source: Side::default(), destination: Side::default() }
    }

    /// One of the regular checks of both clusters.
    pub fn checked(&mut self, source: Option<Error>, destination: Option<Error>) {
        self.source.hear(source, Origin::Check, self.failures_max);
        self.destination.hear(destination, Origin::Check, self.failures_max);
    }

    /// What other requests heard.
    pub fn heard(&mut self, source: Option<Error>, destination: Option<Error>) {
        self.source.hear(source, Origin::Metadata, self.failures_max);
        self.destination.hear(destination, Origin::Metadata, self.failures_max);
    }

    pub fn view(&self) -> LinkView {
        let source_available = self.source.trouble().is_none();
        let (state, trouble) = self.trouble();
        LinkView {
            state: state.name(),
            error: trouble.map_or("NO_ERROR", |(_, error)| name(error)),
            error_message: trouble.map(|(side, error)| format!("{side}: {error}")),
            source_available,
            destination_error: self.destination.trouble().map(ToString::to_string),
            since_ms: 0,
        }
    }

    /// Returns the outages of the source and of the destination.
    pub fn outages(&self) -> [Option<Outage>; 2] {
        let outage = |error: &Error| Outage {
            error: error.to_string(),
            is_another_cluster: is_another_cluster(error),
        };
        [&self.source, &self.destination].map(|side| side.trouble().map(outage))
    }

    /// For the fleet's history.
    pub fn report(&self) -> LinkReport {
        let LinkView { error, error_message, .. } = self.view();
        let message = error_message.unwrap_or_default().into();
        LinkReport { state: self.trouble().0, error: error.into(), message }
    }

    fn trouble(&self) -> (LinkState, Option<(&'static str, &Error)>) {
        let source = self.source.trouble().map(|error| ("source", error));
        let destination = self.destination.trouble().map(|error| ("destination", error));
        let impostor = source.into_iter().chain(destination).find(|(_, error)| is_another_cluster(error));
        match (impostor, source.or(destination)) {
            (Some(_), _) => (LinkState::Failed, impostor),
            (None, Some(trouble)) => (LinkState::Unavailable, Some(trouble)),
            (None, None) => (LinkState::Active, None),
        }
    }
}

impl Side {
    fn hear(&mut self, error: Option<Error>, origin: Origin, failures_max: u32) {
        self.login_errors[origin as usize] = error.clone().filter(is_login_error);
        let Some(error) = error else {
            let login_errors = std::mem::take(&mut self.login_errors);
            *self = Self { has_answered: true, login_errors, ..Self::default() };
            return;
        };
        self.failures = self.failures.saturating_add(matches!(origin, Origin::Check).into());
        self.is_away |= !self.has_answered || self.failures >= failures_max || is_for_a_person(&error);
        self.error = Some(error);
    }

    /// Why the cluster is unavailable, if it is.
    fn trouble(&self) -> Option<&Error> {
        self.error.as_ref().filter(|_| self.is_away).or_else(|| self.login_errors.iter().flatten().next())
    }
}

fn is_another_cluster(error: &Error) -> bool {
    matches!(error, Error::WrongCluster { .. })
}

/// Returns true for errors that only a new connection meets.
fn is_login_error(error: &Error) -> bool {
    matches!(error, Error::Authentication { .. } | Error::Config(_) | Error::Tls { .. })
}

/// Credentials, settings, another cluster: asking again changes nothing.
fn is_for_a_person(error: &Error) -> bool {
    matches!(
        error,
        Error::WrongCluster { .. }
            | Error::Authentication { .. }
            | Error::Config(_)
            | Error::Tls { .. }
            | Error::Unsupported { .. }
    )
}

/// The link error of SPEC section 4 for a client error.
fn name(error: &Error) -> &'static str {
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

    fn shown(availability: &Availability) -> (&'static str, &'static str, bool) {
        let view = availability.view();
        (view.state, view.error, view.source_available)
    }

    const TABLE: &str = include_str!("../../docs/link-states.md");

    fn is(availability: &mut Availability, event: &str) {
        let cluster = || Error::WrongCluster { expected: "a".into(), found: "b".into() };
        let login = || Error::Authentication { address: "a:1".into(), reason: "denied".into() };
        match event {
            "both answer" => availability.checked(None, None),
            "a check fails" => availability.checked(refused(), None),
            "three in a row" => (0..3).for_each(|_| availability.checked(refused(), None)),
            "login refused" => availability.checked(Some(login()), None),
            "another cluster" => availability.checked(Some(cluster()), None),
            other => panic!("'{other}' isn't known"),
        }
    }

    #[test]
    fn every_event_does_in_every_state_what_the_table_says() {
        let cells = |line: &'static str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
        let mut lines = TABLE.lines().filter(|line| line.starts_with('|'));
        let events = cells(lines.next().expect("a head"));
        let rows: Vec<_> = lines.skip(1).map(cells).collect();
        assert_eq!((events.len(), rows.len()), (6, 4));
        for row in rows {
            for (event, expected) in events.iter().zip(&row).skip(1) {
                let mut availability = Availability::new(3);
                match row[0] {
                    "UNKNOWN" => {}
                    "ACTIVE" => is(&mut availability, "both answer"),
                    "UNAVAILABLE" => {
                        ["both answer", "login refused"]
                            .iter()
                            .for_each(|event| is(&mut availability, event));
                    }
                    "FAILED" => is(&mut availability, "another cluster"),
                    other => panic!("'{other}' isn't a state"),
                }
                is(&mut availability, event);
                let expected = if *expected == "–" { row[0] } else { expected };
                assert_eq!(availability.report().state.name(), expected, "{} and {event}", row[0]);
            }
        }
    }

    const ACTIVE: (&str, &str, bool) = ("ACTIVE", "NO_ERROR", true);
    const REFUSED: &str = "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR";

    #[test]
    fn a_source_that_answered_is_unavailable_after_three_failed_checks_and_back_by_itself() {
        let mut availability = Availability::new(3);
        availability.checked(None, None);
        for _ in 0..2 {
            availability.checked(refused(), None);
            // However often others fail in between.
            (0..9).for_each(|_| availability.heard(refused(), None));
            assert_eq!(shown(&availability), ACTIVE);
        }
        availability.checked(refused(), None);
        assert_eq!(shown(&availability), ("UNAVAILABLE", REFUSED, false));
        assert_eq!(
            availability.view().error_message.as_deref(),
            Some("source: can't connect to a:1: refused")
        );
        availability.heard(None, None);
        assert_eq!(shown(&availability), ACTIVE);
        availability.checked(refused(), None);
        assert_eq!(shown(&availability), ACTIVE);
    }

    #[test]
    fn an_old_connection_that_still_works_does_not_hide_a_refused_login() {
        let denied = || Some(Error::Authentication { address: "a:1".into(), reason: "denied".into() });
        let mut availability = Availability::new(3);
        availability.checked(denied(), None);
        availability.heard(None, None);
        assert_eq!(shown(&availability), ("UNAVAILABLE", "AUTHENTICATION_ERROR", false));
        availability.checked(None, None);
        assert_eq!(shown(&availability), ACTIVE);
    }

    #[test]
    fn a_name_that_leads_nowhere_is_told_from_a_refused_connection() {
        let mut availability = Availability::new(3);
        availability.heard(Some(Error::Resolve { address: "a:1".into(), reason: "unknown".into() }), None);
        assert_eq!(shown(&availability), ("UNAVAILABLE", "UNRESOLVABLE_BOOTSTRAP_ERROR", false));
    }

    #[test]
    fn what_never_answered_is_unavailable_at_once() {
        let mut availability = Availability::new(3);
        availability.heard(refused(), None);
        assert_eq!(shown(&availability), ("UNAVAILABLE", REFUSED, false));
        availability.heard(None, refused());
        assert_eq!(shown(&availability), ACTIVE, "both have answered by now");
        let mut availability = Availability::new(3);
        availability.heard(None, refused());
        assert_eq!(shown(&availability), ("UNAVAILABLE", REFUSED, true));
    }

    #[test]
    fn what_a_person_must_mend_is_shown_at_once_and_another_cluster_first() {
        let mut availability = Availability::new(3);
        availability.checked(None, None);
        let denied = Error::Authentication { address: "a:1".into(), reason: "denied".into() };
        availability.heard(Some(denied.clone()), None);
        assert_eq!(shown(&availability), ("UNAVAILABLE", "AUTHENTICATION_ERROR", false));
        let other = Error::WrongCluster { expected: "a".into(), found: "b".into() };
        availability.heard(Some(denied), Some(other));
        assert_eq!(shown(&availability), ("FAILED", "UNKNOWN", false));
        assert_eq!(
            availability.view().error_message.as_deref(),
            Some("destination: expected cluster id a, the brokers answer b")
        );
    }
}
