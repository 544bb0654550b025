//! An id is kept or a conflict is named, and the destination loses nothing.

use catalog::schemas::ConflictKind::*;
use serde_json::json;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_taken_id_and_its_referrer_are_named_and_the_rest_is_copied() {
    for local_subject in ["base", "local"] {
        let pair = Pair::new();
        pair.destination.register(local_subject, avro("local"));
        let local = pair.destination.schema(1);
        pair.source.register("base", avro("base"));
        let referrer = pair.source.register("top", referring("top", "base", 1));
        let free = pair.source.register("free", avro("free"));
        assert_eq!(conflicts(&pair.sync().await), [(IdTaken, "base"), (NotImported, "top")]);
        let schemas = [1, referrer, free].map(|id| pair.destination.schema(id));
        assert_eq!(schemas, [local, json!(null), pair.source.schema(free)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_rule_set_and_a_refused_config_are_named() {
    let pair = Pair::new().filled();
    let mut ruled = avro("card");
    ruled["ruleSet"] = json!({ "domainRules": [{ "name": "encrypt", "kind": "TRANSFORM" }] });
    pair.source.register("cards", ruled);
    pair.destination.hook(|line| (line == "PUT /config/orders").then(|| answer(422, "\"no\"")));
    assert_eq!(conflicts(&pair.sync().await), [(Altered, "cards"), (Setting, "orders")]);
}

#[tokio::test(start_paused = true)]
async fn a_late_schema_is_only_reported_and_a_failback_keeps_both_sides() {
    let pair = Pair::new().filled();
    pair.sync().await;
    let late_id = pair.source.register("orders", avro("late"));
    let late = pair.source.schema(late_id);
    assert_eq!(pair.release(1_000).await, Ok(true));
    let (writes, mut comparer) = (pair.destination.writes(), pair.copier_with(None, false));
    let survey = comparer.survey().await.expect("a survey");
    assert_eq!(conflicts(&comparer.pass(&survey).await.expect("a pass")), [(OnlyAtSource, "orders")]);
    assert_eq!(pair.destination.writes(), writes);

    let new_id = pair.destination.register("orders", avro("new"));
    assert_eq!(conflicts(&pair.reversed().sync().await), [(VersionTaken, "orders")]);
    assert_eq!([late_id, new_id].map(|id| pair.source.schema(id)), [late, pair.destination.schema(new_id)]);
}

#[tokio::test(start_paused = true)]
async fn a_taken_id_is_found_although_its_schema_has_a_second_id() {
    let pair = Pair::new();
    pair.destination.register("local", avro("local"));
    pair.destination.call("PUT", "/mode?force=true", &json!({ "mode": "IMPORT" }));
    pair.destination.register("equal", json!({ "schema": avro("local")["schema"], "id": 9 }));
    pair.source.register("orders", avro("order"));
    assert_eq!(conflicts(&pair.sync().await), [(IdTaken, "orders")]);
}
