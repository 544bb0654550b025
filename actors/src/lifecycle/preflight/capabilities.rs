//! Refuses a mirror that its clusters cannot make exact, and names the capability that is missing.

use std::ops::Range;

use catalog::{Capabilities, Capability, Catalog, Link};
use data_path::clusters::{capabilities, gap_sample};
use data_path::config::link::GapFill;
use data_path::config::topic;
use kafka::{Client, TopicMetadata};

use super::{MirrorPlan, PreflightError, unreachable};

const USE_FILLER_RECORDS: &str = "To fill them with empty records that consumers see, set gap.fill=record.";

/// The capabilities of a link's destination, with its registered name.
pub(super) struct Destination<'a> {
    pub name: &'a str,
    pub capabilities: Capabilities,
}

/// Refuses a link whose clusters are known to be unfit for their roles.
///
/// # Errors
/// Returns [`PreflightError::MissingCapability`].
pub fn check_link(
    source: &Capabilities,
    destination: &Capabilities,
    name: &str,
) -> Result<(), PreflightError> {
    check_source(source)?;
    Destination { name, capabilities: destination.clone() }.require(&Capability::REQUIRED_OF_DESTINATION, "")
}

fn check_source(source: &Capabilities) -> Result<(), PreflightError> {
    let lacking = source.first_lacking(&Capability::REQUIRED_OF_SOURCE);
    let message = lacking.and_then(|lacking| source.explain("the source", lacking));
    message.map_or(Ok(()), |message| Err(PreflightError::MissingCapability(message)))
}

/// Returns the current capabilities of a link's source, if it can be one.
pub(super) async fn read_source(
    client: &Client,
    catalog: &Catalog,
    link: &Link,
) -> Result<Capabilities, PreflightError> {
    let id = &link.source_cluster_id;
    let read = capabilities::read_identified(client, id, catalog.capabilities_of(id)).await;
    let read = read.map_err(|error| unreachable(&format!("the source of link '{}'", link.name), &error))?;
    check_source(&read).map(|()| read)
}

impl<'a> Destination<'a> {
    /// Returns the current capabilities of a link's destination, if it can be one.
    pub async fn read(client: &Client, known: &Capabilities, link: &'a Link) -> Result<Self, PreflightError> {
        let name = &*link.destination;
        let read = capabilities::read_identified(client, &link.destination_cluster_id, known).await;
        let capabilities = read.map_err(|error| unreachable(&format!("cluster '{name}'"), &error))?;
        if capabilities.needs_trial() && !capabilities.offers_apache_kafka_requests() {
            return Err(PreflightError::MissingCapability(format!(
                "cluster '{name}' lacks requests of Apache Kafka and has not been tried. Run 'lockstep doctor \
                 --cluster {name} --trial'."
            )));
        }
        let destination = Self { name, capabilities };
        destination.require(&Capability::REQUIRED_OF_DESTINATION, "")?;
        Ok(destination)
    }

    /// Fails if one of the capabilities is missing. `context` has sentences on why it is needed and what to do.
    fn require(&self, needed: &[Capability], context: &str) -> Result<(), PreflightError> {
        let lacking = self.capabilities.first_lacking(needed);
        let Some(cause) = lacking.and_then(|lacking| self.capabilities.explain("the destination", lacking))
        else {
            return Ok(());
        };
        Err(PreflightError::MissingCapability(format!(
            "{} If the cluster has changed, run 'lockstep doctor --cluster {} --trial'.",
            format!("{cause}. {context}").trim_end(),
            self.name
        )))
    }

    fn require_markers(&self, context: &str) -> Result<(), PreflightError> {
        self.require(
            self.capabilities.marker_obstacle().as_slice(),
            &format!("{context} {USE_FILLER_RECORDS}"),
        )
    }

    /// Checks a plan whose gaps are filled by `method`. The plan must have a gap sample if markers are ruled out.
    pub fn check_plan(&self, plan: &MirrorPlan, method: GapFill) -> Result<(), PreflightError> {
        let is_compacted = topic::is_compacted(&plan.topic_configs);
        let uses_markers = method.uses_markers(is_compacted);
        if method == GapFill::Cleaner && is_compacted {
            self.require(&[Capability::CleanerFill], "Choose another value of gap.fill.")?;
        }
        if plan.adoption().is_some() || plan.continues_empty_topic() {
            self.require(&[Capability::AnyFirstSequence], "Choose another name for the mirror.")?;
        }
        let longest = plan.offsets_to_fill().enumerate().max_by_key(|(_, offsets)| *offsets);
        if let Some((partition, offsets @ 1..)) = longest {
            let context =
                format!("Partition {partition} has {offsets} offsets to fill before its first record.");
            let is_new = plan.adoption().is_none();
            if is_new && topic::can_trim(&plan.topic_configs) {
                self.require(&[Capability::DeleteRecords], &context)?;
            } else if is_new && offsets > plan.markers_max {
                self.require(&[Capability::DeleteRecords, Capability::AlterConfigs], &context)?;
            } else if uses_markers {
                self.require_markers(&context)?;
            }
        }
        match plan.gaps.filter(|found| uses_markers && found.gaps > 0) {
            Some(found) => self.require_markers(&format!("The topic has about {} gaps.", found.gaps)),
            None => Ok(()),
        }
    }

    pub fn check_reversal(&self) -> Result<(), PreflightError> {
        self.require(&[Capability::AnyFirstSequence], "")
    }

    /// A restore deletes the topic, so it must not begin unless the new mirror can be completed.
    pub fn check_restore(&self, has_prefix: bool) -> Result<(), PreflightError> {
        self.require(&[Capability::DeleteTopics], "")?;
        if has_prefix {
            self.require(&[Capability::DeleteRecords], "The topic to copy does not start at offset 0.")?;
        }
        Ok(())
    }

    /// Returns true if `method` needs markers for a gap, and the cluster takes none.
    pub fn cannot_fill(&self, method: GapFill) -> bool {
        matches!(method, GapFill::Control | GapFill::FirstCopy)
            && self.capabilities.marker_obstacle().is_some()
    }

    /// Samples the offsets `to_copy` of a topic in the cluster `at`, and refuses the topic if they have gaps.
    pub async fn sample_gaps(
        &self,
        (client, at): (&Client, &str),
        (name, topic): (&str, &TopicMetadata),
        to_copy: Vec<Range<i64>>,
        link: &Link,
    ) -> Result<(), PreflightError> {
        let sample = gap_sample::complete_estimate(client, name, topic, to_copy, 1).await;
        match sample.map_err(|error| unreachable(&format!("cluster '{at}'"), &error))? {
            Some(found) if found.gaps > 0 => {
                self.refuse_gaps(&format!("has about {} gaps", found.gaps), link)
            }
            _ => Ok(()),
        }
    }

    /// Refuses a failback, a revert or a rescue that would stop at a gap. `link` is the one that the operator has named.
    pub fn refuse_gaps(&self, gaps: &str, link: &Link) -> Result<(), PreflightError> {
        let context = format!(
            "The topic to copy {gaps}. To fill gaps with empty records that consumers see, run 'lockstep link update {} \
             --cluster {} --config gap.fill=record', and repeat the command. A reverse link that exists \
             already needs the key itself.",
            link.name, link.destination
        );
        self.require(self.capabilities.marker_obstacle().as_slice(), &context)
    }
}

#[cfg(test)]
mod tests {
    use catalog::capabilities::Support;
    use data_path::config::fill_rates::{GapCounts, GapEstimate};

    use super::*;
    use crate::lifecycle::start_offset::SourceLog;

    fn without(lacking: Capability) -> Destination<'static> {
        let support = [(lacking, Support::NotOffered("absent".into()))].into();
        Destination { name: "west", capabilities: Capabilities { support, ..Capabilities::default() } }
    }

    #[test]
    fn a_mirror_is_refused_only_for_a_capability_that_its_topic_needs() {
        use Capability::*;
        use GapFill::{Cleaner, Control, Record};
        let markers = [ProducerState, LogEndOffsets, Transactions, Markers];
        for (policy, first_offset, gap, method, needed) in [
            ("delete", 0, 0, Control, &[][..]),
            ("delete", 5, 0, Control, &[DeleteRecords]),
            ("delete", 0, 1, Control, &markers),
            ("delete", 0, 1, Cleaner, &markers),
            ("delete", 0, 1, Record, &[]),
            ("compact", 5, 0, Control, &markers),
            ("compact", 11, 0, Control, &[DeleteRecords, AlterConfigs]),
            ("compact", 0, 1, Cleaner, &[CleanerFill]),
        ] {
            let plan = MirrorPlan {
                topic_configs: [(topic::POLICY.into(), policy.into())].into(),
                source_logs: vec![SourceLog { start_offset: 0, end_offset: 20, first_offset }],
                markers_max: 10,
                gaps: Some(GapEstimate::new([GapCounts::of_gap(gap)], 1)),
                ..MirrorPlan::default()
            };
            for lacking in Capability::ALL {
                let refusal = without(lacking).check_plan(&plan, method).err();
                let names_it = refusal.map(|error| error.to_string().contains(lacking.name()));
                assert_eq!(
                    names_it,
                    needed.contains(&lacking).then_some(true),
                    "{lacking:?} {method:?} {plan:?}"
                );
            }
        }
    }

    #[test]
    fn no_topic_is_deleted_for_a_restore_that_could_not_be_completed() {
        assert!(without(Capability::DeleteRecords).check_restore(true).is_err());
        assert!(without(Capability::DeleteRecords).check_restore(false).is_ok());
        assert!(without(Capability::Markers).cannot_fill(GapFill::Control));
        assert!(!without(Capability::Markers).cannot_fill(GapFill::Record));
    }
}
