//! Checks that nobody can read in a staging topic what its mirror refuses them (ADR 26).

use std::sync::Arc;

use access_rules::staging;
use kafka::authorizer::Authorizer;
use kafka::authorizer::inquiry::Usage;

use super::readers::list;
use crate::sync::context::LinkContext;

/// `topics` has the name of each mirror and of its staging topic. Returns the reason why one must not be staged.
///
/// # Errors
/// Returns a cause that a retry may overcome.
pub(crate) async fn exposure(
    context: &LinkContext,
    topics: &[(Arc<str>, Arc<str>)],
) -> Result<Option<String>, String> {
    let names = Vec::from_iter(topics.iter().flat_map(|(mirror, staging)| [&**mirror, &**staging]));
    let rules = (&context.locks.authorizers.destination, Usage::Writing);
    let listed =
        list(context.clusters.destination(), rules, &context.locks.probes.destination_acls, &names).await;
    // A destination that keeps its ACLs to itself has no read-only mirrors either, which its link reports.
    let Some(found) = listed.map_err(|error| format!("the destination: {error}"))? else { return Ok(None) };
    let destination = Authorizer::new(&found.rules, &found.acls);
    Ok(topics.iter().find_map(|(mirror, topic)| staging::exposure(&destination, mirror, topic)))
}
