//! Taking the destination over, and giving it back.

use schemas::{Error, mode};
use serde_json::json;
use test_registry::Flavor;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_context_with_soft_deleted_subjects_is_refused_and_survives_a_takeover() {
    let pair = Pair::new();
    let id = pair.destination.register("old", avro("old"));
    pair.destination.delete("/subjects/old");
    assert!(matches!(mode::check(pair.copier().destination(), false).await, Err(Error::Unsuitable(_))));
    pair.sync().await;
    assert!(pair.destination.schema(id).is_string());
    assert_eq!(pair.destination.try_register("new", avro("new")), None);
}

#[tokio::test(start_paused = true)]
async fn a_registry_without_the_mode_gets_no_schema() {
    let pair = Pair::of(Flavor::Confluent, Flavor::Karapace).filled();
    assert!(matches!(pass(&mut pair.copier()).await, Err(Error::Unsuitable(_))));
    assert_eq!(pair.release(100).await, Ok(false));
    assert_eq!(pair.destination.get("/subjects?deleted=true"), json!([]));
}

#[tokio::test(start_paused = true)]
async fn the_first_ignored_id_ends_all_imports() {
    let pair = Pair::of(Flavor::Confluent, Flavor::IgnoresIds);
    for subject in ["c", "b", "a"] {
        pair.source.register(subject, avro(subject));
    }
    assert!(matches!(pass(&mut pair.copier()).await, Err(Error::IgnoredId(_))));
    assert_eq!(pair.destination.contents().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_registry_under_two_addresses_stays_writable() {
    let mut pair = Pair::new();
    pair.destination = pair.source.clone();
    assert!(matches!(pass(&mut pair.copier()).await, Err(Error::Unsuitable(_))));
    assert_eq!(pair.source.try_register("new", avro("new")), Some(1));
}

#[tokio::test(start_paused = true)]
async fn the_id_is_reserved_even_if_an_operator_has_ended_the_mode() {
    let pair = Pair::new().filled();
    pair.sync().await;
    pair.destination.call("PUT", "/mode", &json!({ "mode": "READWRITE" }));
    assert_eq!(pair.release(500).await, Ok(true));
    assert_eq!(pair.destination.register("new", avro("new")), 501);
}

#[tokio::test(start_paused = true)]
async fn the_probe_passes_only_where_the_mode_has_an_effect() {
    for (flavor, passes) in [(Flavor::Confluent, true), (Flavor::IgnoresIds, false)] {
        let pair = Pair::of(Flavor::Confluent, flavor);
        pair.sync().await;
        assert_eq!(mode::probe(pair.copier().destination()).await.is_ok(), passes);
    }
}
