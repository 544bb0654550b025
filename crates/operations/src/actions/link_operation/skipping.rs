//! Leaves topics out of one promotion or failback.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::names::check_topic;
use catalog::link_operation::OperationRequest;
use catalog::risks::NAMES_MAX;

use crate::error::{ApiError, ApiResult};

const FIELD: &str = "skip_topics";
/// A risk names more topics than this, so a topic that is not skipped always has a name with which to refuse the plan.
const SKIPPED_MAX: usize = NAMES_MAX - 1;

pub fn parse(names: &[String]) -> ApiResult<BTreeSet<Arc<str>>> {
    if names.len() > SKIPPED_MAX {
        let message = format!("has more than {SKIPPED_MAX} names; exclude the topics in the link's filters");
        return Err(ApiError::invalid(FIELD, message));
    }
    for name in names {
        check_topic(FIELD, name)?;
    }
    Ok(names.iter().map(|name| name.as_str().into()).collect())
}

/// Returns the plain request if nothing is skipped.
pub fn request(request: OperationRequest, topics: BTreeSet<Arc<str>>) -> OperationRequest {
    if topics.is_empty() {
        request
    } else {
        OperationRequest::Skipping { topics, request: Box::new(request) }
    }
}
