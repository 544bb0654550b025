//! Tests links between the same clusters whose filters select the same topics.

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::embedded::{Clusters, LIMIT, mirror};
use super::whole_link::run;

const CREATE_ALL: &str = "link create all --source east --destination west --all";

fn json(node: &Node, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(&run(node, 0, &format!("{line} -o json"))?.stdout)?)
}

#[test]
fn a_topic_of_another_link_is_no_conflict_and_no_loss() {
    Scenario::share("parallel-links", |scenario| {
        let node = Node::bootstrap("node-1", scenario.directory())?;
        let clusters = Clusters::link(&node)?;
        clusters.create_topic("ledger", 1, &[])?;
        clusters.create_topic("other", 1, &[])?;
        mirror(&node, "ledger", &[])?;
        let owner = format!("belongs to link '{LINK}'");

        let plan = json(&node, &format!("{CREATE_ALL} --dry-run"))?["plan"].take();
        ensure!(plan["conflicts"][0].is_null() && plan["skipped"].to_string().contains(&owner), "{plan:#}");
        run(&node, 0, CREATE_ALL)?;
        wait_until("the link is PROTECTED", LIMIT, || {
            let link = node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/all"))?;
            ensure!(link["protection"]["level"] == "PROTECTED", "{link:#}");
            Ok(())
        })?;
        for line in ["link task list all", "doctor ledger --link all"] {
            let text = json(&node, line)?.to_string();
            ensure!(text.contains(&owner) && !text.contains("adopt"), "{line}: {text}");
        }
        let refusal = run(&node, 1, "mirror create ledger --link all")?.stderr;
        ensure!(refusal.contains(LINK) && !refusal.contains("adopt"), "{refusal}");
        run(&node, 0, "link promote all --reverse --dry-run")?;

        // The link `all` fails over and back while the other link has a stopped mirror.
        for step in ["failover east-west", "failover all", "failback all", "failback east-west"] {
            let result = json(&node, &format!("link {step} --yes --wait=4m"))?;
            ensure!(
                result["operation"]["state"] == "DONE" && result["topics_total"] == 1,
                "{step}: {result:#}"
            );
        }
        node.mirror_json("east", "east-west-back", "ledger").map(drop)
    });
}
