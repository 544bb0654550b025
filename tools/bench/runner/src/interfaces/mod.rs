//! `cargo xtask bench interfaces` times the commands, the routes and the console's pages on a small estate and on one
//! that is ten times as large. `estate` builds those, `cases` lists the work, `meter` measures it, and `report` sorts it.

mod cases;
mod estate;
mod meter;
mod report;

use anyhow::Result;
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use self::estate::Estate;
use crate::options::CommonOptions;
use crate::{BenchDirectory, load_average, machine_line, save_and_print_report};

const GROWTH: u32 = 10;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of topics in the large estate
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(100..=10_000))]
    topics: u32,
    /// Megabytes of the exported topic in the large estate
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(10..=10_000))]
    megabytes: u32,
    #[command(flatten)]
    common: CommonOptions,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let (load, seed, lockstep) = (load_average()?, arguments.common.seed(), arguments.common.lockstep()?);
    let _machine = arguments.common.lock_machine()?;
    let started = utc("%FT%TZ")?;
    let measure = |share: u32| {
        let directory = BenchDirectory::make()?;
        let size = (arguments.topics / share, arguments.megabytes / share);
        cases::run(&Estate::start(&lockstep, &arguments.common.kafka, &directory.path, size, seed)?)
    };
    let (small, large) = (measure(GROWTH)?, measure(1)?);
    let report = format!(
        "# Interfaces\n\nCommit {}, started {started}. {}, load {load}. Apache Kafka {}, seed {seed}. Each cell has the \
         figure for {} topics and {} MB, and that for ten times as much.\n\n{}",
        describe_head()?,
        machine_line()?,
        arguments.common.kafka,
        arguments.topics / GROWTH,
        arguments.megabytes / GROWTH,
        report::table(&small, &large)?
    );
    save_and_print_report("interfaces", &started, &report)
}
