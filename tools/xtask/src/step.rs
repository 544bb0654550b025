//! The steps of which the tiers and the parts of the full check consist: their names, builds and budgets.

use std::collections::BTreeMap;

use harness::support::scenario::SEED_VARIABLE;

use crate::build::Features;
use crate::{check, released};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// All programs and tests, without optimisation.
    Dev(Features),
    /// The product, the simulation, the tests of the fleet and the end-to-end tests.
    Optimised,
}

impl Build {
    pub fn name(self) -> String {
        match self {
            Build::Dev(features) => format!("build {features}"),
            Build::Optimised => "optimised build".to_owned(),
        }
    }

    /// The budget of the README's command assumes that the demo has been built.
    pub fn budget_minutes(self) -> Option<f32> {
        match self {
            Build::Dev(Features::Plain) => Some(6.0),
            Build::Dev(Features::Librdkafka) => Some(17.0),
            Build::Optimised => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Format,
    Clippy(Features),
    ApiDocumentation,
    OtherLinters,
    LinterSamples,
    /// The own tests of xtask and of the harness. Some of them read the sources of the end-to-end tests.
    ToolTests(Features),
    /// The crates' tests without the [long ones](crate::crate_tests).
    QuickCrateTests(Features),
    LongCrateTests(Features),
    /// The tests that count the requests of large links, which are slow without optimisation.
    RequestBudgets,
    /// The crates' tests that start a real broker.
    BrokerTests,
    Demo(Features),
    DeployFiles,
    ApiCompatibility,
    ReleaseArchive,
    OptimisedBinaries,
    ReleasedBinary,
    Simulation {
        build: Build,
        arguments: String,
    },
    EveryFeature,
    /// All tests of these modules, each in the variant and on the Kafka version that the seed chooses.
    Modules {
        part: &'static str,
        modules: Vec<String>,
    },
}

impl Step {
    /// Returns the name under which a pass is recorded. It holds every setting that can change the result.
    pub fn name(&self, seed: u64) -> String {
        match self {
            Step::Format => "format".into(),
            Step::Clippy(features) if check::denies_warnings() => format!("strict clippy {features}"),
            Step::Clippy(features) => format!("clippy {features}"),
            Step::ApiDocumentation => "API documentation".into(),
            Step::OtherLinters => "other linters".into(),
            Step::LinterSamples => "linters find mistakes".into(),
            Step::ToolTests(features) => format!("tests of xtask and the harness {features}"),
            Step::QuickCrateTests(features) => format!("quick crate tests {features}"),
            Step::LongCrateTests(features) => format!("long crate tests {features}"),
            Step::RequestBudgets => "budgets of requests".into(),
            Step::BrokerTests => format!("crate tests on a real broker, seed {seed}"),
            Step::Demo(features) => format!("demo {features}"),
            Step::ApiCompatibility => "API compatibility".into(),
            Step::DeployFiles => "deploy files".into(),
            Step::ReleaseArchive => "release packages".into(),
            Step::OptimisedBinaries => "optimised binaries".into(),
            Step::ReleasedBinary => format!("binary of {}", released::describe()),
            Step::Simulation { arguments, .. } => format!("sim {arguments}"),
            Step::EveryFeature => format!("every feature, {}", test_settings(seed)),
            Step::Modules { part, modules } if released::is_needed_by(modules) => {
                format!("{part} from {}, {}", released::describe(), test_settings(seed))
            }
            Step::Modules { part, .. } => format!("{part}, {}", test_settings(seed)),
        }
    }

    /// Returns the build whose binaries the step runs.
    pub fn build(&self) -> Option<Build> {
        match self {
            Step::Format
            | Step::Clippy(_)
            | Step::ApiDocumentation
            | Step::OtherLinters
            | Step::LinterSamples
            | Step::ReleaseArchive
            | Step::ReleasedBinary => None,
            Step::ToolTests(features)
            | Step::QuickCrateTests(features)
            | Step::LongCrateTests(features)
            | Step::Demo(features) => Some(Build::Dev(*features)),
            Step::BrokerTests | Step::DeployFiles | Step::ApiCompatibility | Step::EveryFeature => {
                Some(Build::Dev(Features::Librdkafka))
            }
            Step::OptimisedBinaries | Step::RequestBudgets | Step::Modules { .. } => Some(Build::Optimised),
            Step::Simulation { build, .. } => Some(*build),
        }
    }

    /// Returns the minutes that a step of the first two tiers may take on two cores. Steps in the background get a part
    /// of the machine, so their budgets are those of the steps beside them. The full check has a budget for each part.
    pub fn budget_minutes(&self) -> Option<f32> {
        match self {
            Step::Format | Step::ToolTests(_) | Step::Demo(_) => Some(0.5),
            Step::DeployFiles | Step::ApiCompatibility | Step::BrokerTests => Some(1.0),
            Step::QuickCrateTests(_) => Some(3.0),
            Step::Simulation { build: Build::Dev(_), .. } => Some(3.0),
            Step::OtherLinters => Some(5.0),
            Step::Clippy(_) | Step::EveryFeature => Some(10.0),
            Step::ApiDocumentation
            | Step::LinterSamples
            | Step::LongCrateTests(_)
            | Step::RequestBudgets
            | Step::ReleaseArchive
            | Step::OptimisedBinaries
            | Step::ReleasedBinary
            | Step::Simulation { build: Build::Optimised, .. }
            | Step::Modules { .. } => None,
        }
    }
}

/// Returns a step for each of these runs of the simulation.
pub fn simulations(build: Build, runs: &[impl AsRef<str>]) -> Vec<Step> {
    runs.iter().map(|run| Step::Simulation { build, arguments: run.as_ref().to_owned() }).collect()
}

/// Names the seed and the variables that change the end-to-end tests, so that a narrowed run never counts as a normal
/// one. A value can hold a password, so only its checksum appears.
fn test_settings(seed: u64) -> String {
    let mut settings = format!("seed {seed}");
    for (name, value) in BTreeMap::from_iter(std::env::vars_os()) {
        if name.as_encoded_bytes().starts_with(b"LOCKSTEP_TEST_") && name != SEED_VARIABLE {
            settings += &format!(", {} ({:08x})", name.display(), crc32c::crc32c(value.as_encoded_bytes()));
        }
    }
    settings
}
