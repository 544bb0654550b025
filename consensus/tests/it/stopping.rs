//! Tests that a node logs no error when it shuts down.

use std::fmt::Write;
use std::sync::{Arc, Mutex};

use tokio::time::sleep;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::support::fleet::{Fleet, MS};
use crate::support::{SECOND, action};

/// Collects logged errors, except those that running nodes log about an unreachable peer.
#[derive(Clone, Default)]
struct ErrorCollector(Arc<Mutex<Vec<String>>>);

impl Subscriber for ErrorCollector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR && !metadata.target().starts_with("openraft::replication")
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = LogLine(event.metadata().target().to_owned());
        event.record(&mut line);
        if !line.0.contains("error=Unreachable node") {
            self.0.lock().expect("no panic while held").push(line.0);
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

struct LogLine(String);

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        write!(self.0, " {field}={value:?}").expect("memory");
    }
}

/// The test includes commands in flight, and the last nodes to stop, which no longer have a quorum.
#[tokio::test(start_paused = true)]
async fn a_stop_logs_no_error() {
    let errors = ErrorCollector::default();
    let _log = tracing::subscriber::set_default(errors.clone());
    for seed in 0..10 {
        let fleet = Fleet::of(3, seed).await;
        for node in fleet.running() {
            let node = node.clone();
            tokio::spawn(async move {
                for n in 0.. {
                    let _ = node.submit(action(n)).await;
                    if node.read().await.is_err() && node.status().stopped.is_some() {
                        return;
                    }
                    sleep(MS).await;
                }
            });
        }
        sleep(SECOND).await;
        for node in &fleet.nodes {
            node.get().shutdown().await;
            sleep(if seed % 2 == 0 { 50 * MS } else { 2 * SECOND }).await;
        }
        assert_eq!(*errors.0.lock().expect("no panic while held"), Vec::<String>::new(), "seed {seed}");
    }
}
