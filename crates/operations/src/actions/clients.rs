//! Compares a link's clusters as their clients see them. A question that fails refuses no command, and is named.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use access_rules::after_move::{CHANGES_MAX, Logins, Verdict};
use access_rules::differences::Accepted;
use access_rules::own_grants;
use access_rules::settings::{AclSettings, own_principals_of};
use actors::sync::acls::after_move;
use actors::sync::topic_configs::lacking;
use api_model::{ClientComparison, ClientDifference, ClientDifferenceKind as Kind};
use assessment::protection::{Facts, is_stop_final};
use catalog::stop::StopKind;
use catalog::{Catalog, Link, MirrorTopic};
use futures_util::future::BoxFuture;
use kafka::api::group_configs::{self, GroupConfigs};
use kafka::api::{groups, users};
use kafka::{Client, Error, ErrorCode};
use offset_rules::settings::OffsetSettings;
use tokio::time::timeout;

use super::stop_forecast;
use crate::api::Api;
use crate::shell::KafkaTools;
use crate::views::clients as view;
use crate::views::clients::differences;
use crate::views::link_operation::OperationPlan;

const USERS: &str = "SCRAM users";
const QUOTAS: &str = "quotas";
const GROUP_CONFIGS: &str = "group configs";
const TOPIC_CONFIGS: &str = "topic configs";
const ACCESS: &str = "access";

/// The differences in one subject, or the reason why they are unknown.
type Compared = Result<Vec<ClientDifference>, String>;

/// How the clients would fare after a stop.
#[derive(Default)]
pub struct ClientFacts {
    /// Nothing is compared if all mirrors have stopped.
    pub comparison: Option<ClientComparison>,
    /// The differences that need a decision.
    pub warnings: Vec<String>,
    verdict: Option<Verdict>,
}

impl ClientFacts {
    /// Gives a dry run's copy of the link the differences that were just found.
    pub fn update(&self, link: &mut Link, now_ms: i64) {
        if let Some(verdict) = &self.verdict {
            link.record_access(verdict.differences.clone(), now_ms);
        }
    }

    pub fn add_to(&self, plan: &mut OperationPlan) {
        plan.clients.clone_from(&self.comparison);
        plan.warnings.extend_from_slice(&self.warnings);
    }
}

/// Compares the clusters for the plan of a stop. A source that is down gets no request.
pub async fn before_stop(
    api: &Api,
    facts: Facts<'_>,
    mirrors: &[&MirrorTopic],
    kind: StopKind,
) -> ClientFacts {
    let Facts { catalog, link, snapshot } = facts;
    let running: Vec<_> = mirrors.iter().copied().filter(|mirror| !is_stop_final(mirror)).collect();
    if running.is_empty() {
        return ClientFacts::default();
    }
    let is_down = snapshot.link_view(link).is_some_and(|(_, view)| !view.source_available)
        || running.iter().all(|mirror| snapshot.unreadable_sources.contains(&link.key(&mirror.name)));
    let (comparison, access) = match is_down {
        true => (not_compared("the source cannot be read"), AccessFacts::default()),
        false => compare(api, catalog, link, &running, stop_forecast::time_limit(kind)).await,
    };
    let mut warnings = access.notes;
    if kind == StopKind::FailOver {
        warnings.extend(access.of_failover);
        warnings.extend(Box::pin(super::connectors::warnings(api, catalog, link, &running)).await);
    }
    warnings.extend(view::warnings(&comparison));
    let is_access_compared = comparison.compared.iter().any(|subject| subject == ACCESS);
    if AclSettings::of(&link.configs).is_some() && !is_access_compared {
        warnings.extend(unchecked_return(link, &running));
        warnings.extend(own_grants::describe(link, &running, destination_login(api, catalog, link).await));
    }
    ClientFacts { comparison: Some(comparison), warnings, verdict: access.verdict }
}

/// Without a known login, Lockstep's own grants are named among the others.
async fn destination_login(api: &Api, catalog: &Catalog, link: &Link) -> Option<String> {
    api.clients.destination(catalog, link).ok()?.principal().await.ok()?
}

pub fn not_compared(why: &str) -> ClientComparison {
    ClientComparison {
        not_checked: vec![not_checked("SCRAM users, quotas and access", why)],
        ..ClientComparison::default()
    }
}

fn not_checked(subjects: &str, why: &str) -> String {
    format!("Lockstep did not compare the clients' {subjects}, because {why}")
}

/// Returns a warning if clients would return to a cluster whose ACLs were not compared.
fn unchecked_return(link: &Link, mirrors: &[&MirrorTopic]) -> Option<String> {
    mirrors.iter().any(|mirror| mirror.former_source.is_some()).then(|| {
        format!(
            "'{}' may still grant access that was revoked while the clients were away; review its ACLs",
            link.destination
        )
    })
}

/// What the comparison of the access has found beside its differences.
#[derive(Default)]
pub struct AccessFacts {
    of_failover: Option<String>,
    notes: Vec<String>,
    /// What the link's manager would record for these mirrors. It is `None` unless the ACLs and the logins are known.
    pub verdict: Option<Verdict>,
}

pub fn compare<'a>(
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
    mirrors: &'a [&'a MirrorTopic],
    limit: Duration,
) -> BoxFuture<'a, (ClientComparison, AccessFacts)> {
    Box::pin(async move {
        let Ok((source, destination)) = api.clients.both(catalog, link) else {
            return (not_compared("a cluster's configs are invalid"), AccessFacts::default());
        };
        let bootstrap = destination.bootstrap();
        let tools = KafkaTools { cluster: &link.destination, bootstrap: Some(&bootstrap) };
        let may_list = link.source.as_ref().is_none_or(|name| api.caller.has_cluster(catalog, name));
        let clusters = Clusters { link, source: &source, destination: &destination, tools, may_list };
        let access = async {
            AclSettings::of(&link.configs)?;
            let prediction =
                after_move::predict(api.clients.dial(), &source, &destination, catalog, link, mirrors);
            Some(within(limit, prediction).await)
        };
        let (logins, quotas, overrides, configs, access) = tokio::join!(
            biased;
            within(limit, Box::pin(clusters.logins())),
            within(limit, Box::pin(clusters.quotas())),
            within(limit, Box::pin(lacking::by_key((&source, &destination), (catalog, link), mirrors))),
            within(limit, Box::pin(clusters.group_configs())),
            access
        );
        let (logins, known_logins) = logins.unwrap_or_else(|why| (Err(why), None));
        let facts = access.iter().flatten().next().map(|found| AccessFacts {
            of_failover: found.failover_warning.clone(),
            notes: found.notes.clone(),
            verdict: known_logins.map(|logins| found.comparison.verdict(&logins)),
        });
        let access =
            access.map(|found| (ACCESS, found.map(|found| differences::access(&found.changes, tools))));
        let configs = configs.transpose().map(|found| (GROUP_CONFIGS, found));
        let overrides = overrides.map(|found| view::topic_configs::differences(&found, tools));
        let always = [(USERS, logins), (QUOTAS, quotas), (TOPIC_CONFIGS, overrides)];
        let mut comparison = combine(always.into_iter().chain(access).chain(configs));
        mark_accepted(link, &mut comparison.differences);
        (comparison, facts.unwrap_or_default())
    })
}

fn mark_accepted(link: &Link, differences: &mut [ClientDifference]) {
    let accepted = Accepted::of(link);
    for difference in differences {
        difference.accepted =
            matches!(difference.kind, Kind::LoginMissing | Kind::AccessLost | Kind::WriteLost)
                && difference.principal.as_ref().is_some_and(|principal| accepted.includes(principal));
    }
}

/// Subjects that were not compared for the same reason share a sentence.
fn combine(results: impl Iterator<Item = (&'static str, Compared)>) -> ClientComparison {
    let mut comparison = ClientComparison::default();
    let mut by_reason: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (subject, result) in results {
        match result {
            Ok(found) => {
                if found.iter().map(|difference| difference.resources.len()).sum::<usize>() < CHANGES_MAX {
                    comparison.compared.push(subject.to_owned());
                } else {
                    comparison
                        .not_checked
                        .push(format!("Lockstep lists only the first {CHANGES_MAX} changes of {subject}"));
                }
                comparison.differences.extend(found);
            }
            Err(why) => by_reason.entry(why).or_default().push(subject),
        }
    }
    comparison
        .not_checked
        .extend(by_reason.iter().map(|(why, subjects)| not_checked(&subjects.join(" and "), why)));
    comparison
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(limit, work).await.map_err(|_| format!("a cluster did not respond within {limit:?}"))?
}

struct Clusters<'a> {
    link: &'a Link,
    source: &'a Client,
    destination: &'a Client,
    tools: KafkaTools<'a>,
    /// True if the caller may learn the source's users.
    may_list: bool,
}

impl Clusters<'_> {
    /// Also returns the logins as a verdict takes them, unless a request has failed that may succeed later.
    async fn logins(&self) -> Result<(Compared, Option<Logins>), String> {
        self.check_caller()?;
        Ok(match after_move::read_logins(self.source, self.destination).await {
            Ok(logins) if logins.source.is_empty() => (Ok(Vec::new()), Some(logins)),
            Ok(logins) => {
                let found = differences::logins(&logins.source, &logins.destination, self.tools);
                (self.without_own(found).await, Some(logins))
            }
            Err(failure) => (
                Err(reason(&failure.error, failure.side, "DESCRIBE")),
                failure.is_lasting().then(Logins::default),
            ),
        })
    }

    async fn quotas(&self) -> Compared {
        async fn read(client: &Client) -> Result<users::Quotas, Error> {
            users::quotas(&client.any_broker().await?).await
        }
        self.check_caller()?;
        let at_source =
            read(self.source).await.map_err(|error| reason(&error, "source", "DESCRIBE_CONFIGS"))?;
        if at_source.is_empty() {
            return Ok(Vec::new());
        }
        let at_destination = read(self.destination)
            .await
            .map_err(|error| reason(&error, "destination", "DESCRIBE_CONFIGS"))?;
        self.without_own(differences::quotas(&at_source, &at_destination, self.tools)).await
    }

    /// Returns `None` if the link selects no group that can have configs.
    async fn group_configs(&self) -> Result<Option<Vec<ClientDifference>>, String> {
        let Some(settings) = OffsetSettings::of(&self.link.configs) else { return Ok(None) };
        let failed = |error| reason(&error, "source", "DESCRIBE");
        let connection = self.source.any_broker().await.map_err(failed)?;
        if !group_configs::are_offered(&connection) {
            return Ok(None);
        }
        let mut ids = groups::all_ids(self.source).await.map_err(failed)?;
        // A group that has not started can have configs too. The needs of the link name the grant for that list.
        if group_configs::can_be_listed(&connection) {
            match group_configs::list(&connection).await {
                Ok(configured) => ids.extend(configured),
                Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        ids.retain(|id| settings.filters.includes(id));
        if ids.is_empty() {
            return Ok(None);
        }
        self.check_caller()?;
        let at_source = configured_groups(self.source, "source", &ids).await?;
        let at_source: BTreeMap<_, _> =
            at_source.into_iter().map(|(id, configs)| (settings.at_destination(&id), configs)).collect();
        let ids = at_source.keys().cloned().collect();
        let at_destination = configured_groups(self.destination, "destination", &ids).await?;
        Ok(Some(differences::group_configs(&at_source, &at_destination, self.tools)))
    }

    fn check_caller(&self) -> Result<(), String> {
        if self.may_list { Ok(()) } else { Err("your API key has no access to the source".to_owned()) }
    }

    /// Leaves out Lockstep's own users, which do not move.
    async fn without_own(&self, mut found: Vec<ClientDifference>) -> Compared {
        let mut own = own_principals_of(&self.link.configs);
        own.extend(self.source.principal().await.map_err(|error| error.to_string())?);
        found.retain(|difference| {
            difference.principal.as_ref().is_none_or(|principal| !own.contains(principal))
        });
        Ok(found)
    }
}

/// Returns those of the groups that have configs of their own.
async fn configured_groups(
    client: &Client,
    side: &str,
    ids: &BTreeSet<String>,
) -> Result<BTreeMap<String, GroupConfigs>, String> {
    let failed = |error| reason(&error, side, "DESCRIBE_CONFIGS");
    let connection = client.any_broker().await.map_err(failed)?;
    let mut found = BTreeMap::new();
    if !group_configs::are_offered(&connection) {
        return Ok(found);
    }
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    for (id, configs) in group_configs::read(&connection, &ids).await.map_err(failed)? {
        let configs = configs.map_err(|code| match code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                format!("that needs DESCRIBE_CONFIGS on group '{id}' at the {side}")
            }
            _ => format!("a request to the {side} failed: {code}"),
        })?;
        if !configs.is_empty() {
            found.insert(id, configs);
        }
    }
    Ok(found)
}

fn reason(error: &Error, side: &str, operation: &str) -> String {
    match error {
        Error::Unsupported { .. } => format!("the {side}'s brokers do not list them"),
        _ if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            format!("that needs {operation} on the {side} cluster")
        }
        _ => format!("a request to the {side} failed: {error}"),
    }
}
