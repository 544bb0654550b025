//! `cargo xtask bench placement` measures how long the planner takes to place 50,000 partitions on ten nodes.

use std::process::Command;

use anyhow::{Result, ensure};
use harness::workspace_root;
use xtask::checkouts::describe_head;
use xtask::exec;
use xtask::reports::utc;

use super::{machine_line, save_and_print_report};

const GOAL: &str = "Wanted: each in under a second.";

pub fn run() -> Result<()> {
    let (commit, started) = (describe_head()?, utc("%FT%TZ")?);
    let mut example = Command::new("cargo");
    example.args(["run", "--quiet", "--release", "-p", "catalog", "--example", "plan_speed"]);
    let (succeeded, output) = exec::capture(example.current_dir(workspace_root()))?;
    ensure!(succeeded, "the example failed: {output}");
    let machine = machine_line()?;
    let report = format!(
        "# Planning where partitions run\n\n`cargo xtask bench placement`, commit {commit}, {started}, on {machine}. {GOAL}\n\n\
         ```\n{}\n```\n",
        output.trim_end()
    );
    save_and_print_report("placement", &started, &report)
}
