//! Tests the storage of clusters' capabilities.

use catalog::{Action, Capabilities, Catalog, Command, CommandError};

#[test]
fn a_trial_is_kept_against_older_results_until_its_cluster_is_deleted() {
    let mut catalog = Catalog::default();
    let mut apply = |action| {
        catalog.apply(Command { at_ms: 0, action }).map(|_| catalog.capabilities_of("id").tried_at_ms)
    };
    let record = |tried_at_ms| Action::RecordCapabilities {
        cluster_id: "id".into(),
        capabilities: Capabilities { tried_at_ms, ..Default::default() },
    };
    assert!(apply(record(None)).is_err());
    apply(Action::CreateCluster { name: "west".into(), cluster_id: "id".into(), configs: [].into() })
        .expect("created");
    assert_eq!(apply(record(Some(5))), Ok(Some(5)));
    assert!(matches!(apply(record(None)), Err(CommandError::Stale(_))));
    assert_eq!(apply(record(Some(6))), Ok(Some(6)));
    assert_eq!(apply(Action::DeleteCluster { name: "west".into() }), Ok(None));
}
