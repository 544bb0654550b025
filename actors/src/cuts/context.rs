//! What the parts of the task share.

use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::CutStep;
use catalog::{Action, Link, LinkId};
use data_path::pipeline::Pipeline;
use data_path::support::catalog_port::CatalogPort;
use kafka::Client;
use parking_lot::Mutex;
use tokio::time::Instant;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Context {
    pub link: LinkId,
    pub catalog: Arc<dyn CatalogPort>,
    pub pipeline: Arc<Pipeline>,
    /// The clients have their own connections. A sweep that waits behind another request widens the bounds of the counts.
    pub source: Client,
    pub destination: Client,
    pub producer: Client,
    pub progress: Mutex<Progress>,
}

pub struct Progress {
    /// The time of the last seal, or the time since which one is due.
    pub since: Instant,
    /// The last reason why a term ended or a round gave no cut.
    pub failure: Option<String>,
    /// What the current round waits for.
    pub wait: Option<String>,
    /// The last open transaction for which the term has waited, and the time at which it was still open.
    pub transaction: Option<(String, Instant)>,
}

impl Progress {
    pub fn new() -> Self {
        Self { since: Instant::now(), failure: None, wait: None, transaction: None }
    }

    pub fn wait_for_transaction(&mut self, description: String) {
        self.wait = None;
        self.transaction = Some((description, Instant::now()));
    }
}

impl Context {
    pub fn new(link: LinkId, catalog: Arc<dyn CatalogPort>, pipeline: Arc<Pipeline>) -> Self {
        let clusters = pipeline.clusters();
        let [source, destination, producer] =
            [clusters.source(), clusters.destination(), clusters.destination()]
                .map(|client| client.with_own_connections(REQUEST_TIMEOUT));
        Self { link, catalog, pipeline, source, destination, producer, progress: Mutex::new(Progress::new()) }
    }

    /// Returns the link as this node has applied it. A deleted link is empty.
    pub fn link(&self) -> Arc<Link> {
        self.catalog.applied().catalog.links.get(&self.link).cloned().unwrap_or_default()
    }

    /// Waits until the applied link meets the condition.
    pub async fn wait_for(&self, condition: impl Fn(&Link) -> bool) {
        let mut watch = self.catalog.watch();
        loop {
            // The condition may read the catalog too. Under this borrow, that would deadlock with a waiting writer.
            let link = watch.borrow_and_update().catalog.links.get(&self.link).cloned();
            if link.is_some_and(|link| condition(&link)) {
                return;
            }
            if watch.changed().await.is_err() {
                // Consensus has stopped, and the node exits.
                std::future::pending::<()>().await;
            }
        }
    }

    pub async fn submit(&self, term: u64, step: CutStep) -> Result<(), String> {
        let action = Action::AdvanceCuts { link: self.link.clone(), term, step };
        self.catalog.submit(action).await.map(drop).map_err(|error| format!("the catalog: {error}"))
    }

    /// Takes mirrors out of the cut, and returns the reason. If that fails, the next term finds the same cause.
    pub async fn release(&self, term: u64, topics: Vec<Arc<str>>, reason: String) -> String {
        let mirrors = topics.len();
        if self.submit(term, CutStep::Release { topics, reason: reason.as_str().into() }).await.is_ok() {
            tracing::warn!(link = %self.link().name, mirrors, "mirrors have left the link's cut, because {reason}");
        }
        reason
    }
}
