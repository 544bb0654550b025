//! Shows the progress of a link's first copy, and follows it for `--wait`.

use std::io::{self, IsTerminal};
use std::thread;
use std::time::{Duration, Instant};

use api_model::states::{LinkState, MirrorStatus};
use api_model::text::printable;
use api_model::{CopyProgress, LinkRow};
use clap::Args;

use crate::client::{Client, LinkName};
use crate::failure::Failure;
use crate::output::print_message;
use crate::terminal::progress::{ProgressBar, Share};

/// A copy can take hours, and each poll asks every node for the whole link.
const POLL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct CopyWait {
    /// Show a progress bar until the link's mirrors have finished their first copy (24h if no time is given)
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "24h", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
}

impl CopyWait {
    /// Waits until the link has at least `topics_min` mirrors, and each is copied or waits for `link prepare`.
    pub fn follow(&self, client: &Client, link: &LinkName, topics_min: u64) -> Result<(), Failure> {
        let Some(limit) = self.wait else { return Ok(()) };
        let hint = format!("run 'lockstep link describe {}' to see the link's risks", link.name);
        let started = Instant::now();
        let mut bar = ProgressBar::start();
        loop {
            let (done, doing) = match client.link(link) {
                Ok(row) => {
                    let progress = checked(&row).map_err(|why| Failure::new(why).hint(hint.clone()))?;
                    if progress.topics_copied + progress.topics_to_prepare >= progress.topics.max(topics_min)
                    {
                        print_message(&format!("Link '{}': {}.", link.name, progress.summary));
                        return Ok(());
                    }
                    // The caption continues a bar, which only a terminal gets.
                    match progress.topics >= topics_min && io::stderr().is_terminal() {
                        true => (Some(share(progress)), caption(progress)),
                        false => (None, progress.summary.clone()),
                    }
                }
                Err(why) if why.is_transient && started.elapsed() >= limit => {
                    return Err(crate::poll::unknown_outcome());
                }
                // A restarting node returns soon, and the copy continues without it.
                Err(why) if why.is_transient => (None, why.message),
                Err(why) => return Err(why),
            };
            if started.elapsed() >= limit {
                let message = format!(
                    "the copy has not finished within {} ({}). It continues in the background",
                    humantime::format_duration(limit),
                    printable(&doing)
                );
                return Err(Failure::new(message).hint(hint));
            }
            bar.show_or_log(done, &doing);
            thread::sleep(POLL);
        }
    }
}

/// Returns the progress, or the reason why waiting cannot succeed.
fn checked(row: &LinkRow) -> Result<&CopyProgress, String> {
    let progress = &row.copy_progress;
    if matches!(row.link_state, LinkState::Failed | LinkState::Paused) {
        return Err(format!("the link is {}", row.link_state));
    }
    if progress.topics == 0 && !row.topic_names.is_empty() {
        return Err("the link's mirrors have stopped".to_owned());
    }
    let mut states = row.category_counts.iter().map(|count| &count.state_category);
    match states.find(|state| matches!(state, MirrorStatus::Failed | MirrorStatus::Paused)) {
        Some(state) => Err(format!("a mirror is {state} ({})", printable(&progress.summary))),
        None => Ok(progress),
    }
}

fn share(progress: &CopyProgress) -> Share {
    Share { done: progress.percent.into(), total: 100 }
}

/// Returns the text after the bar. The percentage would otherwise read as the share of the copied topics.
fn caption(progress: &CopyProgress) -> String {
    match progress.topics_copied {
        0 => progress.summary.clone(),
        _ => format!("of the offsets in this copy; {}", progress.summary),
    }
}

/// Returns the line of `link describe` while a copy runs.
pub fn field(row: &LinkRow) -> Option<(&'static str, String)> {
    let progress = &row.copy_progress;
    progress.running.then(|| ("Copy", format!("{} {}", share(progress).bar(), caption(progress))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_reaches_no_node_promises_no_progress() {
        let client = Client::new(&["127.0.0.1:1".to_owned()]);
        let link = LinkName { name: "east-west".into(), destination: "west".into() };
        let failure = CopyWait { wait: Some(std::time::Duration::ZERO) }
            .follow(&client, &link, 1)
            .expect_err("no node");
        assert!(failure.message.contains("the outcome is unknown"), "{}", failure.message);
    }

    #[test]
    fn the_percentage_is_not_taken_for_the_share_of_the_topics() {
        let summary = "12 of 13 topics copied".to_owned();
        let progress = CopyProgress { topics: 13, topics_copied: 12, summary, ..CopyProgress::default() };
        assert_eq!(caption(&progress), "of the offsets in this copy; 12 of 13 topics copied");
    }
}
