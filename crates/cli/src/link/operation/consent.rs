//! Starts a failback or revert once the operator has saved or given up the records that it deletes.

use std::path::PathBuf;

use api_model::OperationState;
use api_model::text::counted;

use super::export::{Counted, save_and_start};
use super::{Invocation, print};
use crate::client::{ExportSide, LinkOperation};
use crate::failure::Failure;
use crate::output::{self, print_message};
use crate::record_export::RecordExport;

const NEEDS_CONSENT: &str = "Pass --export DIR to save those records first, or --discard to lose them.";

pub(super) struct Consent<'a> {
    pub export: Option<PathBuf>,
    pub discard: bool,
    pub side: ExportSide<'a>,
}

impl Invocation<'_> {
    /// `request` returns the operation with consent for the counted offsets.
    pub(super) fn delete_with_consent(
        mut self,
        consent: Consent<'_>,
        request: impl Fn(Counted) -> LinkOperation,
    ) -> Result<(), Failure> {
        let Consent { export, discard, side } = consent;
        let client = self.client;
        let planned = request(Counted::new());
        let mut plan = client.plan_operation(&self.link, &planned)?;
        let lacks_consent = !plan.deletions.is_empty() && export.is_none() && !discard;
        if self.ends_with(&plan) {
            if plan.deletions.is_empty() || plan.operation.state == OperationState::Refused {
                return self.finish(&plan);
            }
            let notes = &mut plan.body.next_steps;
            notes.extend(
                export.map(|directory| format!("Would export the records to {}.", directory.display())),
            );
            notes.extend(lacks_consent.then(|| NEEDS_CONSENT.to_owned()));
            return self.finish(&plan);
        }
        if lacks_consent {
            print(&self.report.plan(&plan));
            output::show(self.format, &plan.json, String::new)?;
            return Err(Failure::usage(format!(
                "nothing was changed, because the {} would delete records that only cluster '{}' holds. {NEEDS_CONSENT}",
                plan.operation.kind.name().to_lowercase(),
                plan.overwritten_cluster()
            )));
        }
        self.confirm(&planned, &plan)?;
        let Some(directory) = export else { return self.start(&planned) };
        // Only the count behind the write block is final.
        if let LinkOperation::Failback(body) = &planned
            && body.block_writes
        {
            let block = LinkOperation::Failback(api_model::FailBackLink { block_only: true, ..body.clone() });
            plan = client.start_operation(&self.link, &block)?;
            if self.ends_with(&plan) {
                print(&[format!(
                    "The write block on '{}' stays until a failback or a revert.",
                    plan.source_cluster
                )]);
                return self.finish(&plan);
            }
        }
        if plan.deletions.is_empty() {
            return self.start(&planned);
        }
        let link = &self.link;
        let export = RecordExport { client, link, side };
        let row = save_and_start(
            plan.body.deletions,
            |topics| {
                let records = export.write_directory(topics, &directory)?;
                print_message(&format!(
                    "Exported {} to {}.",
                    counted(records, "record"),
                    directory.display()
                ));
                if (records as i64) < topics.iter().map(|topic| topic.offsets).sum::<i64>() {
                    print_message("The other offsets held transaction markers or compacted records.");
                }
                Ok(())
            },
            |counted_offsets| client.start_operation(link, &request(counted_offsets)),
            || Ok(client.plan_operation(link, &planned)?.body.deletions),
        )?;
        self.follow(row)
    }
}
