//! Reads secrets on a blocking thread, with a timeout.

use std::time::Duration;

use crate::config::ConfigError;

/// The timeout for reading secrets. They are expected on a local disk, and a hanging network file system must
/// not block a dial.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `work`, which may block on the file system.
///
/// # Errors
/// Returns the error of `work`, or an error if `work` takes too long.
#[expect(
    clippy::disallowed_methods,
    reason = "used only for secrets in files, which the simulation does not have"
)]
pub(crate) async fn read<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ConfigError> + Send + 'static,
) -> Result<T, ConfigError> {
    let outcome = match tokio::time::timeout(READ_TIMEOUT, tokio::task::spawn_blocking(work)).await {
        Ok(Ok(result)) => return result,
        Ok(Err(_)) => "was aborted".to_owned(),
        Err(_) => format!("timed out after {READ_TIMEOUT:?}"),
    };
    Err(ConfigError::new("security.protocol", format!("reading the certificates and credentials {outcome}")))
}
