//! Collects the trace of a run, with one line per event: simulated time, host and message.
//!
//! The trace holds Lockstep's logs and the simulation's own observations. To keep runs comparable, no line
//! may contain an actor id, a memory address or the real time.

pub(crate) mod coverage;
mod declared_marks;
pub(crate) mod fillers;
pub(crate) mod handovers;
pub(crate) mod marks;
pub(crate) mod status_changes;

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::env::time::SimTime;

/// Crates whose logs belong to the trace. Libraries' do not: openraft logs the machine's time.
const TRACED_CRATES: [&str; 13] = [
    "actors",
    "assessment",
    "broker",
    "catalog",
    "consensus",
    "data_path",
    "kafka",
    "offset_rules",
    "operations",
    "peers",
    "relay",
    "server",
    "sim",
];

/// turmoil runs each host inside a span of this name.
const HOST_SPAN: &str = "node";

#[derive(Clone)]
pub struct Trace(Arc<Inner>);

struct Inner {
    time: SimTime,
    /// The lines that have not been printed yet.
    text: Mutex<String>,
    /// The coverage marks in the trace, with their fields. Each is written only once.
    marks: Mutex<BTreeSet<String>>,
    hosts: Mutex<Vec<String>>,
    /// The current host's index in `hosts` plus one, or 0 outside any host.
    host: AtomicU64,
}

impl Trace {
    fn new(time: SimTime) -> Self {
        Self(Arc::new(Inner {
            time,
            text: Mutex::default(),
            marks: Mutex::default(),
            hosts: Mutex::default(),
            host: AtomicU64::new(0),
        }))
    }

    /// Sends all further logs of this process to the trace.
    ///
    /// # Errors
    /// Returns an error if a global subscriber is already set.
    pub fn install(time: SimTime) -> anyhow::Result<Self> {
        let trace = Self::new(time);
        tracing::subscriber::set_global_default(trace.clone())?;
        Ok(trace)
    }

    /// Returns the lines since the last call.
    pub fn take(&self) -> String {
        std::mem::take(&mut self.0.text.lock())
    }

    fn host(&self) -> String {
        let host = self.0.host.load(Ordering::Relaxed) as usize;
        let name = host.checked_sub(1).and_then(|place| self.0.hosts.lock().get(place).cloned());
        name.unwrap_or_else(|| "-".to_owned())
    }
}

impl Subscriber for Trace {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        if metadata.is_span() {
            return metadata.name() == HOST_SPAN && metadata.target().starts_with("turmoil");
        }
        let origin = metadata.target().split("::").next().unwrap_or_default();
        let is_mark = metadata.fields().field("mark").is_some();
        TRACED_CRATES.contains(&origin) && (is_mark || *metadata.level() <= Level::DEBUG)
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let mut name = Fields::default();
        attributes.record(&mut name);
        let mut hosts = self.0.hosts.lock();
        let place = hosts.iter().position(|host| *host == name.message).unwrap_or_else(|| {
            hosts.push(name.message);
            hosts.len() - 1
        });
        Id::from_u64(place as u64 + 1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        if let Some(mark) = &fields.mark {
            if !self.0.marks.lock().insert(format!("{mark}{}", fields.others)) {
                return;
            }
            fields.message = format!("{}{mark}", coverage::MARK_PREFIX);
        }
        let (metadata, at) = (event.metadata(), self.0.time.elapsed());
        let level =
            if *metadata.level() <= Level::WARN { format!("{} ", metadata.level()) } else { String::new() };
        let target = metadata.target().split("::").next().unwrap_or_default();
        let host = self.host();
        let Fields { message, others, .. } = fields;
        let line = format!("{:>12.6} {host:<8} {target}: {level}{message}{others}\n", at.as_secs_f64());
        self.0.text.lock().push_str(&line);
    }

    fn enter(&self, span: &Id) {
        self.0.host.store(span.into_u64(), Ordering::Relaxed);
    }

    fn exit(&self, _: &Id) {
        self.0.host.store(0, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Fields {
    /// The message of an event, or the name of a host's span.
    message: String,
    mark: Option<String>,
    others: String,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a String never fails.
        let _ = match field.name() {
            "message" | "name" => write!(self.message, "{value:?}"),
            "mark" => write!(self.mark.get_or_insert_default(), "{value:?}"),
            name => write!(self.others, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_traced_once_and_counted() {
        let trace = Trace::new(SimTime::default());
        tracing::subscriber::with_default(trace.clone(), || {
            for _ in 0..2 {
                tracing::trace!(mark = "acl-changed", verb = "created");
                tracing::trace!("other events at this level are left out");
            }
        });
        let text = trace.take();
        assert_eq!(text.lines().count(), 1, "{text}");
        let mut coverage = coverage::Coverage::default();
        coverage.add(&text);
        assert!(coverage.to_string().contains(" 100  acl-changed verb=created\n"), "{coverage}");
    }
}
