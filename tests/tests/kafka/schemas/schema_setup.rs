//! Tests turning the sync on: contexts, filters, refused destinations, `doctor`, `apply` and `export`.

use std::fs;

use anyhow::ensure;
use serde_json::{Value, json};
use test_registry::Flavor;
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::fixture::{Fixture, LIMIT, LinkView, SYNC_ON};
use super::registry::TestRegistry;
use crate::operations::embedded::mirror;

const ONLY_BILLS: &str =
    r#"{"subjectFilters":[{"name":"bills","patternType":"PREFIXED","filterType":"INCLUDE"}]}"#;

#[test]
fn no_registry_is_contacted_until_an_applied_file_turns_the_sync_on() {
    Scenario::share("schema-apply", |scenario| {
        let fixture = Fixture::start(scenario)?;
        let (east, west) = (&fixture.east, &fixture.west);
        east.seed()?;
        fixture.clusters.create_topic("orders", 1, &[])?;
        mirror(&fixture.node, "orders", &[])?;
        fixture.doctor()?;
        fixture.run("doctor --cluster east")?;
        fixture.run("link failover east-west --dry-run")?;
        wait_rounds(&fixture.node, LINK, Task::TopicConfigs, 1)?;
        ensure!(east.server.connections() + west.server.connections() == 0, "a registry was contacted");
        ensure!(fixture.link().protection()?["schemas"].is_null());

        let file = scenario.directory().join("links.yaml");
        let apply = format!("apply --prune --yes -o json -f {}", file.display());
        let exported = fixture.run("export")?;
        let (head, tail) = exported.split_once("mirror.replication.factor").unwrap_or_default();
        let indent = head.rsplit('\n').next().unwrap_or_default();
        let keys = ["schema.sync.enable: true", "schema.sync.ms: 200", "mirror.replication.factor"];
        fs::write(&file, [head, &keys.join(&format!("\n{indent}")), tail].concat())?;
        fixture.run(&format!("{apply} --dry-run"))?;
        ensure!(west.get("/mode")?["mode"] == "READWRITE", "a dry run has set the mode");
        fixture.run(&apply)?;
        fixture.wait_copied()?;
        let exported = fixture.run("export")?;
        ensure!(
            exported.contains("schema.sync.enable") && exported.contains(&west.server.url()),
            "{exported}"
        );
        fs::write(&file, exported)?;
        ensure!(serde_json::from_str::<Value>(&fixture.run(&apply)?)?["changes"] == json!([]));

        scenario.note("changes that add no version");
        east.set_level("orders-value", "FORWARD")?;
        east.send("DELETE", "/subjects/bills-value", None)?;
        fixture.wait_copied()?;

        let severities = fixture.doctor()?;
        ensure!(!severities.is_empty() && severities.iter().all(|severity| severity == "OK"));
        west.disconnect();
        ensure!(fixture.doctor()?.contains(&json!("ERROR")));
        Ok(())
    });
}

#[test]
fn a_destination_with_subjects_is_refused_and_a_context_takes_the_same_ids() {
    Scenario::share("schema-context", |scenario| {
        let fixture = Fixture::start(scenario)?;
        let (east, west) = (&fixture.east, &fixture.west);
        east.seed()?;
        west.register("orders-value", "own")?;
        west.register("orders-value", "another")?;
        let own = west.versions("")?;
        fixture.clusters.create_topic("orders", 1, &[])?;
        mirror(&fixture.node, "orders", &[])?;
        fixture.turn_on()?;
        fixture.link().wait_error(&["schema.sync.context"])?;
        fixture.link().wait_risk("SCHEMAS_NOT_SYNCED", true)?;
        ensure!(fixture.doctor()?.contains(&json!("ERROR")));

        fixture.run("link update east-west --config=schema.sync.context=.east")?;
        fixture.link().wait_copied(east, west, ":.east:")?;
        west.check_fenced(":.east:")?;
        ensure!(west.versions("")? == own, "the default context has changed");
        west.register("own-value", "writable")?;
        fixture.refusal("link update east-west --config=schema.sync.context=other")?;

        scenario.note("the back link reads only the context");
        fixture.run("link promote east-west --reverse --yes --wait")?;
        fixture.link().wait_state("RELEASED")?;
        west.register(":.east:orders-value", "moved")?;
        wait_until("the new version is at the old source", LIMIT, || west.check_copy_of(east, ":.east:"))?;
        east.check_fenced("")
    });
}

#[test]
fn a_filter_keeps_references_and_the_release_skips_the_ids_of_other_subjects() {
    Scenario::share("schema-filter", |scenario| {
        let fixture = Fixture::start(scenario)?;
        fixture.east.seed()?;
        let last = fixture.east.register("other-value", "other")?;
        let filter = format!("--config=schema.sync.subject.filters={ONLY_BILLS}");
        fixture.run(&format!("link create bills --source east --destination west {SYNC_ON} {filter}"))?;
        let link = LinkView { name: "bills", ..fixture.link() };
        link.wait("a pass has ended", |schemas| schemas["versions"].is_u64())?;
        let copied: Vec<_> = fixture.west.versions("")?.into_keys().collect();
        ensure!(copied == ["bills-value 1", "shop/order ü 1"], "{copied:?}");

        fixture.run("link update bills --config=schema.sync.enable=false")?;
        let id = wait_until("the destination is writable", LIMIT, || {
            fixture.west.register("local-value", "local")
        })?;
        ensure!(id > last, "the id {id} was given out twice");
        Ok(())
    });
}

#[test]
fn a_registry_that_ignores_ids_gets_no_subject_of_the_source() {
    Scenario::share("schema-refused", |scenario| {
        for flavor in [Flavor::Karapace, Flavor::IgnoresIds] {
            let node = Node::bootstrap(&format!("{flavor:?}"), scenario.directory())?;
            let registries = (TestRegistry::in_memory(Flavor::Confluent)?, TestRegistry::in_memory(flavor)?);
            let fixture = Fixture::with(node, registries)?;
            fixture.east.seed()?;
            fixture.turn_on()?;
            fixture.link().wait_error(&["destination"])?;
            fixture.link().wait_risk("SCHEMAS_NOT_SYNCED", true)?;
            let written = fixture.west.versions("")?;
            ensure!(written.is_empty(), "{flavor:?} has {written:?}");
        }
        Ok(())
    });
}
