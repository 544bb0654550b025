//! Shows the capabilities of clusters, and what they mean for a mirror.

use catalog::capabilities::Support;
use catalog::{Capabilities, Capability, Catalog, Link, MirrorStatus, MirrorTopic};

use crate::api::types::CapabilityRow;

pub fn rows(capabilities: &Capabilities) -> Vec<CapabilityRow> {
    let row = |(capability, support): (&Capability, &Support)| {
        let (state, detail) = match support {
            Support::Offered => ("OFFERED", None),
            Support::Confirmed => ("CONFIRMED", None),
            Support::NotOffered(evidence) | Support::FailedTrial(evidence) => {
                ("MISSING", Some(format!("{evidence}: {}", capability.consequence())))
            }
        };
        CapabilityRow { name: capability.name().to_owned(), state: state.to_owned(), detail }
    };
    capabilities.support.iter().map(row).collect()
}

pub(super) fn weaker_guarantees(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Vec<String> {
    if mirror.status == MirrorStatus::Stopped {
        return Vec::new();
    }
    actors::clusters::capabilities::weaker_guarantees(
        catalog.capabilities_of(&link.source_cluster_id),
        catalog.capabilities_of(&link.destination_cluster_id),
    )
}
