//! The parts of the full check. Each part builds what it lacks, so the parts can run in any order. The long builds
//! are parts of their own, and come before the parts that use them.
//!
//! The full check is the check of a release, and follows `.ci/run`. The [nightly run](crate::nightly) has what both leave out.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::build::Features::Librdkafka;
use crate::progress::Progress;
use crate::step::{Build, Step, simulations};
use crate::suite::Tier;
use crate::{modules, nextest, sim};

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

    /// Returns the commits at which the part's steps and tests have passed, or `None` if a step has not passed. A part
    /// has several commits if it was continued after a change.
    pub fn passed_at<'a>(&self, progress: &'a Progress) -> Option<Vec<&'a str>> {
        let mut commits = BTreeSet::new();
        for step in &self.steps {
            let name = step.name(progress.seed);
            commits.insert(progress.passed_at(&name)?);
            commits.extend(progress.passed_tests(&name).into_iter().map(|(_, commit)| commit));
        }
        Some(commits.into_iter().collect())
    }
}

/// Returns all parts, with the cheap ones first.
pub fn all() -> Result<Vec<Part>> {
    let mut parts = vec![
        Part { name: "crates", steps: vec![Step::LongCrateTests(Librdkafka), Step::BrokerTests] },
        Part { name: "build-optimised", steps: vec![Step::OptimisedBinaries] },
        Part { name: "budgets", steps: vec![Step::RequestBudgets] },
        Part { name: "build-released", steps: vec![Step::ReleasedBinary] },
    ];
    let all_modules = modules::list()?;
    for (name, _) in END_TO_END_PARTS {
        let modules = all_modules.iter().filter(|module| part_of(module) == Some(name)).cloned().collect();
        parts.push(Part { name, steps: vec![Step::Modules { part: name, modules }] });
    }
    parts.extend([
        Part { name: "sim-seeds", steps: simulations(Build::Optimised, &sim::FULL_SEEDS) },
        Part { name: "sim-features", steps: simulations(Build::Optimised, &sim::FULL_FEATURES) },
        Part { name: "sim-splits", steps: simulations(Build::Optimised, &sim::FULL_SPLITS) },
    ]);
    Ok(parts)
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
    use crate::modules::END_TO_END;

    #[test]
    fn every_end_to_end_test_but_the_soak_is_in_exactly_one_part() {
        let mut listed = Vec::new();
        for step in all().unwrap().into_iter().flat_map(|part| part.steps) {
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
            let module = modules::of_file(&path);
            let count = listed.iter().filter(|listed| Some(*listed) == module.as_ref()).count();
            let is_soak = path.starts_with(Path::new(END_TO_END).join("fleet/soak"));
            assert_eq!(count, usize::from(!is_soak), "{}", path.display());
        }
        for start in END_TO_END_PARTS.iter().flat_map(|(_, beginnings)| *beginnings) {
            assert!(listed.iter().any(|module| module.starts_with(start)), "no module begins with {start}");
        }
    }

    #[test]
    fn a_part_has_passed_with_all_its_steps_and_shows_every_commit() {
        let folder = tempfile::tempdir().unwrap();
        let mut progress = Progress::new(folder.path().join("progress.json"), 1);
        let part = Part { name: "crates", steps: vec![Step::RequestBudgets, Step::BrokerTests] };
        let [first, second] = [0, 1].map(|index| part.steps[index].name(1));
        progress.record(&first, "c2").unwrap();
        progress.record(&format!("{second}/test"), "c1").unwrap();
        assert_eq!(part.passed_at(&progress), None);
        progress.record(&second, "c2").unwrap();
        assert_eq!(part.passed_at(&progress).unwrap(), ["c1", "c2"]);
        progress.seed = 2;
        assert_eq!(part.passed_at(&progress), None);
    }
}
