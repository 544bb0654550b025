//! Tests the configs of share groups that have not started.

use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use test_client::BlockingConnection;
use tests::kafka::acls;
use tests::kafka::admin::set_group_config;
use tests::load::create_topic;
use tests::lockstep::link_fixture::LinkFixture;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::clients::{receives, with_member};
use super::{JOBS, LIMIT, PROPERTIES, RESET, RISK, Sites, VERSION};
use crate::lifecycle::way_back::has;

const NO_LIST: [&str; 2] = [
    "ALLOW User:* ALL CLUSTER LITERAL kafka-cluster *",
    "DENY User:* DESCRIBE_CONFIGS CLUSTER LITERAL kafka-cluster *",
];

fn wait_reset(bootstrap: &str, group: &'static str, expected: &str) -> Result<()> {
    const GROUP: i8 = 32;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(group.into())
        .with_configuration_keys(Some(vec![RESET.into()]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    wait_until(&format!("'{group}' has {expected}"), LIMIT, || {
        let mut connection =
            BlockingConnection::connect(bootstrap.parse()?, "test", Duration::from_secs(30))?;
        let response = connection.call(4, &request)?;
        let value = response.results[0].configs.first().and_then(|config| config.value.as_deref());
        ensure!(value == Some(expected), "{response:?}");
        Ok(())
    })
}

#[test]
fn a_config_arrives_before_its_group_and_the_way_back_deletes_none_that_did_not() {
    Scenario::share("share-unstarted", |scenario| {
        let link = LinkFixture::start(scenario, VERSION, scenario.directory(), &PROPERTIES)?;
        let mut sites = Sites { east: link.east.bootstrap(), west: link.west.bootstrap(), link };
        let (east, west) = (sites.east.clone(), sites.west.clone());
        create_topic(&east, JOBS, 1, &[])?;
        sites.link.mirror(&[JOBS])?;
        sites.add_jobs(20)?;
        for group in ["waiting", "both"] {
            set_group_config(&east, group, RESET, "earliest")?;
        }
        set_group_config(&west, "both", RESET, "by_duration:PT1H")?;
        sites.sync_groups()?;
        wait_reset(&west, "waiting", "earliest")?;
        sites.wait_protection("PARTIAL", &[RISK, "'both' (the destination keeps its own"])?;
        set_group_config(&west, "both", RESET, "earliest")?;
        sites.wait_protection("PROTECTED", &[])?;

        // Without the list, the link finds only the groups that its filters name.
        acls::create(&east, &NO_LIST)?;
        wait_until("the link reports the missing grant", LIMIT, || {
            has(&sites.json("link task list east-west")?.to_string(), &["only if the filters name it"])
        })?;
        sites.wait_protection("PARTIAL", &[RISK, "grant Lockstep DESCRIBE_CONFIGS on the source cluster"])?;
        has(&sites.json("doctor --link east-west")?["failover"].to_string(), &["UNCERTAIN", RISK])?;
        sites.run("link update east-west --groups waiting")?;
        sites.wait_protection("PROTECTED", &[])?;
        for group in ["named", "hidden"] {
            set_group_config(&east, group, RESET, "earliest")?;
        }
        sites.run("link update east-west --groups wait*,hid*,named")?;
        let result = sites.run("link promote east-west --reverse --yes --wait -o json")?;
        has(&result, &["only if the filters name it"])?;
        acls::delete(&east, &NO_LIST)?;
        wait_reset(&west, "named", "earliest")?;
        wait_reset(&west, "hidden", "latest")?;
        receives(&west, "waiting", JOBS, 0..20)?;

        with_member(&west, "hidden", JOBS, || {
            wait_until("the reverse link reports the config", LIMIT, || {
                let protection = sites.json("link describe east-west-back")?["protection"].to_string();
                has(&protection, &[RISK, "'hidden' (the destination keeps its own"])
            })
        })?;
        wait_reset(&east, "hidden", "earliest")?;
        sites.link.node.sigterm()
    });
}
