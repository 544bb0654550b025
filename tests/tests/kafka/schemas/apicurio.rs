//! Tests a real Apicurio Registry, which ignores the id of a registration. It can be a source and not a destination.

use anyhow::ensure;
use serde_json::json;
use test_registry::Flavor;
use tests::kafka::apicurio::Apicurio;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;

use super::fixture::{Fixture, ID_MARGIN};
use super::registry::TestRegistry;
use crate::operations::embedded::mirror;

const NOTE: &str = "syntax = \"proto3\";\nmessage Note {\n  string text = 1;\n}\n";
const ORDER: &str = "syntax = \"proto3\";\nimport \"note.proto\";\nmessage Order {\n  Note note = 1;\n}\n";

#[test]
fn apicurio_is_refused_as_a_destination_and_copied_as_a_source() {
    Scenario::share("apicurio", |scenario| {
        let directory = scenario.directory();
        let apicurio = Apicurio::start(directory)?;
        // The node bypasses the test's loopback server, so it meets Apicurio's own HTTP and the path in its address.
        let direct = format!("--config=schema.registry.url={}", apicurio.url());

        let registries = (TestRegistry::in_memory(Flavor::Confluent)?, TestRegistry::at(apicurio.url())?);
        let fixture = Fixture::with(Node::bootstrap("to-apicurio", directory)?, registries)?;
        fixture.run(&format!("cluster update west {direct}"))?;
        fixture.east.seed()?;
        fixture.turn_on()?;
        fixture.link().wait_error(&["destination", "IMPORT"])?;
        ensure!(fixture.doctor()?.contains(&json!("ERROR")));
        ensure!(fixture.west.subjects()?.is_empty(), "a schema was written");
        fixture.run("link delete east-west --yes")?;
        drop(fixture);

        let registries = (TestRegistry::at(apicurio.url())?, TestRegistry::pair()?.1);
        let fixture = Fixture::with(Node::bootstrap("from-apicurio", directory)?, registries)?;
        fixture.run(&format!("cluster update east {direct}"))?;
        let east = &fixture.east;
        east.register("avro-value", "first")?;
        east.set_level("avro-value", "FULL")?;
        east.register_body(
            "json-value",
            json!({ "schemaType": "JSON", "schema": r#"{ "type": "object", "properties": {} }"# }),
        )?;
        east.register_body("note.proto", json!({ "schemaType": "PROTOBUF", "schema": NOTE }))?;
        let references = json!([{ "name": "note.proto", "subject": "note.proto", "version": 1 }]);
        east.register_body(
            "bills-value",
            json!({ "schemaType": "PROTOBUF", "schema": ORDER, "references": references }),
        )?;
        fixture.turn_on()?;
        fixture.wait_copied()?;
        let last = east.register("avro-value", "second")?;
        fixture.wait_copied()?;

        fixture.clusters.create_topic("orders", 1, &[])?;
        mirror(&fixture.node, "orders", &[])?;
        drop(apicurio);
        fixture.run("link failover east-west --yes --wait")?;
        fixture.link().wait_state("RELEASED")?;
        ensure!(fixture.west.register("avro-value", "local")? > last + ID_MARGIN);
        Ok(())
    });
}
