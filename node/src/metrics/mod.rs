//! The node's Prometheus metrics and log setup. The server installs the metrics recorder and the logger at
//! startup. The `/metrics` route reads the gauges and process metrics on each scrape.

pub(crate) mod gauges;
pub(crate) mod process;
pub(crate) mod telemetry;
