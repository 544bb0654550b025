//! Tests fleet membership without brokers: joins, isolation, address changes, removal, recovery from a single
//! node, and rotation of the certificate authority.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tests::kafka::secured::Authority;
use tests::lockstep::fleet::{Fleet, Member};
use tests::lockstep::node::{Node, find_binary};
use tests::poll_until;
use tests::support::scenario::Scenario;

/// A removed node contacts a member, learns of its removal and exits within this time.
const REMOVED_EXIT_LIMIT: Duration = Duration::from_secs(30);
const SEEN_LIMIT: Duration = Duration::from_secs(20);
/// A node rereads the operator's files once a minute.
const READ_AGAIN_LIMIT: Duration = Duration::from_secs(90);
/// During a rotation, each member checks its certificate every second.
const CERTIFICATE_CHECKS: &str = "lockstep_certificate_checks_total";
const POLL: Duration = Duration::from_millis(100);

/// Drains a node. An election may be in progress after the Raft leader's restart, so the command's outcome
/// may be unknown. In that case this checks whether the command took effect, and repeats it if necessary.
fn drain(fleet: &Fleet, name: &str) {
    let mut last = String::new();
    let drains = poll_until(SEEN_LIMIT, POLL, || {
        match fleet.any().expect("one runs").cli(&["node", "drain", name, "--wait=10s"]) {
            Ok(_) => Some(()),
            Err(error) => {
                last = error.to_string();
                assert!(last.contains("may still be applied"), "{last}");
                fleet.member(name).is_ok_and(|member| member.duty == "DRAINS").then_some(())
            }
        }
    });
    assert!(drains.is_some(), "{last}");
}

/// Checks that a change is visible immediately, because a client's next request may go to any node.
fn change_on_one_node_is_visible_on_another(fleet: &mut Fleet, reported: &str) {
    let (changed, asked) = (fleet.follower().expect("one"), fleet.other_than(reported).expect("another"));
    for drains in [true, false].into_iter().cycle().take(10) {
        let undo: &[&str] = if drains { &[] } else { &["--undo"] };
        let order = [&["node", "drain", &changed], undo].concat();
        fleet.node(reported).expect("it runs").cli(&order).expect("taken");
        let members = fleet.members_reported_by(&asked).expect("members");
        let is_shown = |member: &Member| member.name == changed && (member.duty == "DRAINS") == drains;
        assert!(members.iter().any(is_shown), "drains: {drains}, {members:?}");
    }
}

/// Runs `body` in a scenario, which keeps and prints the logs if `body` panics.
fn keeping_logs(name: &str, body: impl FnOnce(&Path)) {
    Scenario::share(name, |scenario| {
        body(scenario.directory());
        Ok(())
    });
}

#[test]
fn members_are_lost_rejoin_and_are_removed() {
    keeping_logs("members-come-and-go", |directory| {
        let mut fleet = Fleet::bootstrap(directory, 3, true).unwrap();
        let leader = fleet.raft_leader().unwrap();
        change_on_one_node_is_visible_on_another(&mut fleet, &leader);
        fleet.isolate(&leader).unwrap();
        let other = fleet.other_than(&leader).expect("two run on");
        let replaced = poll_until(SEEN_LIMIT, POLL, || {
            let members = fleet.members_reported_by(&other).ok()?;
            let missed = members.iter().any(|member| member.name == leader && !member.live);
            let led = members.iter().any(|member| member.raft_role == "LEADER" && member.name != leader);
            (missed && led).then_some(())
        });
        assert!(replaced.is_some(), "{:?}", fleet.members_reported_by(&other));
        fleet.heal();
        fleet.wait_settled(3).unwrap();

        let moved = fleet.raft_leader().unwrap();
        fleet.kill(&moved).unwrap();
        fleet.move_address(&moved).unwrap();
        fleet.restart(&moved).unwrap();
        fleet.wait_settled(3).unwrap();

        let removed = fleet.follower().unwrap();
        drain(&fleet, &removed);
        assert_eq!(fleet.member(&removed).unwrap().duty, "DRAINS");
        fleet.stop(&removed).unwrap();
        fleet.any().unwrap().cli(&["node", "remove", &removed, "--yes"]).unwrap();
        fleet.wait_settled(2).unwrap();
        let mut node = fleet.forget(&removed).unwrap();
        assert!(!node.run_until_exit(REMOVED_EXIT_LIMIT).unwrap().success());
        assert!(node.log_text().unwrap().contains("was removed from its fleet"));

        fleet.add("node-4").unwrap();
        fleet.wait_settled(3).unwrap();

        // A node loses its disk, and a new node joins under the same name.
        let lost = fleet.follower().unwrap();
        fleet.kill(&lost).unwrap();
        fleet.any().unwrap().cli(&["node", "remove", &lost, "--lost", "--yes"]).unwrap();
        fleet.wait_settled(2).unwrap();
        fs::remove_dir_all(fleet.forget(&lost).unwrap().data()).unwrap();
        fleet.add(&lost).unwrap();
        fleet.wait_settled(3).unwrap();
        fleet.shut_down().unwrap();
    });
}

#[test]
fn single_node_recovery_requires_all_others_to_be_unreachable() {
    keeping_logs("last-member", |directory| {
        let mut fleet = Fleet::bootstrap(directory, 3, true).unwrap();
        let left = fleet.follower().unwrap();
        let others: Vec<String> = fleet.names().into_iter().filter(|name| *name != left).collect();
        fleet.stop(&left).unwrap();
        let node = fleet.node(&left).unwrap();
        let data = node.data().to_str().unwrap().to_owned();
        let recover = ["node", "recover", "--data-dir", &data, "--yes"];
        let refused = node.cli(&recover).unwrap_err().to_string();
        assert!(refused.contains("2 of 2 other nodes responded; nothing was changed"), "{refused}");
        fleet.kill(&others[0]).unwrap();
        let refused = fleet.node(&left).unwrap().cli(&recover).unwrap_err().to_string();
        assert!(refused.contains("1 of 2 other nodes responded"), "{refused}");
        assert!(refused.contains(&format!("probed node {} ", others[1])), "{refused}");
        // Nothing was changed, so the node is still a member.
        fleet.restart(&left).unwrap();
        fleet.restart(&others[0]).unwrap();
        fleet.wait_settled(3).unwrap();

        fleet.stop(&left).unwrap();
        others.iter().for_each(|name| fleet.kill(name).unwrap());
        fleet.node(&left).unwrap().cli(&recover).unwrap();
        fleet.restart(&left).unwrap();
        others.iter().for_each(|name| drop(fleet.forget(name).unwrap()));
        let members = fleet.wait_settled(1).unwrap();
        assert_eq!(members.iter().map(|member| &member.name).collect::<Vec<_>>(), [&left]);
        fleet.shut_down().unwrap();
    });
}

#[test]
fn nodes_authenticate_with_operator_certificates() {
    keeping_logs("own-certificates", |directory| {
        let authority = Authority::new("the operator's").unwrap();
        let write = |name: &str, year| {
            let issued = authority.issue_until(year, name, &[name]).unwrap();
            let files = [("certificate", issued.chain), ("key", issued.key), ("authority", authority.pem())];
            files.map(|(what, pem)| {
                let path = directory.join(format!("{name}-{what}.pem"));
                fs::write(&path, pem).unwrap();
                [format!("--peer-{what}"), path.display().to_string()]
            })
        };
        let certified = |name: &str| {
            let mut settings = vec!["--node-name".to_owned(), name.to_owned()];
            settings.extend(write(name, 2100).into_iter().flatten());
            let mut node = Node::prepare(find_binary().unwrap(), name, directory).unwrap();
            node.set_flags(settings);
            node
        };
        let (mut first, mut second) = (certified("node-1"), certified("node-2"));
        first.start(&["--bootstrap"]).unwrap();
        let token = first.cli(&["node", "token"]).unwrap();
        let address = first.peer_address().to_string();
        second.start(&["--join", &address, "--join-token", token.trim()]).unwrap();
        let listed = || second.cli(&["node", "list"]).unwrap_or_default();
        let both = poll_until(SEEN_LIMIT, POLL, || (listed().matches("LIVE").count() == 2).then_some(()));
        assert!(both.is_some(), "{}", listed());
        let left = |node: &Node| node.metric("lockstep_certificate_expiry_seconds").unwrap();
        let before = left(&first);
        assert!(before > 0.0 && left(&second) > 0.0);
        let authorities = first.get_json("/lockstep/v1/authorities").unwrap();
        assert!(
            !authorities.to_string().contains("node-2"),
            "the fleet's own authority signed for it: {authorities:#}"
        );

        write("node-1", 2200);
        let renewed = poll_until(READ_AGAIN_LIMIT, POLL, || (left(&first) > before + 1e9).then_some(()));
        assert!(renewed.is_some(), "{} s left, {before} s before its files were replaced", left(&first));
        assert_eq!(listed().matches("LIVE").count(), 2, "{}", listed());
    });
}

/// Returns the nodes that hold a certificate from this authority, and the nodes for which that is unknown.
fn signed_for(fleet: &Fleet, id: &str) -> [Vec<String>; 2] {
    let list = fleet.any().and_then(|node| node.get_json("/lockstep/v1/authorities")).expect("authorities");
    let mut rows = list["data"].as_array().expect("rows").iter();
    let row = rows.find(|row| row["authority_id"] == *id).expect("that authority");
    ["held_by", "not_known_of"].map(|field| {
        let names = row[field].as_array().expect("names").iter();
        let mut names: Vec<String> = names.map(|name| name.as_str().expect("a name").to_owned()).collect();
        names.sort();
        names
    })
}

#[test]
fn authority_rotates_while_members_join_and_leave() {
    keeping_logs("new-authority", |directory| {
        let mut fleet = Fleet::bootstrap(directory, 3, false).unwrap();
        let list = fleet.any().unwrap().cli(&["node", "authority", "list", "-o", "json"]).unwrap();
        let old =
            serde_json::from_str::<Value>(&list).unwrap()[0]["authority_id"].as_str().unwrap().to_owned();
        let remove = ["node", "authority", "remove", &old, "--yes"];
        let refused = fleet.any().unwrap().cli(&remove).unwrap_err().to_string();
        assert!(refused.contains("lockstep node authority rotate"), "{refused}");

        // The rotation must not lock out a node that is down.
        let away = fleet.follower().unwrap();
        fleet.kill(&away).unwrap();
        let made = fleet.any().unwrap().cli(&["node", "authority", "rotate", "--yes"]).unwrap();
        let new = made.trim().to_owned();
        let others: Vec<String> = fleet.names().into_iter().filter(|name| *name != away).collect();
        for name in &others {
            let mut checks = || fleet.node(name).unwrap().metric(CERTIFICATE_CHECKS).unwrap();
            let wanted = checks() + 3.0;
            poll_until(SEEN_LIMIT, POLL, || (checks() >= wanted).then_some(())).expect("three more checks");
        }
        assert_eq!(signed_for(&fleet, &old), [others, vec![away.clone()]]);
        let refused = fleet.any().unwrap().cli(&remove).unwrap_err().to_string();
        assert!(refused.contains(&format!("node '{away}' does not respond")), "{refused}");
        // A node that joins during the rotation gets a certificate from the new authority.
        fleet.add("node-4").unwrap();
        let has_it =
            poll_until(SEEN_LIMIT, POLL, || (signed_for(&fleet, &new)[0] == ["node-4"]).then_some(()));
        assert!(
            has_it.is_some(),
            "{:?}, {:?} of the old one",
            signed_for(&fleet, &new),
            signed_for(&fleet, &old)
        );
        fleet.restart(&away).unwrap();
        let renewed =
            poll_until(SEEN_LIMIT, POLL, || (signed_for(&fleet, &new)[0] == fleet.names()).then_some(()));
        assert!(renewed.is_some(), "{:?}", signed_for(&fleet, &old));
        fleet.wait_settled(4).unwrap();

        fleet.any().unwrap().cli(&remove).unwrap();
        fleet.wait_settled(4).unwrap();
        fleet.add("node-5").unwrap();
        for name in [&away, "node-4"] {
            fleet.kill(name).unwrap();
            fleet.restart(name).unwrap();
        }
        for name in fleet.names() {
            let all = || fleet.members_reported_by(&name).unwrap();
            let sees_all = poll_until(SEEN_LIMIT, POLL, || {
                let all = all();
                (all.len() == 5 && all.iter().all(|member| member.live)).then_some(())
            });
            assert!(sees_all.is_some(), "as {name} sees it: {:?}", all());
            let log = fleet.node(&name).unwrap().log_text().unwrap();
            assert!(!log.contains("cannot renew this node's certificate"), "{log}");
        }
        let list = fleet.any().unwrap().cli(&["node", "authority", "list"]).unwrap();
        assert!(list.contains(&new) && !list.contains(&old), "{list}");
        fleet.shut_down().unwrap();
    });
}
