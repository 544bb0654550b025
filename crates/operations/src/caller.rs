//! The caller of a request, and the checks that depend on the request's body or on the catalog.

use std::fmt;
use std::sync::Arc;

use api_model::names::USER_PREFIX;
use assessment::snapshot::Visible;
use catalog::{Catalog, Link};
use clap::ValueEnum;
use kafka::config::access::jaas_reads_from_node;
use kafka::config::secret::is_reference;
use serde::{Deserialize, Serialize};
use settings::validate::lookup::{canonical_name, has_key_form, is_tolerated};
use settings::{link_keys, validate};
use utoipa::ToSchema;

use crate::error::{ApiError, ApiResult};

/// The words in a mechanism, a class name or a JAAS line that select a cloud identity, in lowercase.
const CLOUD_LOGINS: [&str; 6] =
    ["aws_msk_iam", "iamloginmodule", "iamoauthbearer", "awsprofilename", "awsrolearn", "gcplogin"];

/// The role of an API key. Each role includes the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Reads everything except the contents of records
    Viewer,
    /// Also runs mirrors, and manages links between registered clusters
    Operator,
    /// Also sets addresses and credentials, and manages clusters, nodes and certificate authorities
    Admin,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Admin];

    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The sender of a request. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The name of the caller's API key, or a user's name after [`USER_PREFIX`]. `None` if the node identifies no callers.
    pub name: Option<Arc<str>>,
    /// The claim `sub` of a user's token. The audit log needs it, because two users can have one name.
    pub subject: Option<Arc<str>>,
    pub role: Role,
    /// The destination clusters to which the caller is limited, by registered name or Kafka cluster id. `None`
    /// means all clusters.
    pub clusters: Option<Arc<[String]>>,
    /// The clusters from which the caller's links may read, in the same form. `None` means all sources. A caller
    /// with this limit is also limited to `clusters`.
    pub sources: Option<Arc<[String]>>,
}

impl Caller {
    /// Returns the caller of a node that has no API keys.
    pub fn unrestricted() -> Self {
        Self { name: None, subject: None, role: Role::Admin, clusters: None, sources: None }
    }

    /// Returns the caller of a route that needs no key. It has access to no cluster.
    pub fn anonymous() -> Self {
        Self {
            name: None,
            subject: None,
            role: Role::Viewer,
            clusters: Some(Vec::<String>::new().into()),
            sources: None,
        }
    }

    /// Checks that the caller is an admin. `what` completes the phrase "is required to".
    ///
    /// # Errors
    /// Returns 403 for any other role.
    pub fn require_admin(&self, what: &str) -> ApiResult<()> {
        self.require_role(Role::Admin, what)
    }

    pub fn require_role(&self, role: Role, what: &str) -> ApiResult<()> {
        if self.role >= role {
            return Ok(());
        }
        let key = self.describe();
        let held = self.role;
        Err(ApiError::forbidden(format!(
            "{key} has the role {held}, but the role {role} is required to {what}; use a key with that role"
        )))
    }

    /// Returns true if the caller has access to the cluster with this registered name.
    pub fn has_cluster(&self, catalog: &Catalog, name: &str) -> bool {
        let is_match = |entry: &String| registered_name(catalog, entry) == name;
        self.clusters.as_ref().is_none_or(|clusters| clusters.iter().any(is_match))
    }

    /// Checks access to a cluster that a request names. The error does not reveal whether the cluster exists.
    pub fn require_cluster(&self, catalog: &Catalog, name_or_id: &str) -> ApiResult<()> {
        if self.has_cluster(catalog, registered_name(catalog, name_or_id)) {
            return Ok(());
        }
        Err(self.outside_limit(&format!("access cluster '{}'", name_or_id.escape_debug())))
    }

    /// Returns true if the caller has access to the link's destination and may read from its source.
    pub fn has_link(&self, catalog: &Catalog, link: &Link) -> bool {
        self.has_cluster(catalog, &link.destination) && self.may_read_from(catalog, &link.source_cluster_id)
    }

    /// Returns the links and the clusters that a view may name to this caller.
    pub fn visible(&self, catalog: &Catalog) -> Visible {
        if self.clusters.is_none() && self.sources.is_none() {
            return Visible::default();
        }
        let links = catalog.links.values().filter(|link| self.has_link(catalog, link));
        let clusters = catalog.clusters.keys().filter(|name| self.has_cluster(catalog, name));
        Visible {
            links: Some(links.map(|link| link.id.clone()).collect()),
            clusters: Some(clusters.map(ToString::to_string).collect()),
        }
    }

    fn may_read_from(&self, catalog: &Catalog, id: &str) -> bool {
        self.sources
            .as_ref()
            .is_none_or(|sources| sources.iter().any(|entry| cluster_id(catalog, entry) == id))
    }

    /// Checks that the caller may read from a cluster that a request names. The error does not reveal whether the
    /// cluster exists.
    pub(crate) fn require_readable(&self, catalog: &Catalog, name_or_id: &str) -> ApiResult<()> {
        let what = format!("read from cluster '{}'", name_or_id.escape_debug());
        self.require_readable_id(catalog, cluster_id(catalog, name_or_id), &what)
    }

    /// Checks that the caller may read from the link's source.
    pub fn require_link(&self, catalog: &Catalog, link: &Link) -> ApiResult<()> {
        let what = format!("use link '{}', which has another source", link.name);
        self.require_readable_id(catalog, &link.source_cluster_id, &what)
    }

    /// Checks that the caller may read from the Kafka cluster with this id. `what` completes the phrase "cannot".
    pub(crate) fn require_readable_id(&self, catalog: &Catalog, id: &str, what: &str) -> ApiResult<()> {
        if self.may_read_from(catalog, id) {
            return Ok(());
        }
        let key = self.describe();
        let sources = self.sources.as_deref().unwrap_or_default().join(", ");
        Err(ApiError::forbidden(format!(
            "{key} is limited to the sources [{sources}], so it cannot {what}; use a key with wider access"
        )))
    }

    /// Checks access to a link's source, for operations that write to the source or return its records. These
    /// operations also read from the link's destination.
    pub fn require_source(&self, catalog: &Catalog, link: &Link) -> ApiResult<()> {
        self.require_link(catalog, link)?;
        self.require_readable(catalog, &link.destination)?;
        let source = catalog.clusters.values().find(|cluster| cluster.cluster_id == link.source_cluster_id);
        if self.clusters.is_none() || source.is_some_and(|source| self.has_cluster(catalog, &source.name)) {
            return Ok(());
        }
        Err(self.outside_limit(&format!("access the source of link '{}'", link.name)))
    }

    /// Checks that the caller is not limited to clusters. `what` completes the phrase "cannot".
    pub fn require_unlimited(&self, what: &str) -> ApiResult<()> {
        if self.clusters.is_none() { Ok(()) } else { Err(self.outside_limit(what)) }
    }

    /// Checks that the caller may set or delete these config keys of a link. Only an admin may change client
    /// keys, because they decide where a node connects and which secrets it sends there.
    ///
    /// # Errors
    /// Returns 403 for a client key. Returns 400 for an unknown key, so that no such key passes unchecked.
    pub(crate) fn require_link_keys<'a>(&self, names: impl Iterator<Item = &'a str>) -> ApiResult<()> {
        if self.role == Role::Admin {
            return Ok(());
        }
        let found: Vec<_> = names.map(validate::link_key).collect();
        for key in found.iter().flatten().flatten() {
            if !link_keys::all().any(|setting| setting.name == key.name) {
                self.require_admin(&format!("change the client key '{}'", key.name))?;
            }
        }
        Ok(found.into_iter().try_for_each(|key| key.map(drop))?)
    }

    /// Checks that a caller who is limited to clusters does not make a node use its files, variables,
    /// relays or cloud identity. These may give access to other clusters.
    pub(crate) fn require_inline_values<'a>(
        &self,
        mut configs: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> ApiResult<()> {
        match configs.find(|(name, value)| reads_from_node(name, value)) {
            Some((name, _)) => {
                let name = if has_key_form(name) { name } else { "a config" };
                self.require_unlimited(&format!(
                    "make {name} use a file, variable, relay or cloud identity of a node"
                ))
            }
            None => Ok(()),
        }
    }

    /// Removes the optional keys of a client file that the caller may not set, and returns a warning for each. A request
    /// that has no other key stays as it is, so that the checks above refuse it.
    pub fn leave_out_tolerated<T>(&self, entries: &mut Vec<T>, parts: fn(&T) -> (&str, &str)) -> Vec<String> {
        let is_denied = |entry: &T| {
            let (name, value) = parts(entry);
            is_tolerated(name)
                && (self.role < Role::Admin || (self.clusters.is_some() && reads_from_node(name, value)))
        };
        if entries.iter().all(is_denied) {
            return Vec::new();
        }
        let warning = |entry: T| {
            format!("{}: was ignored, because {} may not set it", parts(&entry).0, self.describe())
        };
        entries.extract_if(.., |entry| is_denied(entry)).map(warning).collect()
    }

    fn outside_limit(&self, what: &str) -> ApiError {
        let key = self.describe();
        let clusters = self.clusters.as_deref().unwrap_or_default().join(", ");
        ApiError::forbidden(format!(
            "{key} is limited to the clusters [{clusters}], so it cannot {what}; use a key with wider access"
        ))
    }

    fn describe(&self) -> String {
        match &self.name {
            Some(name) if name.starts_with(USER_PREFIX) => format!("user '{name}'"),
            Some(name) => format!("API key '{name}'"),
            None => "the caller".to_owned(),
        }
    }
}

/// Returns the registered name of a cluster, or the given text if no such cluster is registered.
fn registered_name<'a>(catalog: &'a Catalog, name_or_id: &'a str) -> &'a str {
    catalog.cluster(name_or_id).map_or(name_or_id, |cluster| &*cluster.name)
}

/// Returns the Kafka cluster id of a cluster, or the given text if no such cluster is registered.
fn cluster_id<'a>(catalog: &'a Catalog, name_or_id: &'a str) -> &'a str {
    catalog.cluster(name_or_id).map_or(name_or_id, |cluster| &*cluster.cluster_id)
}

/// Returns true if setting a config can make a node use its own files, variables, relays or cloud identity. An empty
/// value deletes the config. Any text with `${` counts, because a config provider can have any alias.
fn reads_from_node(name: &str, value: &str) -> bool {
    if canonical_name(name).starts_with(catalog::relays::RELAY_KEY) {
        return !value.trim().is_empty();
    }
    if canonical_name(name) == "sasl.jaas.config" && jaas_reads_from_node(value.trim()) {
        return true;
    }
    let value = value.trim().to_ascii_lowercase();
    // The given name decides, because `ssl.key.location` takes a path although its stored key does not.
    let is_path = settings::validate::lookup::takes_path(name.trim()) && !value.is_empty();
    let name = canonical_name(name);
    // Without its own credentials, a cloud login falls back to those of the node.
    let is_cloud_key = ["sasl.aws.", "sasl.google."].iter().any(|prefix| name.starts_with(prefix));
    let is_cloud_login = name.starts_with("sasl.") && CLOUD_LOGINS.iter().any(|word| value.contains(word));
    is_path || is_cloud_key || is_cloud_login || is_reference(&value) || value.contains("${")
}
