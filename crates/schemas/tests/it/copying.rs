//! What a pass copies.

use serde_json::json;
use test_registry::Flavor;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn everything_arrives_and_a_second_pass_writes_nothing() {
    let pair = Pair::new().filled();
    pair.source.call("PUT", "/config", &json!({ "compatibility": "FORWARD" }));
    let report = pair.sync().await;
    assert_eq!((report.subjects, report.versions, conflicts(&report)), (6, 7, vec![]));
    assert_eq!(pair.destination.contents(), pair.source.contents());
    assert_eq!(pair.destination.get("/config")["compatibilityLevel"], "FORWARD");
    let writes = pair.destination.writes();
    assert_eq!(pair.sync().await, report);
    assert_eq!((pair.destination.writes(), pair.source.writes()), (writes, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_new_version_arrives_in_the_next_pass_with_few_requests() {
    let pair = Pair::new();
    for number in 0..300 {
        pair.source.register(&format!("s{number}"), avro(&format!("f{number}")));
    }
    let mut copier = pair.copier();
    pass(&mut copier).await.expect("a pass");
    // This subject is on the second page.
    let id = pair.source.register("s99", avro("new"));
    pair.source.log.lock().clear();
    assert_eq!(pass(&mut copier).await.expect("a pass").versions, 301);
    assert_eq!(pair.destination.schema(id), pair.source.schema(id));
    assert!(pair.source.log.lock().len() < 20);
}

#[tokio::test(start_paused = true)]
async fn rechecks_find_the_changes_that_no_list_shows() {
    let pair = Pair::new().filled();
    pair.source.register("orders", avro("newer"));
    let mut copier = pair.copier();
    pass(&mut copier).await.expect("a pass");
    pair.source.delete("/subjects/orders/versions/1");
    pair.source.delete("/config/orders");
    pair.destination.delete("/subjects/orders/versions/2");
    for _ in 0..5 {
        pass(&mut copier).await.expect("a pass");
    }
    assert_eq!(pair.destination.contents(), pair.source.contents());
}

#[tokio::test(start_paused = true)]
async fn a_filter_takes_references_along_and_still_learns_the_highest_id() {
    let pair = Pair::new().filled();
    let highest = pair.source.register("other", avro("other"));
    pair.source.delete("/subjects/other");
    pair.source.call("PUT", "/config", &json!({ "compatibility": "FORWARD" }));
    let mut copier = pair.copier_with(Some(Box::new(|subject| subject == "orders")), true);
    pass(&mut copier).await.expect("a pass");
    assert_eq!(pair.destination.get("/subjects?deleted=true"), json!(["orders", "shared"]));
    assert_eq!(pair.destination.get("/config")["compatibilityLevel"], "BACKWARD");
    assert_eq!(i64::from(copier.source_id_max()), highest);
}

#[tokio::test(start_paused = true)]
async fn a_context_leaves_the_default_one_writable_and_can_be_copied_back() {
    let pair = Pair { contexts: ["", "east"], ..Pair::new().filled() };
    pair.destination.register("orders", avro("local"));
    let report = pair.sync().await;
    assert_eq!((report.versions, conflicts(&report)), (7, vec![]));
    assert_eq!(pair.destination.register("orders", avro("second")), 2);
    assert_eq!(pair.release(100).await, Ok(true));
    assert_eq!(pair.destination.register(":.east:orders", avro("west")), 101);
    assert_eq!(conflicts(&pair.reversed().sync().await), []);
    assert_eq!(pair.source.get("/subjects/orders/versions/2")["id"], 101);
}

#[tokio::test(start_paused = true)]
async fn a_version_in_another_context_does_not_count_as_a_copy() {
    let pair = Pair::new();
    pair.source.register("orders", avro("one"));
    pair.source.register(":.left:orders", avro("two"));
    pair.destination.register(":.other:orders", avro("one"));
    let report = pair.sync().await;
    assert_eq!(pair.destination.get("/subjects/orders/versions/1")["subject"], "orders");
    assert!(report.subjects == 1 && report.remarks[0].contains(".left"), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_source_with_other_formatting_and_incomplete_lists_is_copied_whole() {
    let pair = Pair::of(Flavor::Karapace, Flavor::Confluent).filled();
    let text = "syntax = \"proto3\";\n// A comment.\nmessage M {\n  int32 a = 1;\n}\n";
    let id = pair.source.register("proto", json!({ "schemaType": "PROTOBUF", "schema": text }));
    let report = pair.sync().await;
    assert_eq!((report.versions, conflicts(&report)), (8, vec![]));
    assert_ne!(pair.destination.schema(id), pair.source.schema(id), "the test needs two texts");
    assert_eq!(pair.destination.get("/subjects"), pair.source.get("/subjects"));
}
