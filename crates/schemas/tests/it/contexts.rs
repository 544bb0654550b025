//! Repairs and references in a registry with several contexts.

use catalog::schema_scope::Side;
use catalog::schemas::ConflictKind::*;

use crate::support::*;

const ORDERS: &str = ":.team:orders-value";

fn in_team(pair: Pair) -> Pair {
    Pair { contexts: ["team", "team"], ..pair }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_names_its_subject_finds_the_old_id_after_any_request_of_a_repair() {
    for requests in 0.. {
        let mut have_all_ended = true;
        for pair in Pair::of_each_kind().into_iter().map(in_team) {
            let old = pair.source.register(ORDERS, avro("old"));
            let schema = pair.source.schema_in(ORDERS, old);
            pair.sync().await;
            pair.source.erase(ORDERS);
            for field in ["new", "newer"] {
                let new = pair.source.register(ORDERS, avro(field));
                have_all_ended &= pair.sync_until(requests).await;
                assert_eq!(pair.destination.schema_in(ORDERS, old), schema, "after {requests} requests");
                assert_eq!(conflicts(&pair.sync().await), [], "after {requests} requests");
                assert_eq!(pair.destination.schema_in(ORDERS, old), schema, "after {requests} requests");
                assert_eq!(pair.destination.latest(ORDERS), Some(new), "after {requests} requests");
            }
        }
        if have_all_ended {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_leaves_no_id_to_the_subject_of_another_context() {
    let pair = Pair::new();
    let old = pair.source.register("orders-value", avro("old"));
    assert_eq!(pair.destination.register(ORDERS, avro("foreign")), old);
    pair.sync().await;
    pair.source.erase("orders-value");
    pair.source.register("orders-value", avro("new"));
    assert_eq!(conflicts(&pair.sync().await), []);
    assert_eq!(pair.destination.schema_in("orders-value", old), avro("old")["schema"]);
}

#[tokio::test(start_paused = true)]
async fn a_reference_from_another_context_prevents_a_repair_and_both_ids_resolve() {
    for pair in Pair::of_each_kind().into_iter().map(in_team) {
        pair.source.register(ORDERS, avro("old"));
        pair.sync().await;
        let referrer = pair.destination.register("top", referring("top", ORDERS, 1));
        let meaning = pair.destination.meaning(referrer);
        pair.destination.delete("/subjects/top");
        pair.source.erase(ORDERS);
        let new = pair.source.register(ORDERS, avro("new"));
        assert_eq!(conflicts(&pair.sync().await), [(VersionTaken, "orders-value")]);
        assert_eq!(pair.destination.meaning(referrer), meaning);
        assert_eq!(pair.destination.schema_in(ORDERS, new), avro("new")["schema"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_id_that_consumers_do_not_find_is_not_reported_as_copied() {
    let mut pair = in_team(Pair::new().by_topic());
    pair.rules.topics.insert("orders".into(), Side::Destination);
    pair.source.register(ORDERS, avro("late"));
    assert_eq!(conflicts(&pair.sync().await), [(NotImported, "orders-value")]);
}

#[tokio::test(start_paused = true)]
async fn a_reference_that_names_its_own_context_keeps_its_guid() {
    let pair = in_team(Pair::new());
    pair.source.register(":.team:base", avro("base"));
    pair.source.register(ORDERS, referring("order", ":.team:base", 1));
    assert_eq!(conflicts(&pair.sync().await), []);
    assert_eq!(pair.destination.contents(), pair.source.contents());
}

#[tokio::test(start_paused = true)]
async fn a_reference_to_another_context_needs_the_same_schema_there() {
    for (field, expected) in [("base", vec![]), ("other", vec![(NotImported, "top")])] {
        let pair = Pair::new();
        pair.source.register(":.team:base", avro("base"));
        let id = pair.source.register("top", referring("top", ":.team:base", 1));
        pair.destination.register(":.team:base", avro(field));
        assert_eq!(conflicts(&pair.sync().await), expected);
        assert_eq!(pair.destination.schema(id).is_string(), expected.is_empty());
    }
}
