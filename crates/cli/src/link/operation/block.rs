//! Says that a promotion blocks the producers, because that is an outage until somebody ends it.

use api_model::OperationSummary;
use api_model::text::printable;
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
    let notice = format!(
        "Production is blocked: {noun} of link '{link}' refuses writes at its source.{timeout} To allow them \
         again before the mirrors stop, run: lockstep link promote {link} --cluster {destination} --cancel"
    );
    operation.blocks_writes.then(|| printable(&notice))
}

/// Prints the message at Ctrl-C. The signal then ends the process as usual.
pub(super) fn print_at_interrupt(message: String) {
    // Without the handler, the operator has still seen the notice at the start of the wait.
    let Ok(mut signals) = Signals::new([SIGINT]) else { return };
    std::thread::spawn(move || {
        for signal in &mut signals {
            print_message(&message);
            // This fails only for an unknown signal.
            let _ = emulate_default_handler(signal);
        }
    });
}
