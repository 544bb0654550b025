//! `lockstep status`: prints a summary of the fleet, its nodes and its links.

use api_model::{FleetBody, LinkRow};
use clap::Args;

use super::Remote;
use super::client::Received;
use super::failure::Failure;
use super::link::health_counts;
use super::link::operation::block;
use super::output::{self, or_unknown};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  lockstep status --url http://node-1:7780,http://node-2:7780")]
pub struct StatusCommand {
    #[command(flatten)]
    remote: Remote,
}

impl StatusCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Received { body: (fleet, links), json } = self.remote.client().fleet_with_links()?;
        output::show(self.remote.output, &json, || show(&fleet, &links))
    }
}

fn show(fleet: &FleetBody, links: &[LinkRow]) -> String {
    let blocks = links.iter().filter_map(|link| {
        block::notice(&link.link_name, &link.destination_cluster, link.operation.as_ref()?)
    });
    let blocks: String = blocks.map(|notice| notice + "\n\n").collect();
    let protection =
        if links.is_empty() { String::new() } else { super::protection::of_links(links) + "\n\n" };
    let mut fields = vec![
        ("Reported by", format!("{} ({}), version {}", fleet.node_name, fleet.node_id, fleet.version)),
        ("Raft leader", or_unknown(fleet.raft_leader.as_ref())),
        ("Raft term", fleet.raft_term.to_string()),
        ("Applied index", fleet.applied_index.to_string()),
        ("Clusters", fleet.clusters.to_string()),
        ("Mirror topics", format!("{} ({} partitions)", fleet.mirror_topics, fleet.mirror_partitions)),
    ];
    fields.extend(fleet.stopped.clone().map(|reason| ("Stopped", reason)));
    let nodes = fleet.nodes.iter().map(|node| {
        let (id, state) = (node.node_id.clone(), node.state.to_string());
        vec![node.name.clone(), id, state, node.raft_role.to_string(), node.assignments.to_string()]
    });
    let nodes = output::table(&["NODE", "ID", "STATE", "RAFT", "MIRROR PARTITIONS"], nodes);
    let links = links.iter().map(|link| {
        let (name, to) = (link.link_name.clone(), link.destination_cluster.clone());
        let counts = link.category_counts.iter().map(|c| format!("{} {}", c.count, c.state_category));
        let health = output::health(link.health.as_ref(), link.health_reason.as_ref());
        vec![
            name,
            to,
            link.link_state.to_string(),
            counts.collect::<Vec<_>>().join(", "),
            health_counts(link),
            health,
        ]
    });
    let links =
        output::table(&["LINK", "CLUSTER", "STATE", "MIRROR TOPICS", "TOPIC HEALTH", "HEALTH"], links);
    let relays =
        if fleet.relays.is_empty() { String::new() } else { super::relay::table(&fleet.relays) + "\n\n" };
    format!("{blocks}{protection}{}\n\n{nodes}\n\n{relays}{links}", output::fields(&fields))
}
