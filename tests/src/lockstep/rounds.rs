//! Waits for rounds of a link's background tasks.
//!
//! A test that asserts that nothing happens must first give Lockstep the chance to act. A sleep does not prove
//! that, because a node on a busy machine may not run at all during the sleep. Counted rounds do.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use crate::lockstep::node::Node;
use crate::poll_until;

const METRIC: &str = "lockstep_link_task_rounds_total";
const LIMIT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(100);

/// A background task of a link. Every node runs each task. A disabled task counts the rounds that it skips.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    Acls,
    AutoCreate,
    GroupOffsets,
    LogStarts,
    /// This task cannot be disabled, and by default it runs every five seconds. Tests of the record path use it
    /// to measure for how long a node has been working.
    TopicConfigs,
}

impl Task {
    fn name(self) -> &'static str {
        match self {
            Task::Acls => "AclSync",
            Task::AutoCreate => "AutoCreateMirror",
            Task::GroupOffsets => "ConsumerOffsetSync",
            Task::LogStarts => "LogStartSync",
            Task::TopicConfigs => "TopicConfigsSync",
        }
    }
}

/// Waits until the node has run `count` whole rounds of the task that began after this call.
pub fn wait_rounds(node: &Node, link: &str, task: Task, count: u32) -> Result<()> {
    wait_rounds_on_all([node], &[link], task, count)
}

/// Like [`wait_rounds`], for each of the links on each of the nodes.
pub fn wait_rounds_on_all<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    links: &[&str],
    task: Task,
    count: u32,
) -> Result<()> {
    let mut targets = Vec::new();
    for node in nodes {
        for link in links {
            // The next round that ends may have begun before this call, so it does not count.
            targets.push((node, link, wait_total(node, link, task, 0.0)? + 1.0 + f64::from(count)));
        }
    }
    ensure!(!targets.is_empty(), "there is no node or no link to wait for");
    targets.into_iter().try_for_each(|(node, link, total)| wait_total(node, link, task, total).map(drop))
}

/// Waits until the task's counter is at least `wanted`, and returns its value.
fn wait_total(node: &Node, link: &str, task: Task, wanted: f64) -> Result<f64> {
    let labels = format!(r#"link="{link}",task="{}""#, task.name());
    let mut last = Err(anyhow!("the metric was not read"));
    let total = poll_until(LIMIT, POLL, || {
        last = node.metric_with(METRIC, &labels);
        last.as_ref().ok().copied().filter(|total| *total >= wanted)
    });
    total.with_context(|| {
        format!("{METRIC}{{{labels}}} of {} did not reach {wanted} in {LIMIT:?}: {last:?}", node.name())
    })
}
