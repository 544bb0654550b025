//! The permission that each route needs. A route without an entry is refused for every caller.

use axum::http::Method;
use catalog::Catalog;
use operations::api::ALL;
use operations::caller::Caller;
use operations::caller::Role::{self, Admin, Operator, Viewer};
use operations::error::{ApiError, ApiResult};

use self::Permission::{Key, Public};
use self::Scope::{AnyKey, Cluster, ClusterOrAll, Fleet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The route needs no key, and its `Authorization` header is ignored.
    Public,
    /// The route needs a key with at least this role.
    Key(Role, Scope),
}

/// The rule for keys that are limited to clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Every key may call the route. The handler leaves out what belongs to other clusters.
    AnyKey,
    /// The key must have access to the `{cluster}` in the path.
    Cluster,
    /// Like `Cluster`, but `-` is accepted and selects the key's own clusters.
    ClusterOrAll,
    /// The route concerns the whole fleet, so a limited key is refused.
    Fleet,
}

/// The method, the path and the permission of each route.
///
/// Handlers add the checks that need the body or the catalog. Only an admin may change client keys. A
/// bidirectional link, a failback and divergent records need access to the source too. A layer checks the source
/// of every `{link}` against the sources of the key.
#[rustfmt::skip]
const ROUTES: &[(&str, &str, Permission)] = &[
    ("GET", "/healthz", Public),
    ("GET", "/readyz", Public),
    ("GET", "/metrics", Public),
    ("GET", "/openapi.json", Public),

    ("GET", "/lockstep/v1/session", Key(Viewer, AnyKey)),
    ("GET", "/lockstep/v1/codes", Key(Viewer, AnyKey)),
    ("GET", "/lockstep/v1/fleet", Key(Viewer, AnyKey)),
    ("GET", "/lockstep/v1/assignments", Key(Viewer, AnyKey)),
    ("GET", "/lockstep/v1/events", Key(Viewer, AnyKey)),
    ("GET", "/lockstep/v1/lags", Key(Viewer, AnyKey)),

    ("GET", "/lockstep/v1/nodes", Key(Viewer, AnyKey)),
    ("GET", "/lockstep/v1/nodes/{node}", Key(Viewer, AnyKey)),
    ("POST", "/lockstep/v1/nodes/{node}", Key(Admin, Fleet)),
    ("DELETE", "/lockstep/v1/nodes/{node}", Key(Admin, Fleet)),
    ("POST", "/lockstep/v1/join-tokens", Key(Admin, Fleet)),
    ("GET", "/lockstep/v1/authorities", Key(Viewer, AnyKey)),
    ("POST", "/lockstep/v1/authorities", Key(Admin, Fleet)),
    ("DELETE", "/lockstep/v1/authorities/{authority}", Key(Admin, Fleet)),
    ("GET", "/lockstep/v1/secret-keys", Key(Admin, Fleet)),
    ("POST", "/lockstep/v1/secret-keys", Key(Admin, Fleet)),
    ("GET", "/lockstep/v1/relays", Key(Viewer, AnyKey)),
    ("POST", "/lockstep/v1/relays", Key(Admin, Fleet)),
    ("DELETE", "/lockstep/v1/relays/{relay}", Key(Admin, Fleet)),

    ("GET", "/lockstep/v1/clusters", Key(Viewer, AnyKey)),
    ("POST", "/lockstep/v1/clusters", Key(Admin, Fleet)),
    ("GET", "/lockstep/v1/clusters/{cluster}", Key(Viewer, Cluster)),
    ("PATCH", "/lockstep/v1/clusters/{cluster}", Key(Admin, Cluster)),
    ("DELETE", "/lockstep/v1/clusters/{cluster}", Key(Admin, Cluster)),
    // A record can name any source, and a recovery registers it.
    ("GET", "/lockstep/v1/clusters/{cluster}/recovery-records", Key(Viewer, Fleet)),
    ("POST", "/lockstep/v1/clusters/{cluster}/recovery-records:recover", Key(Admin, Fleet)),
    ("POST", "/lockstep/v1/clusters/{cluster}/records:replay", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/records:digest", Key(Operator, Cluster)),

    ("GET", "/lockstep/v1/clusters/{cluster}/doctor", Key(Viewer, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/doctor:trial", Key(Operator, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/doctor", Key(Viewer, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/history", Key(Viewer, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/topics", Key(Viewer, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/unmirrored-topics", Key(Viewer, Cluster)),

    ("GET", "/kafka/v3/clusters/{cluster}", Key(Viewer, Cluster)),
    ("DELETE", "/kafka/v3/clusters/{cluster}/topics/{topic}", Key(Operator, Cluster)),
    ("GET", "/kafka/v3/clusters/{cluster}/links", Key(Viewer, ClusterOrAll)),
    ("POST", "/kafka/v3/clusters/{cluster}/links", Key(Operator, Cluster)),
    ("GET", "/kafka/v3/clusters/{cluster}/links/{link}", Key(Viewer, Cluster)),
    ("DELETE", "/kafka/v3/clusters/{cluster}/links/{link}", Key(Operator, Cluster)),
    ("GET", "/kafka/v3/clusters/{cluster}/links/{link}/configs", Key(Viewer, Cluster)),
    ("PUT", "/kafka/v3/clusters/{cluster}/links/{link}/configs:alter", Key(Operator, Cluster)),
    ("GET", "/kafka/v3/clusters/{cluster}/links/{link}/configs/{name}", Key(Viewer, Cluster)),
    ("PUT", "/kafka/v3/clusters/{cluster}/links/{link}/configs/{name}", Key(Operator, Cluster)),
    ("DELETE", "/kafka/v3/clusters/{cluster}/links/{link}/configs/{name}", Key(Operator, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets", Key(Viewer, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:reset", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:sync-late", Key(Operator, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/operation", Key(Viewer, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/operation:failover", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/operation:promote", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/operation:failback", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/operation:revert", Key(Operator, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/rescue", Key(Viewer, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/rescue", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/copies:replace", Key(Operator, Cluster)),
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/preparation", Key(Viewer, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/preparation", Key(Operator, Cluster)),

    ("GET", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors", Key(Viewer, ClusterOrAll)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors", Key(Operator, Cluster)),
    ("GET", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}", Key(Viewer, Cluster)),
    ("DELETE", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:pause", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:resume", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:promote", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:failover", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:dismiss-foreign-config", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:clear-overrides", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-start-mirror", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-pause-mirror", Key(Operator, Cluster)),
    ("POST", "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:truncate-and-restore", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/mirrors:create", Key(Operator, Cluster)),
    ("POST", "/lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/partitions:repair", Key(Operator, Cluster)),
    // The response contains the keys, values and headers of records.
    ("GET", "/lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/divergent-records", Key(Operator, Cluster)),
];

/// Returns the permission of a route. `path` is the route's template, such as `/lockstep/v1/nodes/{node}`.
pub fn of(method: &Method, path: &str) -> Option<Permission> {
    // The router serves HEAD with the handler for GET.
    let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
    if method == "GET" && crate::api::console::PATHS.contains(&path) {
        return Some(Public);
    }
    let path = crate::api::confluent::root_route(path);
    ROUTES.iter().find(|route| route.0 == method && route.1 == path).map(|route| route.2)
}

/// Checks that `caller` may call a route. `cluster` is the decoded value of `{cluster}` in the path.
///
/// # Errors
/// Returns 403.
pub fn check(
    caller: &Caller,
    catalog: &Catalog,
    method: &Method,
    path: &str,
    cluster: Option<&str>,
) -> ApiResult<()> {
    let what = format!("call {method} {path}");
    let (role, scope) = match of(method, path) {
        Some(Public) => return Ok(()),
        Some(Key(role, scope)) => (role, scope),
        None => {
            let message = format!("no role may {what}, because the route has no permission; report this bug");
            return Err(ApiError::forbidden(message));
        }
    };
    caller.require_role(role, &what)?;
    match (scope, cluster) {
        (AnyKey, _) | (ClusterOrAll, Some(ALL)) => Ok(()),
        (Cluster | ClusterOrAll, Some(cluster)) => caller.require_cluster(catalog, cluster),
        (Cluster | ClusterOrAll, None) | (Fleet, _) => caller.require_unlimited(&what),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_without_an_entry_is_refused_even_without_keys() {
        let caller = Caller::unrestricted();
        let catalog = Catalog::default();
        for (method, path) in [(&Method::GET, "/lockstep/v1/new"), (&Method::POST, "/healthz")] {
            assert_eq!(check(&caller, &catalog, method, path, None).unwrap_err().status, 403);
        }
    }

    #[test]
    fn every_entry_belongs_to_one_route() {
        let description = serde_json::to_value(crate::api::openapi::describe()).unwrap();
        for (method, path, _) in ROUTES {
            assert!(description["paths"][*path][method.to_lowercase()].is_object(), "{method} {path}");
            assert_eq!(ROUTES.iter().filter(|other| other.0 == *method && other.1 == *path).count(), 1);
        }
    }
}
