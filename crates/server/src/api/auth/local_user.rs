//! Decides which users of the machine a node without API keys admits.

use std::sync::Arc;

use operations::error::{ApiError, ApiResult};

const ROOT: u32 = 0;

/// The user who owns the client's socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    User(u32),
    /// The lookup has failed for this reason.
    Unknown(Arc<str>),
}

/// Admits the node's own user and root, who can both read its data directory anyway.
pub(super) fn admit(own_user: u32, owner: Option<&Owner>) -> ApiResult<()> {
    let (problem, alternative) = match owner {
        Some(&Owner::User(user)) if user == own_user || user == ROOT => return Ok(()),
        Some(Owner::User(user)) => {
            (format!("the request comes from uid {user}"), "send it as an admitted user, or ")
        }
        Some(Owner::Unknown(cause)) => (format!("it cannot tell who sent the request ({cause})"), ""),
        None => ("it cannot tell who sent the request".to_owned(), ""),
    };
    Err(ApiError::forbidden(format!(
        "this node has no API keys, so it admits only its own user (uid {own_user}) and root, but {problem}; \
         {alternative}create a key with 'lockstep api-key create' and start the node with --api-keys-file"
    )))
}
