//! Checks the direction of imports between modules, and of dependencies between crates. It reads the sources
//! and links none of them.

mod crates;
mod imports;
mod manifests;
mod offsets;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use imports::{Import, Tests};

fn in_workspace(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

fn assert_none(imports: &[&Import], problem: &str) {
    let lines: BTreeSet<_> =
        imports.iter().map(|import| format!("\n{} imports {}", import.place, import.to)).collect();
    assert!(lines.is_empty(), "these imports {problem}:{}", String::from_iter(lines));
}

/// Asserts that the opening comment of a crate's root file lists every module, and that each module imports only
/// from those below it. An import of one of the root's own items counts as upward.
fn assert_imports_point_down(src: &str, root_file: &str, tests: Tests) {
    let src = in_workspace(src);
    let root = read(&src.join(root_file));
    let rows = root.lines().filter_map(|line| line.strip_prefix("//! | `").or(line.strip_prefix("//! - `")));
    let layers: Vec<_> = rows.filter_map(|row| row.split(['`', '/']).next()).collect();
    let listed: BTreeSet<_> = layers.iter().map(ToString::to_string).collect();
    assert_eq!(imports::modules(&src), listed, "{root_file} must list every module");

    let rank = |module: &str| layers.iter().position(|layer| *layer == module);
    let all = imports::between_children(&src, &[], tests);
    let upward: Vec<_> = all.iter().filter(|import| rank(&import.to) < rank(&import.from)).collect();
    assert_none(&upward, &format!("point up the list in {root_file}"));
}

fn assert_no_cycle(src: &str, parent: &[&str]) {
    let all = imports::between_children(&in_workspace(src), parent, Tests::Exempt);
    assert_none(&in_cycles(&all), "are part of a cycle");
}

fn in_cycles(all: &[Import]) -> Vec<&Import> {
    let leads_back =
        |import: &&Import| reachable(&import.to, |module| imported_by(all, module)).contains(&import.from);
    all.iter().filter(leads_back).collect()
}

fn imported_by(all: &[Import], module: &str) -> Vec<String> {
    all.iter().filter(|import| import.from == module).map(|import| import.to.clone()).collect()
}

/// Returns everything that one or more steps lead to from `start`.
fn reachable(start: &str, step: impl Fn(&str) -> Vec<String>) -> BTreeSet<String> {
    let (mut found, mut pending) = (BTreeSet::new(), step(start));
    while let Some(next) = pending.pop() {
        if found.insert(next.clone()) {
            pending.extend(step(&next));
        }
    }
    found
}

#[test]
fn imports_point_down_in_actors() {
    assert_imports_point_down("actors/src", "lib.rs", Tests::Exempt);
}

#[test]
fn imports_point_down_in_the_data_path() {
    assert_imports_point_down("crates/data-path/src", "lib.rs", Tests::Exempt);
}

#[test]
fn imports_point_down_in_the_server_the_operations_and_the_assessment() {
    for src in ["crates/server/src", "crates/operations/src", "crates/assessment/src"] {
        assert_imports_point_down(src, "lib.rs", Tests::Exempt);
    }
}

#[test]
fn imports_point_down_in_the_rules() {
    for src in ["crates/access-rules/src", "crates/offset-rules/src", "crates/replay-rules/src"] {
        assert_imports_point_down(src, "lib.rs", Tests::Exempt);
    }
    for parent in ["meaning", "stop"] {
        assert_no_cycle("crates/access-rules/src", &[parent]);
    }
}

#[test]
fn imports_point_down_in_kafka() {
    assert_imports_point_down("crates/kafka/src", "lib.rs", Tests::Exempt);
}

#[test]
fn imports_point_down_in_the_simulation() {
    assert_imports_point_down("sim/src", "main.rs", Tests::Checked);
}

#[test]
fn the_actions_have_no_cycle() {
    assert_no_cycle("crates/operations/src", &["actions"]);
}

#[test]
fn the_modules_of_a_partition_have_no_cycle() {
    assert_no_cycle("crates/data-path/src", &["partition"]);
}

#[test]
fn the_set_up_and_the_plan_of_a_failback_have_no_cycle() {
    assert_no_cycle("actors/src", &["lifecycle", "create"]);
    assert_no_cycle("actors/src", &["lifecycle", "preflight", "failback"]);
}

#[test]
fn the_syncs_have_no_cycle() {
    assert_no_cycle("actors/src", &["sync"]);
    for parent in ["acls", "group_offsets", "topic_configs"] {
        assert_no_cycle("actors/src", &["sync", parent]);
    }
    for parent in ["commands", "requests", "rounds", "share_groups", "stops"] {
        assert_no_cycle("actors/src", &["sync", "group_offsets", parent]);
    }
}

#[test]
fn the_syncs_of_acls_and_configs_import_nothing_from_the_offset_sync() {
    let all = imports::between_children(&in_workspace("actors/src"), &["sync"], Tests::Exempt);
    let mut used = BTreeSet::from(["acls", "topic_configs"].map(String::from));
    used.extend(used.clone().iter().flat_map(|sync| reachable(sync, |module| imported_by(&all, module))));
    let found: Vec<_> =
        all.iter().filter(|import| used.contains(&import.from) && import.to == "group_offsets").collect();
    assert_none(&found, "lead from the sync of ACLs or configs to the offset sync");
}

#[test]
fn only_the_imports_of_a_cycle_are_reported() {
    let all = [("a", "b"), ("b", "c"), ("c", "d"), ("d", "b"), ("d", "e")].map(|(from, to)| Import {
        from: from.into(),
        to: to.into(),
        place: String::new(),
    });
    let found: Vec<_> = in_cycles(&all).iter().map(|import| import.to.as_str()).collect();
    assert_eq!(found, ["c", "d", "b"]);
}
