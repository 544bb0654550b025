//! Measures the latency of 2,000 sequential submits. The data directory defaults to a temporary one.
//!
//! Run it with `cargo run --release -p consensus --example submit_latency [DATA_DIR]`.

use std::time::{Duration, Instant};

use catalog::command::NodeDescription;
use catalog::{Action, NodeId};
use consensus::{Consensus, Options};

const SUBMITS: usize = 2_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let temporary = tempfile::tempdir()?;
    let dir = std::env::args_os().nth(1).map_or_else(|| temporary.path().to_owned(), Into::into);
    let started = Instant::now();
    let consensus = Consensus::bootstrap(Options::new(dir, "latency")).await?;
    println!("leader after {:?}", started.elapsed());
    let mut latencies = Vec::with_capacity(SUBMITS);
    for n in 0..SUBMITS {
        let start = Instant::now();
        let name = format!("n{n}").into();
        let description =
            NodeDescription { name, address: None, level: catalog::fleet::LEVEL, version: "0".into() };
        consensus.submit(Action::RecordStart { node: NodeId(1), description }).await?;
        latencies.push(start.elapsed());
    }
    latencies.sort();
    let total: Duration = latencies.iter().sum();
    let percentile = |fraction: f64| latencies[(SUBMITS as f64 * fraction) as usize];
    println!(
        "{SUBMITS} submits: p50 {:?}, p99 {:?}, max {:?}, {:.0} a second",
        percentile(0.50),
        percentile(0.99),
        latencies[SUBMITS - 1],
        SUBMITS as f64 / total.as_secs_f64()
    );
    consensus.shutdown().await;
    Ok(())
}
