//! The node's Prometheus metrics and log setup. The server installs the metrics recorder and the logger at
//! startup. The `/metrics` route reads the gauges and process metrics on each scrape.

pub(crate) mod gauges;
mod log_escape;
mod log_filter;
mod log_writer;
pub(crate) mod process;
mod recorder;
pub(crate) mod table;
pub mod telemetry;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod upkeep;
#[cfg(test)]
mod view_tests;

pub use runtime::declared_metric::Metric;

pub use self::recorder::{DURATION_BUCKETS, Recorder};

/// The source and the settings of `/metrics`.
#[derive(Clone)]
pub struct Exporter {
    pub recorder: Recorder,
    /// False if `/metrics` leaves out the series that have a `partition` label.
    pub partition_metrics: bool,
    /// False if `/metrics` leaves the fleet-wide series of each topic to the Raft leader.
    pub fleet_metrics: bool,
}

impl Exporter {
    /// Returns an exporter whose recorder is not installed, so that several nodes can run in one process.
    pub fn gauges_only() -> Self {
        Self { recorder: Recorder::default(), partition_metrics: true, fleet_metrics: true }
    }
}

/// Returns every metric that `/metrics` can show, sorted by name.
pub fn all() -> Vec<Metric> {
    let mut all = [peers::metrics::ALL, data_path::support::metric_table::ALL, table::ALL].concat();
    all.sort_by_key(|metric| metric.name);
    all
}
