//! The request metrics of a link.

use metrics::{Counter, Histogram, counter, histogram};

/// The latencies, sizes and counts of one link's requests.
#[derive(Clone)]
pub struct LinkMetrics {
    /// The time from a Fetch request to its response, including the time the broker waited for data.
    pub fetch_seconds: Histogram,
    pub produce_seconds: Histogram,
    /// The time from a batch's newest record timestamp to its acknowledgement, for the slowest batch of each
    /// request. For live records, this is the delay that a consumer of the mirror sees. For a backlog, it is
    /// the age of the records.
    pub end_to_end_seconds: Histogram,
    pub source_response_bytes: Counter,
    pub destination_response_bytes: Counter,
    /// The successful and the failed group offset commits at the destination.
    pub group_commits: Counter,
    pub group_commits_failed: Counter,
}

impl LinkMetrics {
    pub fn for_link(link: &str) -> Self {
        let labels = [("link", link.to_owned())];
        let group_commits = |result| counter!("lockstep_consumer_offset_commits_total", "link" => link.to_owned(), "result" => result);
        Self {
            fetch_seconds: histogram!("lockstep_fetch_seconds", &labels),
            produce_seconds: histogram!("lockstep_produce_seconds", &labels),
            end_to_end_seconds: histogram!("lockstep_end_to_end_seconds", &labels),
            source_response_bytes: counter!("lockstep_source_response_bytes_total", &labels),
            destination_response_bytes: counter!("lockstep_destination_response_bytes_total", &labels),
            group_commits: group_commits("committed"),
            group_commits_failed: group_commits("failed"),
        }
    }
}
