//! The parts of the full check. Each part builds what it lacks, so the parts can run in any order. The long builds
//! are parts of their own, and come before the parts that use them.

use crate::build::Features::{Librdkafka, Plain};
use crate::inputs::Snapshot;
use crate::progress::Progress;
use crate::step::{Build, Step, simulations};
use crate::suite::Tier;
use crate::{nextest, sim};

/// The parts with end-to-end tests, each with the beginnings of its modules' names. A module belongs to the part with
/// the longest match, so a new module joins the part of its folder.
const END_TO_END_PARTS: [(&str, &[&str]); 14] = [
    ("core-and-auth", &["smoke::", "auth::"]),
    ("data", &["data::"]),
    ("data-gaps", &["data::cleaner_", "data::every_topic", "data::first_copy"]),
    ("lifecycle", &["lifecycle::"]),
    (
        "lifecycle-stops",
        &["lifecycle::stop", "lifecycle::failback", "lifecycle::way_back", "lifecycle::whole_link"],
    ),
    ("sync", &["sync::"]),
    ("sync-applications", &["sync::consistent_cuts", "sync::ordered_offsets"]),
    ("schemas-and-operations", &["schemas::", "operations::"]),
    ("fleet", &["fleet::"]),
    ("upgrades", &["fleet::fleet_upgrade"]),
    ("deployments", &["deployments::"]),
    ("compatibility", &["compatibility::"]),
    ("network", &["network::"]),
    ("docs", &["docs::"]),
];
const FULL_SETUP_MODULES: [&str; 3] =
    ["fleet::helm_chart", "deployments::chart_pods", "auth::single_sign_on"];

pub struct Part {
    pub name: &'static str,
    pub steps: Vec<Step>,
}

impl Part {
    /// Returns the tier whose programs the part needs. Only the chart's tests need Kubernetes, and only single sign-on
    /// needs oauth2-proxy.
    pub fn setup(&self) -> Tier {
        if FULL_SETUP_MODULES.map(part_of).contains(&Some(self.name)) { Tier::Full } else { Tier::Kafka }
    }

    pub fn is_needed(&self, sources: &Snapshot, progress: &Progress) -> bool {
        self.steps.iter().any(|step| !progress.has_passed(&step.name(progress.seed), step.checksum(sources)))
    }
}

/// Returns all parts, with the cheap ones first.
pub fn all(sources: &Snapshot, seed: u64) -> Vec<Part> {
    let lints = vec![
        Step::Format,
        Step::Clippy(Librdkafka),
        Step::Clippy(Plain),
        Step::ApiDocumentation,
        Step::OtherLinters,
        Step::LinterSamples,
        Step::ToolTests(Librdkafka),
    ];
    let crates =
        vec![Step::CrateTests(Librdkafka), Step::BrokerTests, Step::DeployFiles, Step::ApiCompatibility];
    let mut parts = vec![
        Part { name: "lints", steps: lints },
        Part { name: "crates", steps: crates },
        Part { name: "plain", steps: vec![Step::CrateTests(Plain), Step::Demo(Plain)] },
        Part { name: "build-optimised", steps: vec![Step::OptimisedBinaries] },
        Part { name: "budgets", steps: vec![Step::RequestBudgets] },
        Part { name: "build-released", steps: vec![Step::ReleasedBinaries] },
    ];
    for (name, _) in END_TO_END_PARTS {
        let modules = sources.modules().into_iter().filter(|module| part_of(module) == Some(name));
        let modules = modules.map(str::to_owned).collect();
        parts.push(Part { name, steps: vec![Step::Modules { part: name, modules }] });
    }
    parts.extend([
        Part { name: "sim-seeds", steps: simulations(Build::Optimised, &sim::FULL_SEEDS) },
        Part { name: "sim-features", steps: simulations(Build::Optimised, &sim::FULL_FEATURES) },
        Part { name: "sim-search", steps: simulations(Build::Optimised, &sim::full_search(seed)) },
        Part { name: "dist", steps: vec![Step::ReleaseArchive] },
    ]);
    parts
}

/// Returns the part of a module. The soak has none, because it belongs to the nightly run.
fn part_of(module: &str) -> Option<&'static str> {
    if nextest::short_name(module) == nextest::SOAK_MODULE {
        return None;
    }
    let matches = END_TO_END_PARTS.iter().flat_map(|(part, beginnings)| {
        beginnings.iter().filter(|start| module.starts_with(**start)).map(|start| (start.len(), *part))
    });
    matches.max().map(|(_, part)| part)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use harness::workspace_root;

    use super::*;
    use crate::inputs::{END_TO_END, module_of_file};

    #[test]
    fn every_end_to_end_test_but_the_soak_is_in_exactly_one_part() {
        let mut listed = Vec::new();
        for step in all(&Snapshot::read().unwrap(), 1).into_iter().flat_map(|part| part.steps) {
            if let Step::Modules { modules, .. } = step {
                listed.extend(modules);
            }
        }
        assert!(FULL_SETUP_MODULES.iter().all(|chart| listed.iter().any(|module| module == chart)));
        let mut files = crate::sources::list().unwrap();
        files.retain(|path| path.starts_with(END_TO_END) && path.extension().is_some_and(|end| end == "rs"));
        files.retain(|path| fs::read_to_string(workspace_root().join(path)).unwrap().contains("test]"));
        assert!(files.len() > 100);
        for path in files {
            let module = module_of_file(&path);
            let count = listed.iter().filter(|listed| Some(*listed) == module.as_ref()).count();
            let is_soak = path.starts_with(Path::new(END_TO_END).join("fleet/soak"));
            assert_eq!(count, usize::from(!is_soak), "{}", path.display());
        }
        for start in END_TO_END_PARTS.iter().flat_map(|(_, beginnings)| *beginnings) {
            assert!(listed.iter().any(|module| module.starts_with(start)), "no module begins with {start}");
        }
    }

    #[test]
    fn a_change_makes_only_the_parts_needed_that_it_can_affect() {
        let folder = tempfile::tempdir().unwrap();
        let mut progress = Progress::new(folder.path().join("progress.json"), 1);
        let before = Snapshot::read().unwrap();
        let names = |sources: &Snapshot, progress: &Progress, is_needed: bool| {
            let mut parts = all(sources, progress.seed);
            parts.retain(|part| part.is_needed(sources, progress) == is_needed);
            parts.iter().map(|part| part.name).collect::<Vec<_>>().join(" ")
        };
        let changed = |path: &str| {
            let mut after = before.clone();
            after.insert(path.into(), b"changed");
            after
        };
        assert_eq!(names(&before, &progress, false), "");
        for step in all(&before, 1).into_iter().flat_map(|part| part.steps) {
            progress.record(&step.name(1), step.checksum(&before)).unwrap();
        }
        assert_eq!(names(&before, &progress, true), "");
        for (path, needed) in [
            ("tests/tests/kafka/data/topic_matrix.rs", "lints data"),
            ("tests/tests/kafka/fleet/fleet_founding.rs", "lints fleet upgrades"),
            ("tools/xtask/src/sim.rs", "lints"),
            ("actors/tests/fleet/budgets/acls.rs", "lints crates plain budgets"),
            ("docs/performance.md", "lints crates plain"),
            ("docs/connect.md", "lints crates plain core-and-auth"),
            ("docs/migrate.md", "lints crates plain docs"),
            ("deploy/helm/lockstep/values.yaml", "lints crates plain fleet deployments dist"),
            ("deploy/debian/postinst", "lints crates plain deployments dist"),
            ("tests/deployments/machine.sh", "lints crates plain deployments"),
            ("docs/internals/mirror-states.md", "lints crates plain sim-seeds sim-features sim-search"),
        ] {
            assert_eq!(names(&changed(path), &progress, true), needed, "{path}");
        }
        assert_eq!(names(&changed("actors/src/lib.rs"), &progress, false), "build-released");
        progress.seed = 2;
        assert_eq!(
            names(&before, &progress, false),
            "lints plain build-optimised budgets build-released sim-seeds sim-features dist"
        );
    }
}
