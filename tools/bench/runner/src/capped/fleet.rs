//! A fleet with one link, whose nodes each run in a network namespace.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;

use anyhow::{Context, Result};
use harness::lockstep::node::Node;

use super::network::{Network, node_host};

const LOG_VARIABLE: &str = "LOCKSTEP_LOG";

pub struct CappedFleet<'a> {
    network: &'a Network,
    nodes: Vec<Node>,
}

impl<'a> CappedFleet<'a> {
    pub fn new(network: &'a Network) -> Self {
        Self { network, nodes: Vec::new() }
    }

    pub fn add_node(&mut self, lockstep: &Path, directory: &Path) -> Result<()> {
        let index = self.nodes.len();
        let name = format!("node-{index}");
        let mut node = Node::prepare(lockstep.to_owned(), &name, directory)?;
        node.set_peer_host(node_host(index).into());
        node.set_flags(vec!["--node-name".to_owned(), name]);
        if let (Err(_), Ok(filter)) = (env::var(LOG_VARIABLE), env::var("RUST_LOG")) {
            node.set_variable(LOG_VARIABLE, &filter);
        }
        self.network.nodes[index].run(|| {
            let Some(first) = self.nodes.first() else { return node.start(&["--bootstrap"]) };
            let token = self.cli(&["node", "token"])?;
            node.start(&["--join", &first.peer_address().to_string(), "--join-token", token.trim()])
        })?;
        self.nodes.push(node);
        Ok(())
    }

    /// Registers both clusters by their addresses, and links them.
    pub fn create_link(&self, link: &str, source: &str, destination: &str) -> Result<()> {
        self.cli(&["cluster", "create", "source", "--bootstrap-server", source])?;
        self.cli(&["cluster", "create", "destination", "--bootstrap-server", destination])?;
        self.cli(&["link", "create", link, "--source", "source", "--destination", "destination"]).map(drop)
    }

    pub fn cli(&self, arguments: &[&str]) -> Result<String> {
        self.network.nodes[0].run(|| self.nodes[0].cli(arguments))
    }

    /// Returns the partitions of each node.
    pub fn owned(&self) -> Result<Vec<Vec<i32>>> {
        let page = self.network.nodes[0]
            .run(|| self.nodes[0].get_json("/lockstep/v1/assignments?page_size=1000"))?;
        let mut owned: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for row in page["data"].as_array().context("the response has no assignments")? {
            if let Some((node, partition)) = row["node"].as_str().zip(row["partition"].as_i64()) {
                owned.entry(node).or_default().push(partition as i32);
            }
        }
        Ok(self.nodes.iter().map(|node| owned.remove(node.name()).unwrap_or_default()).collect())
    }

    /// Prints the coordinators' decisions.
    pub fn print_plans(&self) -> Result<()> {
        for node in &self.nodes {
            let log = node.log_text()?;
            log.lines()
                .filter(|line| line.contains("fleet::coordinator"))
                .for_each(|line| eprintln!("{line}"));
        }
        Ok(())
    }
}
