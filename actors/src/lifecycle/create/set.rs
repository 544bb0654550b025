//! What the steps for a whole set of mirrors share.

use kafka::{Error, Metadata};

use super::SetupError;
use super::state::SetUp;
use crate::sync::context::LinkContext;

/// The result for each mirror in the order of the set, or an error that concerns all of them.
pub(super) type SetResult = Result<Vec<Result<(), SetupError>>, SetupError>;

pub(super) async fn source_metadata(context: &LinkContext, set: &[SetUp]) -> Result<Metadata, SetupError> {
    let mut names: Vec<&str> = set.iter().map(|set_up| &*set_up.mirror.source_topic).collect();
    // Several mirrors can have the same source.
    names.sort_unstable();
    names.dedup();
    context.clusters.source().metadata(Some(&names)).await.map_err(SetupError::at_source)
}

pub(super) async fn destination_metadata(context: &LinkContext, set: &[SetUp]) -> Result<Metadata, Error> {
    let names: Vec<&str> = set.iter().map(|set_up| &*set_up.mirror.name).collect();
    context.clusters.destination().metadata(Some(&names)).await
}
