//! Says that a promotion blocks the producers, because that is an outage until somebody ends it.

use std::sync::{Arc, Mutex, PoisonError};

use api_model::text::printable;
use api_model::{LinkOperationRow, OperationSummary};
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use crate::output::print_message;

/// Returns a line for the operator, if the operation blocks writes.
pub fn notice(link: &str, destination: &str, operation: &OperationSummary) -> Option<String> {
    let timeout = operation
        .cancels_at
        .as_ref()
        .map(|time| format!(" Its timeout ends {}.", crate::times::when(time)))
        .unwrap_or_default();
    let noun = if operation.wave { "a wave" } else { "the promotion" };
    let (state, verb) =
        if operation.is_block_pending { ("being blocked", "will refuse") } else { ("blocked", "refuses") };
    let block = format!("{noun} of link '{link}' {verb} writes at its source");
    let notice = match operation.stops_are_final {
        true => format!("Production moves to '{destination}': {block}, and can no longer be cancelled."),
        false => format!(
            "Production is {state}: {block}.{timeout} To allow them again before the mirrors stop, run: \
             lockstep link promote {link} --cluster {destination} --cancel"
        ),
    };
    operation.blocks_writes.then(|| printable(&notice))
}

/// The message for Ctrl-C, which follows the operation's progress.
#[derive(Clone, Default)]
pub(super) struct InterruptNotice(Arc<Mutex<String>>);

impl InterruptNotice {
    pub fn update(&self, link: &str, row: &LinkOperationRow) {
        let mut sentences = vec!["The operation continues.".to_owned()];
        sentences.extend(row.stop_notice.as_deref().map(printable));
        sentences.extend(notice(link, &row.destination_cluster, &row.operation));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = sentences.join(" ");
    }

    pub fn text(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Prints the latest message at Ctrl-C. The signal then ends the process as usual.
    pub fn print_at_interrupt(&self) {
        // Without the handler, the operator has still seen the notice at the start of the wait.
        let Ok(mut signals) = Signals::new([SIGINT]) else { return };
        let notice = self.clone();
        std::thread::spawn(move || {
            for signal in &mut signals {
                print_message(&notice.text());
                // This fails only for an unknown signal.
                let _ = emulate_default_handler(signal);
            }
        });
    }
}
