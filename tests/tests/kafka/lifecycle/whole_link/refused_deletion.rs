//! Tests a restore whose cluster restarts with `delete.topic.enable=false` after the plan has passed.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::client::write_keyed;
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::link_fixture::start_clusters;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;
use tests::wait_until;

use crate::lifecycle::way_back::{exits_with, has, run};

const LIMIT: Duration = Duration::from_secs(90);

#[test]
fn a_restore_whose_deletion_is_refused_names_the_setting_and_can_be_given_up() {
    Scenario::share("refused-deletion", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let (mut east_cluster, west_cluster) = start_clusters(version, parent, &[])?;
            let east = &east_cluster.bootstrap();
            let west = &west_cluster.bootstrap();
            let mut node = Node::bootstrap("node-1", parent)?;
            create_topic(east, "orders", 1, &[])?;
            write_keyed(east, "orders", 0, 100)?;
            run(&node, &format!("cluster create east --bootstrap-server {east}"))?;
            run(&node, &format!("cluster create west --bootstrap-server {west}"))?;
            run(&node, "link create east-west --source east --destination west --all")?;
            wait_for_end(west, 100)?;
            run(&node, "link failover east-west --yes --wait")?;
            write_keyed(east, "orders", 0, 3)?;
            commit_offsets(east, "app", "orders", &[(0, 102)])?;

            run(&node, "link create back --source west --destination east")?;
            // The pause holds the deletion back until the broker has restarted.
            run(&node, "link pause back")?;
            run(&node, "mirror truncate-and-restore orders --link east-west --discard --yes --wait=false")?;
            east_cluster.stop_broker(1)?;
            east_cluster.restart_with(1, ("delete.topic.enable", "false"))?;
            run(&node, "link resume back")?;
            wait_until("the restore names the setting", LIMIT, || {
                let mirror = run(&node, "mirror describe orders --link back")?;
                has(&mirror, &["delete.topic.enable=false", "mirror delete TOPIC --link back --cluster east"])
            })?;

            let given_up = run(&node, "mirror delete orders --link back --cluster east --yes")?;
            has(&given_up, &["gives up the failback", "has not deleted the topic"])?;
            ensure!(committed_offsets(east, "app", "orders", 1)?.get(&0) == Some(&102));
            run(&node, "link revert east-west --yes --wait")?;
            wait_for_end(west, 103)?;
            has(
                &exits_with(1, &node, "link sync-offsets east-west --reset misspelt")?,
                &["neither cluster has"],
            )?;

            let records = || run(&node, "link recover --destination east --output json");
            has(&records()?, &["\"back\""])?;
            run(&node, "link delete back --yes")?;
            ensure!(!records()?.contains("\"back\""), "the deleted link still has a recovery record");
            node.sigterm()
        })
    });
}

fn wait_for_end(cluster: &str, wanted: i64) -> Result<()> {
    wait_until("the records have arrived", LIMIT, || {
        let end = RawReader::new(cluster)?.log_end("orders", 0)?;
        ensure!(end == wanted, "the topic ends at {end}");
        Ok(())
    })
}
