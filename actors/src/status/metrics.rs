//! The counters of one mirror topic. Each owner creates its own handles. The registry identifies counters by
//! name and labels, so their values carry over.

use catalog::{Link, MirrorTopic};
use kafka::record::split::AppendPath;
use metrics::{Counter, counter};

use crate::pipeline::appender::AppendMetrics;
use crate::status::registry::FillerKind;

#[derive(Clone)]
pub struct MirrorMetrics {
    /// The counters for append queues that carry source batches.
    pub raw: AppendMetrics,
    /// The counters for append queues that fill a missing prefix. Those queues carry no source records.
    pub filler: AppendMetrics,
    pub foreign_writes: Counter,
    pub lost_to_retention: Counter,
}

impl MirrorMetrics {
    pub fn new(link: &Link, mirror: &MirrorTopic) -> Self {
        let labels = [
            ("link", link.name.to_string()),
            ("cluster", link.destination.to_string()),
            ("topic", mirror.name.to_string()),
        ];
        let with = |label: &'static str, value: &str| {
            let mut labels = labels.to_vec();
            labels.push((label, value.to_owned()));
            labels
        };
        let batches = |path| counter!("lockstep_mirror_batches_total", &with("path", path));
        let gaps = |filler: FillerKind| {
            counter!("lockstep_gap_offsets_filled_total", &with("strategy", filler.name()))
        };
        let fillers = |filler| (filler, gaps(filler));
        let raw = AppendMetrics {
            bytes: counter!("lockstep_mirror_bytes_total", &labels),
            records: counter!("lockstep_mirror_records_total", &labels),
            batches: [
                (AppendPath::Raw, "raw"),
                (AppendPath::Coalesced, "coalesced"),
                (AppendPath::Reencoded, "reencoded"),
                (AppendPath::Filler, "filler"),
            ]
            .map(|(path, name)| (path, batches(name)))
            .into(),
            markers: gaps(FillerKind::Control),
            fillers: fillers(FillerKind::Record),
        };
        Self {
            filler: AppendMetrics { fillers: fillers(FillerKind::Prefix), ..raw.clone() },
            raw,
            lost_to_retention: counter!("lockstep_retention_gap_records_total", &labels),
            foreign_writes: counter!("lockstep_foreign_write_total", &labels),
        }
    }
}
