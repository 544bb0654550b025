//! Tests `--bootstrap-peers` on a node whose peers run a release.

use anyhow::ensure;
use tests::lockstep::node::find_binary;
use tests::wait_until;

use super::{LIMIT, from_release};
use crate::fleet::fleet_founding::{lose_volume, prepare, replace_first, start_waiting, wait_for_one_fleet};

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn an_empty_node_creates_no_fleet_beside_released_peers() {
    from_release("released-peers", |scenario, release| {
        let mut nodes = prepare(scenario.directory(), 1)?;
        start_waiting(&mut nodes[0], "cannot reach a node")?;
        nodes.iter_mut().for_each(|node| node.replace_binary(release.binary.clone()));
        nodes[1].restart()?;
        let expected = format!("{} has no fleet yet", nodes[0].peer_address());
        wait_until("the release logs the response of the waiting node", LIMIT, || {
            ensure!(nodes[1].log_text()?.contains(&expected));
            Ok(())
        })?;

        // The release starts with the same settings, as it must when the chart's image is pinned.
        lose_volume(&mut nodes[0])?;
        nodes[0].restart()?;
        nodes[2].restart()?;
        wait_for_one_fleet(&nodes)?;

        lose_volume(&mut nodes[0])?;
        nodes[0].replace_binary(find_binary()?);
        replace_first(&mut nodes)
    });
}
