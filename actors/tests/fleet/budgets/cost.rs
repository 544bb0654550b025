//! The cost of a phase, and its budget for three nodes, single brokers and up to 600 topics.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use broker::ApiKey;

use super::wire::TrafficByApi;

#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub requests: usize,
    pub requests_per_topic: usize,
    pub rows_per_topic: usize,
    pub reads_per_offset: usize,
    pub entries: usize,
}

impl Budget {
    /// Every phase gets this budget for each minute that it lasts, in addition to its own.
    const IDLE_MINUTE: Self = Self {
        requests: 1_000,
        requests_per_topic: 0,
        // The delay of deletions reads the log starts of both partitions six times.
        rows_per_topic: 200 + 2 * 6,
        reads_per_offset: 100,
        entries: 12,
    };
    pub const IDLE: Self =
        Self { requests: 0, requests_per_topic: 0, rows_per_topic: 0, reads_per_offset: 0, entries: 0 };
    pub const PROTECT: Self =
        Self { requests: 300, requests_per_topic: 3, rows_per_topic: 40, reads_per_offset: 10, entries: 40 };
    pub const PROMOTE: Self =
        Self { requests: 300, requests_per_topic: 1, rows_per_topic: 80, reads_per_offset: 10, entries: 30 };
    /// A failback also rewrites the recovery records of both links three times, with 15 requests for each write,
    /// and the reverse link begins its history of positions.
    pub const FAILBACK: Self =
        Self { requests: Self::PROTECT.requests + (2 * 3 + 1) * 15, rows_per_topic: 60, ..Self::PROTECT };
    /// A topic that needs a fence takes three more requests.
    pub const FAILOVER: Self = Self { rows_per_topic: 40, ..Self::PROMOTE };
}

pub struct Cost {
    pub elapsed: Duration,
    pub east: TrafficByApi,
    pub west: TrafficByApi,
    /// The number of Raft entries.
    pub entries: usize,
    /// The same entries by the name of their first command.
    pub commands: BTreeMap<String, usize>,
    pub topics: usize,
    pub committed_offsets: usize,
}

impl Cost {
    pub fn requests(&self) -> usize {
        self.east.values().chain(self.west.values()).map(|traffic| traffic.requests).sum()
    }

    pub fn requests_of(&self, api: ApiKey) -> usize {
        [&self.east, &self.west]
            .iter()
            .filter_map(|side| side.get(&(api as i16)))
            .map(|traffic| traffic.requests)
            .sum()
    }

    /// Returns how often a response other than OffsetFetch has named a topic.
    pub fn rows(&self) -> usize {
        self.east.values().chain(self.west.values()).map(|traffic| traffic.rows).sum::<usize>()
            - self.offset_reads()
    }

    /// Returns the number of committed offsets that both clusters have returned. Each topic has one partition.
    pub fn offset_reads(&self) -> usize {
        let api = ApiKey::OffsetFetch as i16;
        [&self.east, &self.west].iter().filter_map(|side| side.get(&api)).map(|traffic| traffic.rows).sum()
    }

    #[track_caller]
    pub fn assert_within(&self, budget: Budget) {
        println!("{self}");
        let minutes = self.elapsed.as_secs_f64() / 60.0;
        let mut excesses = Vec::new();
        let mut check = |name: &str, used: usize, limit_of: &dyn Fn(Budget) -> usize| {
            let limit = limit_of(budget) + (limit_of(Budget::IDLE_MINUTE) as f64 * minutes) as usize;
            println!("  {name}: {used} of {limit}");
            if used > limit {
                excesses.push(format!("{used} {name} exceed the budget of {limit}"));
            }
        };
        check("requests", self.requests(), &|budget| {
            budget.requests + budget.requests_per_topic * self.topics
        });
        check("rows", self.rows(), &|budget| budget.rows_per_topic * self.topics);
        check("reads of offsets", self.offset_reads(), &|budget| {
            budget.reads_per_offset * self.committed_offsets
        });
        check("Raft entries", self.entries, &|budget| budget.entries);
        assert!(excesses.is_empty(), "{}", excesses.join("; "));
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:.1?}: {} requests, {} rows for each topic, {} reads of each offset, {} Raft entries",
            self.elapsed,
            self.requests(),
            self.rows() / self.topics.max(1),
            self.offset_reads() / self.committed_offsets.max(1),
            self.entries
        )?;
        for (cluster, by_api) in [("east", &self.east), ("west", &self.west)] {
            write!(f, "  {cluster}, requests/rows:")?;
            for (api, traffic) in by_api {
                let api = ApiKey::try_from(*api).expect("an API key");
                write!(f, " {api:?} {}/{}", traffic.requests, traffic.rows)?;
            }
            writeln!(f)?;
        }
        writeln!(f, "  entries: {:?}", self.commands)
    }
}
