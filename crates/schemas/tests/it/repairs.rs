//! Withdrawn versions, recreated subjects and aliases.

use catalog::schemas::ConflictKind::*;
use serde_json::json;
use test_registry::Flavor;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_withdrawn_version_or_subject_stops_being_the_latest_and_keeps_its_id() {
    for pair in Pair::of_each_kind() {
        let first = pair.source.register("orders", avro("first"));
        let ids = ["orders", "gone"].map(|subject| pair.source.register(subject, avro(subject)));
        let meanings = ids.map(|id| pair.source.meaning(id));
        pair.sync().await;
        pair.source.erase("orders/versions/2");
        pair.source.erase("gone");
        assert_eq!(conflicts(&pair.sync().await), []);
        assert_eq!(["orders", "gone"].map(|subject| pair.destination.latest(subject)), [Some(first), None]);
        assert_eq!(ids.map(|id| pair.destination.meaning(id)), meanings);

        // An emptied source may have lost its storage.
        pair.source.erase("orders");
        assert_eq!(conflicts(&pair.sync().await), [(Setting, "")]);
        assert_eq!(pair.destination.latest("orders"), Some(first));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_can_end_after_any_request() {
    for requests in 0.. {
        let mut have_all_ended = true;
        for pair in Pair::of_each_kind() {
            let old = pair.source.register("orders", avro("old"));
            let old_meaning = pair.source.meaning(old);
            pair.sync().await;
            pair.source.erase("orders");
            let new = pair.source.register("orders", avro("new"));
            have_all_ended &= pair.sync_until(requests).await;
            assert_eq!(pair.destination.meaning(old), old_meaning, "after {requests} requests");

            assert_eq!(conflicts(&pair.sync().await), [], "after {requests} requests");
            assert_eq!(pair.destination.meaning(old), old_meaning, "after {requests} requests");
            assert_eq!(pair.destination.contents(), pair.source.contents(), "after {requests} requests");
            assert_eq!(pair.destination.try_register("orders", avro("new")), Some(new));
            assert_eq!(pair.destination.try_register("orders", avro("local")), None);
            assert_eq!(pair.destination.get("/subjects"), json!(["orders"]), "after {requests} requests");
        }
        if have_all_ended {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_referenced_version_stays_and_the_records_of_both_histories_decode() {
    for pair in Pair::of_each_kind() {
        pair.source.register("base", avro("old"));
        let old = pair.source.register("top", referring("top", "base", 1));
        let old_meaning = pair.source.meaning(old);
        pair.source.delete("/subjects/top");
        pair.sync().await;
        pair.source.erase("top");
        pair.source.erase("base");
        pair.source.register("base", avro("new"));
        let new = pair.source.register("user", referring("user", "base", 1));
        for _ in 0..2 {
            assert_eq!(conflicts(&pair.sync().await), [(Altered, "user"), (VersionTaken, "base")]);
            assert_eq!(pair.destination.meaning(old), old_meaning);
            assert_eq!(pair.destination.meaning(new), pair.source.meaning(new));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_import_follows_a_deletion_that_had_no_effect() {
    for status in [200, 403, 422] {
        let pair = Pair::new();
        let old = pair.source.register("orders", avro("old"));
        pair.sync().await;
        pair.source.erase("orders");
        pair.source.register("orders", avro("new"));
        pair.destination.hook(move |line| line.contains("permanent").then(|| answer(status, "1")));
        assert_eq!(conflicts(&pair.sync().await), [(VersionTaken, "orders")], "{status}");
        assert_eq!(pair.destination.get("/subjects/orders/versions/1?deleted=true")["id"], old);
    }
}

#[tokio::test(start_paused = true)]
async fn aliases_arrive_and_leave_and_hide_no_id() {
    for pair in Pair::of_each_kind() {
        let old = pair.source.register("old", avro("old"));
        let new = pair.source.register("new", avro("new"));
        for alias in ["old", "bare"] {
            pair.source.set_alias(alias, "new");
        }
        assert_eq!(conflicts(&pair.sync().await), []);
        assert_eq!(pair.destination.meaning(old), pair.source.meaning(old));
        assert_eq!(["old", "bare"].map(|alias| pair.destination.latest(alias)), [Some(new); 2]);
        pair.source.delete("/config/old");
        pair.source.delete("/config/bare");
        assert_eq!(conflicts(&pair.sync().await), []);
        assert_eq!(["old", "bare"].map(|alias| pair.destination.latest(alias)), [Some(old), None]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_report_names_normalization_as_a_cause_and_as_a_cure() {
    let schema = json!({ "schemaType": "JSON", "schema": r#"{"type":"object","title":"T"}"# });
    let pair = Pair::new();
    pair.source.register("orders", schema.clone());
    pair.destination.call("PUT", "/config", &json!({ "normalize": true }));
    let report = pair.sync().await;
    assert!(report.conflicts[0].detail.contains("normalize=true"), "{report:?}");

    let pair = Pair::of(Flavor::Karapace, Flavor::Confluent);
    pair.source.register("orders", schema);
    let report = pair.sync().await;
    assert!(report.remarks.concat().contains("normalize.schemas=true"), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_subject_without_a_live_version_stays_fenced() {
    for pair in Pair::of_each_kind() {
        pair.source.register("orders", avro("old"));
        pair.source.delete("/subjects/orders");
        pair.sync().await;
        assert_eq!(pair.destination.try_register("orders", avro("local")), None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_import_of_a_schema_that_was_registered_again_erases_no_referenced_version() {
    for pair in Pair::of_each_kind() {
        pair.source.register("base", avro("base"));
        let top = pair.source.register("top", referring("top", "base", 1));
        let meaning = pair.source.meaning(top);
        pair.sync().await;
        pair.source.erase("top");
        pair.source.delete("/subjects/base");
        pair.sync().await;
        pair.source.register("base", avro("base"));
        assert_eq!(conflicts(&pair.sync().await), []);
        assert_eq!(pair.destination.meaning(top), meaning);
        assert_eq!(pair.destination.get("/subjects/base/versions"), json!([2]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_comparison_names_a_latest_version_that_the_source_has_withdrawn() {
    let pair = Pair::new();
    for subject in ["erased", "evolved", "hidden"] {
        pair.source.register(subject, avro("first"));
        pair.source.register(subject, avro(subject));
    }
    pair.sync().await;
    pair.source.erase("erased/versions/2");
    pair.source.delete("/subjects/hidden/versions/2");
    assert_eq!(pair.release(1_000).await, Ok(true));
    pair.destination.register("evolved", avro("local"));
    assert_eq!(conflicts(&pair.compare().await), [(VersionTaken, "erased"), (VersionTaken, "hidden")]);
}
