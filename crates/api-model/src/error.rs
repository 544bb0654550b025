//! The error codes of the API, and the error of a validation.

use std::fmt::Display;

pub const INVALID: u32 = 40_002;
pub const NO_TOPIC: u32 = 40_403;
pub const NO_LINK: u32 = 40_404;
pub const EXISTS: u32 = 40_902;
/// The object to delete is still stopping. The caller can repeat the request.
pub const STILL_STOPPING: u32 = 40_903;
/// The change may have been applied, or may still be applied. Any other 503 means that nothing was changed.
pub const IN_DOUBT: u32 = 50_301;
/// The error code of the response to a plain HTTP request on a TLS port.
pub const PLAIN_HTTP: u32 = 40_097;

/// The reason why a request is invalid. A node responds to it with the code [`INVALID`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidRequest {
    /// One line for each problem.
    pub message: String,
}

impl InvalidRequest {
    pub fn field(field: &str, problem: impl Display) -> Self {
        Self { message: format!("{field}: {problem}") }
    }
}
