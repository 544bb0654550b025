//! Samples what a node uses, and decides whether that stays level.

use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result, ensure};
use tests::lockstep::node::Node;

/// Each resource, and the percentage by which it may grow. The Raft log swings between two snapshots.
const RESOURCES: [(&str, u64); 3] = [("KiB of memory", 15), ("file handles", 15), ("KiB of data", 30)];

/// One value for each of [`RESOURCES`].
pub type Usage = [u64; 3];

pub fn sample(node: &Node) -> Result<Usage> {
    let process = format!("/proc/{}", node.pid()?);
    let status = fs::read_to_string(format!("{process}/status"))?;
    let memory =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok());
    let blocks =
        fs::read_dir(node.data())?.map(|entry| Ok(entry?.metadata()?.blocks())).sum::<Result<u64>>()?;
    Ok([memory.context("VmRSS")?, fs::read_dir(format!("{process}/fd"))?.count() as u64, blocks / 2])
}

/// Compares the medians of the second and the last quarter. In the first, the bounded histories fill up.
pub fn check_level(samples: &[Usage]) -> Result<()> {
    let quarter = samples.len() / 4;
    ensure!(quarter >= 3, "{} rounds are too few to judge growth; let the soak run longer", samples.len());
    for (index, (name, percent)) in RESOURCES.into_iter().enumerate() {
        let [early, late] = [quarter, samples.len() - quarter].map(|from| {
            let mut values = Vec::from_iter(samples[from..from + quarter].iter().map(|usage| usage[index]));
            *values.select_nth_unstable(quarter / 2).1
        });
        eprintln!("{name}: {early} in the second quarter, {late} in the last");
        ensure!(late * 100 <= early * (100 + percent), "the {name} grew from {early} to {late}");
    }
    Ok(())
}

#[test]
fn steady_growth_of_any_resource_fails_and_a_peak_does_not() {
    for index in 0..3 {
        let check = |value: fn(u64) -> u64| {
            let sample = |round| std::array::from_fn(|at| if at == index { value(round) } else { 100 });
            check_level(&Vec::from_iter((0..40).map(sample))).is_ok()
        };
        assert!(check(|round| if round == 35 { 900 } else { 100 }));
        assert!(!check(|round| 100 + 3 * round));
    }
}
