//! Returns a summary of the fleet: `/lockstep/v1/fleet`.

use api_model::FleetBody;
use axum::Json;
use futures_util::future::join;
use operations::actions::{nodes, relays};
use operations::api::visible_links;

use crate::api::extract::{ApiQuery, Authenticated, NoParameters};

/// Returns a summary of the fleet, as seen by the node that handles the request.
#[utoipa::path(
    get,
    path = "/lockstep/v1/fleet",
    operation_id = "showFleet",
    tag = "fleet",
    responses((status = 200, description = "The fleet summary.", body = FleetBody))
)]
pub async fn show(
    Authenticated(api): Authenticated,
    ApiQuery(NoParameters {}): ApiQuery<NoParameters>,
) -> Json<FleetBody> {
    let status = api.consensus.status();
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let links = visible_links(catalog, &api.caller);
    let clusters = catalog.clusters.keys().filter(|name| api.caller.has_cluster(catalog, name)).count();
    let mirrors = || links.iter().flat_map(|link| link.mirrors.values());
    let name_of = |id| catalog.nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.to_string());
    let (nodes, relays) = join(nodes::collect_node_rows(&api), relays::collect_rows(&api, catalog)).await;
    Json(FleetBody {
        node_id: status.node_id.to_string(),
        node_name: status.node_name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        is_raft_leader: status.is_leader,
        raft_leader: status.leader.map(name_of),
        raft_term: status.term,
        applied_index: applied.index,
        quorum_ack_age_ms: status.millis_since_quorum_ack,
        stopped: status.stopped.clone(),
        lost_majority: api_model::LostMajority::of(&nodes).filter(|_| !api.has_majority_despite_split()),
        split: api.split(catalog, &Vec::from_iter(links.iter().map(|link| link.as_ref()))),
        nodes,
        relays,
        clusters: clusters as u64,
        links: links.len() as u64,
        mirror_topics: mirrors().count() as u64,
        mirror_partitions: mirrors().map(|m| m.partitions.len() as u64).sum(),
    })
}
