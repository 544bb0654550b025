//! Tests the upgrade in which a node whose fleet key lies unwrapped in its data directory gets a wrapping key, as from
//! the package or the chart.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::lockstep::fleet::Fleet;
use tests::wait_until;

use super::{LIMIT, from_release, start_upgraded};

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_stored_password_stays_readable_while_each_node_gets_a_wrapping_key() {
    from_release("upgrade-wrapping", |scenario, release| {
        let east = SecuredKafka::start("east", scenario.directory())?;
        let (user, password) = SCRAM_USER;
        let login = format!(
            "bootstrap.servers={},security.protocol=SASL_PLAINTEXT,sasl.mechanism=SCRAM-SHA-256,\
             sasl.username={user},sasl.password={password}",
            east.address("LOGIN")
        );
        // A single node has no peer from which it could fetch a lost key again.
        for count in [1, 3] {
            let parent = scenario.directory().join(format!("fleet-of-{count}"));
            let mut fleet = Fleet::bootstrap_binary(release.binary.clone(), &parent, count, false)?;
            fleet.any()?.cli(&["cluster", "create", "east", "--config", &login])?;
            let names = fleet.names();
            check_logins(&fleet, &names)?;
            for (index, name) in names.iter().enumerate() {
                // The package generates another key on each machine.
                let file = parent.join(format!("{name}.key"));
                fs::write(&file, format!("a-wrapping-key-that-belongs-only-to-{name}\n"))?;
                fleet.stop(name)?;
                fleet.node(name)?.set_variable("LOCKSTEP_SECRET_KEY_FILE", &file.display().to_string());
                start_upgraded(&mut fleet, std::slice::from_ref(name))?;
                fleet.wait_settled(count)?;
                check_logins(&fleet, &names[index + 1..])?;
            }
            // Only now must every node read a wrapped key from its disk.
            fleet.kill_all()?;
            fleet.restart_all()?;
            check_logins(&fleet, &[])?;
            fleet.shut_down()?;
        }
        Ok(())
    });
}

/// Checks that every node signs in with the stored password, and that only these nodes have an unwrapped key.
fn check_logins(fleet: &Fleet, unwrapped: &[String]) -> Result<()> {
    fleet.running().try_for_each(|node| {
        wait_until(&format!("{} signs in", node.name()), LIMIT, || {
            let cluster = node.get_text("/lockstep/v1/clusters/east")?;
            ensure!(cluster.contains("\"ACTIVE\""), "{cluster}");
            let keys = node.get_json("/lockstep/v1/secret-keys")?;
            ensure!(keys["data"][0]["held_by"] == json!(fleet.names()), "{keys}");
            ensure!(keys["data"][0]["unwrapped_on"] == json!(unwrapped), "{keys}");
            Ok(())
        })
    })
}
