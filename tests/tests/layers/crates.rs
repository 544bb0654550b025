//! Checks what each crate may depend on.

use crate::{imports, in_workspace, manifests, reachable, read};

/// The crates of a node. Each may depend only on those after it.
const LAYERS: [&str; 7] = [
    "node",
    "crates/server",
    "crates/operations",
    "crates/assessment",
    "actors",
    "crates/data-path",
    "consensus",
];

#[test]
fn the_crates_of_a_node_depend_only_on_lower_layers() {
    for (rank, folder) in LAYERS.iter().enumerate() {
        let found = reachable(folder, manifests::dependencies);
        for higher in &LAYERS[..rank] {
            assert!(!found.contains(*higher), "{folder} depends on {higher}");
        }
    }
}

#[test]
fn the_server_and_the_simulation_need_neither_the_cli_nor_librdkafka() {
    assert!(manifests::dependencies("sim").contains(&"crates/server".to_owned()));
    let found = reachable("sim", manifests::dependencies);
    for forbidden in ["node", "crates/cli", "crates/verify"] {
        assert!(!found.contains(forbidden), "sim depends on {forbidden}, among {found:?}");
    }
}

#[test]
fn the_feature_audit_rebuilds_only_the_binary() {
    for folder in reachable("node", manifests::dependencies) {
        let manifest = read(&in_workspace(&folder).join("Cargo.toml"));
        assert!(!manifest.contains("\naudit ="), "{folder} has the feature audit");
        assert!(!manifests::names(&folder).contains(&"verify".to_owned()), "{folder} depends on verify");
    }
}

#[test]
fn the_operations_know_no_http_server() {
    let has_axum = |folder: &str| manifests::names(folder).iter().any(|name| name.contains("axum"));
    assert!(has_axum("crates/server"));
    let mut folders = reachable("crates/operations", manifests::dependencies);
    folders.insert("crates/operations".to_owned());
    for folder in folders {
        assert!(!has_axum(&folder), "{folder} depends on axum");
    }
}

#[test]
fn the_assessment_does_no_io() {
    // It takes only values and constants from the crates that can do I/O, because it never awaits.
    let allowed = [
        "access-rules",
        "api-model",
        "catalog",
        "codes",
        "data-path",
        "humantime",
        "kafka",
        "offset-rules",
        "peers",
        "relay",
        "serde",
        "settings",
    ];
    for name in manifests::names("crates/assessment") {
        assert!(allowed.contains(&name.as_str()), "the assessment depends on {name}");
    }
    assert_eq!(places_with_io("crates/assessment/src"), Vec::<String>::new());
    assert!(!places_with_io("crates/operations/src").is_empty());
}

#[test]
fn the_assessment_compiles_beside_the_actors() {
    assert!(!reachable("crates/assessment", manifests::dependencies).contains("actors"));
}

#[test]
fn the_rules_do_no_io() {
    for folder in ["crates/access-rules", "crates/offset-rules", "crates/replay-rules"] {
        let found = reachable(folder, manifests::dependencies);
        for forbidden in LAYERS {
            assert!(!found.contains(forbidden), "{folder} depends on {forbidden}");
        }
        let mut places = places_with_io(&format!("{folder}/src"));
        places.retain(|place| !place.contains("/tests.rs:"));
        assert_eq!(places, Vec::<String>::new());
    }
}

/// Returns the lines that await, read a clock, print or reach the operating system.
fn places_with_io(src: &str) -> Vec<String> {
    let signs = [
        "async ",
        ".await",
        "::now(",
        "println!",
        "env::",
        "fs::",
        "io::",
        "std::net",
        "process::",
        "thread::",
    ];
    let mut found = Vec::new();
    for file in imports::files(in_workspace(src)) {
        for (number, line) in (1..).zip(read(&file).lines()) {
            // A method such as `awaits_preparation` is not the keyword, and the type of a point in time is no clock.
            let line = line
                .replace(".awaits_", ".")
                .replace(".awaited_", ".")
                .replace("use tokio::time::Instant;", "");
            if !line.trim_start().starts_with("//") && signs.iter().any(|sign| line.contains(sign)) {
                found.push(format!("{}:{number}", file.display()));
            }
        }
    }
    found
}

#[test]
fn the_cli_and_the_api_model_depend_on_neither_the_engine_nor_the_server() {
    for folder in ["crates/api-model", "crates/codes", "crates/cli"] {
        let found = reachable(folder, manifests::dependencies);
        for forbidden in LAYERS {
            assert!(!found.contains(forbidden), "{folder} depends on {forbidden}, among {found:?}");
        }
    }
}

#[test]
fn the_test_registry_shares_no_code_with_the_product() {
    assert!(manifests::dependencies("crates/test-registry").is_empty());
    assert!(!reachable("node", manifests::dependencies).contains("crates/test-registry"));
}

#[test]
fn indirect_dependencies_are_found() {
    assert!(!manifests::dependencies("node").contains(&"crates/librdkafka-token".to_owned()));
    let found = reachable("node", manifests::dependencies);
    for folder in ["actors", "crates/assessment", "crates/librdkafka-token"] {
        assert!(found.contains(folder), "{folder} is not among {found:?}");
    }
}
