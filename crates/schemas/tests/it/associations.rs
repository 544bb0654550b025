//! The associations of topics with subjects.

use catalog::schemas::ConflictKind::VersionTaken;
use catalog::schemas::SchemaReport;
use schemas::{AssociationSync, MirroredTopic, MirroredTopics};
use serde_json::{Value, json};
use test_registry::Flavor::{self, Confluent, Confluent82, Confluent83, Karapace};

use crate::support::{Pair, Remote, answer, avro, conflicts, pass};

/// Returns registries in which the source's topic `invoices` uses the subject `Invoice`, and `Other` is unused.
fn associated(source: Flavor, destination: Flavor) -> Pair {
    let pair = Pair::of(source, destination).by_topic();
    pair.source.register("Invoice", avro("amount"));
    pair.source.register("Other", avro("other"));
    associate(&pair.source, "east", "invoices", "Invoice");
    pair
}

fn associate(remote: &Remote, namespace: &str, topic: &str, subject: &str) {
    let body = json!({
        "resourceName": topic, "resourceNamespace": namespace, "resourceId": format!("{namespace}-{topic}"),
        "associations": [{ "subject": subject, "associationType": "value" }],
    });
    remote.call("POST", "/associations", &body);
}

/// Returns the namespace and the subject of each association that a serializer without a cluster id finds.
fn found(remote: &Remote, topic: &str) -> Value {
    let all = remote.get(&format!("/associations/resources/-/{topic}"));
    all.as_array()
        .expect("a list")
        .iter()
        .map(|found| json!([found["resourceNamespace"], found["subject"]]))
        .collect()
}

fn mirrored(is_running: bool) -> MirroredTopics {
    MirroredTopics {
        source_cluster_id: "east".into(),
        destination_cluster_id: "west".into(),
        topics: vec![MirroredTopic {
            source_name: "invoices".into(),
            name: "east.invoices".into(),
            is_running,
        }],
    }
}

async fn sync_topics(pair: &Pair, mirrored: &MirroredTopics) -> SchemaReport {
    let (mut copier, mut associations) = (pair.copier(), AssociationSync::default());
    associations.begin(&copier, mirrored).await.expect("compared");
    let mut report = pass(&mut copier).await.expect("a pass");
    associations.finish(&copier, &mut report).await.expect("copied");
    report
}

async fn sync(pair: &Pair) -> SchemaReport {
    sync_topics(pair, &mirrored(true)).await
}

fn writes(remote: &Remote) -> usize {
    remote.writes().iter().filter(|line| line.contains("/associations")).count()
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_a_strong_association_is_weak() {
    let (mut pair, subject) = (Pair::of(Confluent83, Confluent83).by_topic(), ":.east:invoices-value");
    pair.contexts = ["east", "east"];
    pair.source.register(subject, avro("amount"));
    let body = json!({
        "resourceName": "invoices", "resourceNamespace": "east", "resourceId": "1",
        "associations": [{ "subject": subject, "lifecycle": "STRONG" }],
    });
    pair.source.call("POST", "/associations", &body);
    let report = sync(&pair).await;
    assert_eq!(conflicts(&report), []);
    assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", subject]]));
    assert!(format!("{:?}", report.remarks).contains("are weak"), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_copy_has_the_names_of_the_destination_and_follows_its_original() {
    for flavor in [Confluent82, Confluent83] {
        let pair = associated(flavor, flavor);
        associate(&pair.source, "east", "unmirrored", "Other");
        associate(&pair.source, "third", "invoices", "Other");
        for _ in 0..2 {
            assert_eq!(conflicts(&sync(&pair).await), []);
        }
        assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", "Invoice"]]));
        assert_eq!(writes(&pair.destination), 1);

        pair.source.delete("/associations/resources/east-invoices");
        pair.source.delete("/subjects/Invoice");
        assert_eq!(conflicts(&sync(&pair).await), []);
        assert_eq!(found(&pair.destination, "east.invoices"), json!([["third", "Other"]]));
        assert_eq!(pair.destination.latest("Invoice"), None);

        pair.source.delete("/associations/resources/third-invoices");
        assert_eq!(conflicts(&sync(&pair).await), []);
        assert_eq!(found(&pair.destination, "east.invoices"), json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_stays_if_the_source_has_lost_its_storage() {
    let mut pair = associated(Confluent83, Confluent83);
    sync(&pair).await;
    pair.source = Pair::of(Confluent83, Confluent83).source;
    assert!(sync(&pair).await.conflicts[0].detail.contains("lost most of its subjects"));
    assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", "Invoice"]]));
}

#[tokio::test(start_paused = true)]
async fn a_copy_does_not_block_the_repair_of_a_recreated_subject() {
    let pair = associated(Confluent83, Confluent83);
    sync(&pair).await;
    pair.source.delete("/associations/resources/east-invoices");
    pair.source.erase("Invoice");
    let id = pair.source.register("Invoice", avro("new"));
    associate(&pair.source, "east", "invoices", "Invoice");
    assert_eq!(conflicts(&sync(&pair).await), []);
    assert_eq!(pair.destination.latest("Invoice"), Some(id));
    assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", "Invoice"]]));
}

#[tokio::test(start_paused = true)]
async fn the_subject_moves_to_the_context_of_the_link_and_a_long_list_is_read_to_its_end() {
    let mut pair = associated(Confluent83, Confluent83);
    pair.contexts = ["", "dr"];
    pair.source.delete("/associations/resources/east-invoices");
    (0..1_001).for_each(|number| associate(&pair.source, "east", &format!("t{number}"), "Other"));
    associate(&pair.source, "east", "invoices", "Invoice");
    assert_eq!(conflicts(&sync(&pair).await), []);
    assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", ":.dr:Invoice"]]));
}

#[tokio::test(start_paused = true)]
async fn an_association_of_the_destination_stays_and_is_a_conflict_if_it_differs() {
    for (namespace, subject, is_conflict) in
        [("west", "Invoice", false), ("west", "Other", true), ("third", "Other", true)]
    {
        let pair = associated(Confluent83, Confluent83);
        pair.sync().await;
        associate(&pair.destination, namespace, "east.invoices", subject);
        let report = sync(&pair).await;
        assert_eq!(conflicts(&report), Vec::from_iter(is_conflict.then_some((VersionTaken, subject))));
        assert_eq!(found(&pair.destination, "east.invoices"), json!([[namespace, subject]]));
        if let Some(conflict) = report.conflicts.first() {
            pair.destination.delete(conflict.detail.split_once("DELETE ").expect("a request").1);
            assert_eq!(conflicts(&sync(&pair).await), []);
            assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", "Invoice"]]));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_topic_is_only_compared_and_the_way_back_changes_nothing() {
    let pair = associated(Confluent83, Confluent83);
    assert_eq!(conflicts(&sync_topics(&pair, &mirrored(false)).await), [(VersionTaken, "Invoice")]);
    assert_eq!(writes(&pair.destination), 0);
    sync(&pair).await;
    assert_eq!(conflicts(&sync_topics(&pair, &mirrored(false)).await), []);

    pair.release(2_000_000).await.expect("released");
    let back = MirroredTopics {
        source_cluster_id: "west".into(),
        destination_cluster_id: "east".into(),
        topics: vec![MirroredTopic {
            source_name: "east.invoices".into(),
            name: "invoices".into(),
            is_running: true,
        }],
    };
    assert_eq!(conflicts(&sync_topics(&pair.reversed(), &back).await), []);
    assert_eq!(writes(&pair.source), 0);

    pair.source.delete("/associations/resources/east-invoices");
    sync_topics(&pair, &mirrored(false)).await;
    assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", "Invoice"]]));
}

#[tokio::test(start_paused = true)]
async fn a_registry_without_the_feature_or_the_permission_fails_no_pass() {
    for source in [Confluent, Karapace] {
        let report = sync(&associated(source, Confluent83)).await;
        assert!(report.conflicts.is_empty() && !format!("{:?}", report.remarks).contains("associations"));
    }
    assert_eq!(conflicts(&sync(&associated(Confluent83, Confluent)).await), [(VersionTaken, "Invoice")]);

    for refused in ["GET /associations", "POST /associations"] {
        let pair = associated(Confluent83, Confluent83);
        pair.destination.hook(move |line| line.starts_with(refused).then(|| answer(403, "{}")));
        assert_eq!(conflicts(&sync(&pair).await), [(VersionTaken, "Invoice")]);
    }
    let pair = associated(Confluent83, Confluent83);
    sync(&pair).await;
    pair.source.hook(|line| line.contains("/associations").then(|| answer(403, "{}")));
    let report = sync(&pair).await;
    assert!(report.conflicts.is_empty() && report.remarks[0].contains("not compared"), "{report:?}");
    assert_eq!(found(&pair.destination, "east.invoices"), json!([["west", "Invoice"]]));
}
