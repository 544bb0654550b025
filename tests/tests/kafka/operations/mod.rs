//! Tests of what an operator looks at: alerts, the dashboard and the terminal. They use the embedded cluster.

mod check;
pub(crate) mod embedded;
mod monitoring;
mod node_process;
mod parallel_links;
mod terminal;
mod waves;
mod whole_link;
