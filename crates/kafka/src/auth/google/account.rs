//! Finds and parses Google credentials. It reads variables and files, and sends no request.
//!
//! Error messages never quote a file or the value of a variable.

use std::path::Path;

use serde_json::Value;

use crate::auth::machine::Machine;
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::google::{CREDENTIALS, GoogleSettings, SOURCE};
use crate::config::secret::Secret;

const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
/// The file that `gcloud auth application-default login` writes, below the home directory.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";
const TOKEN_URL_DEFAULT: &str = "https://oauth2.googleapis.com/token";
const METADATA_HOST_DEFAULT: &str = "metadata.google.internal";

/// The Google credentials as they were resolved for one login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GoogleLogin {
    ServiceAccount { email: String, key_id: Option<String>, private_key: Secret, token_url: String },
    User { client_id: String, client_secret: Secret, refresh_token: Secret, token_url: String },
    MetadataServer { host: String },
}

impl GoogleLogin {
    /// Resolves the current credentials. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names what was tried.
    pub fn read(settings: &GoogleSettings, access: &SecretAccess) -> Result<Self, ConfigError> {
        Self::read_on(access, settings, access)
    }

    pub(super) fn read_on(
        machine: &dyn Machine,
        settings: &GoogleSettings,
        access: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        let found = match settings {
            GoogleSettings::Json(value) => Self::parse(value.resolve_text(access)?.reveal()),
            GoogleSettings::DefaultFile => {
                default_file(machine).and_then(|json| Self::parse(json.as_bytes()))
            }
            GoogleSettings::MetadataServer => {
                // A node whose `secrets_allow` hides this variable does not lend its account to a config.
                let host = machine.get("GCE_METADATA_HOST").map_err(|reason| {
                    ConfigError::new(SOURCE, format!("cannot read GCE_METADATA_HOST: {reason}"))
                })?;
                Ok(Self::MetadataServer { host: host.unwrap_or_else(|| METADATA_HOST_DEFAULT.to_owned()) })
            }
        };
        found.map_err(|message| ConfigError::new(CREDENTIALS, message))
    }

    pub(super) fn parse(json: &[u8]) -> Result<Self, String> {
        let json: Value = serde_json::from_slice(json).map_err(|_| {
            "the credentials are not JSON; give the content of a key file, or file: and its path".to_owned()
        })?;
        let get = |name: &str| json[name].as_str().filter(|text| !text.is_empty());
        let required = |name: &str| get(name).ok_or_else(|| format!("the credentials have no {name}"));
        let token_url = get("token_uri").unwrap_or(TOKEN_URL_DEFAULT).to_owned();
        match required("type")? {
            "service_account" => Ok(Self::ServiceAccount {
                email: required("client_email")?.to_owned(),
                key_id: get("private_key_id").map(str::to_owned),
                private_key: required("private_key")?.into(),
                token_url,
            }),
            "authorized_user" => Ok(Self::User {
                client_id: required("client_id")?.to_owned(),
                client_secret: required("client_secret")?.into(),
                refresh_token: required("refresh_token")?.into(),
                token_url,
            }),
            _ => Err("the type of the credentials must be service_account or authorized_user; workload \
                      identity federation and impersonation are not supported"
                .to_owned()),
        }
    }
}

fn default_file(machine: &dyn Machine) -> Result<String, String> {
    let variable = match machine.get(FILE_VARIABLE) {
        Ok(Some(path)) => {
            let failed =
                |reason: String| format!("cannot read the file that {FILE_VARIABLE} names: {reason}");
            return machine.checked_text(Path::new(&path)).map_err(failed);
        }
        Ok(None) => "it is not set".to_owned(),
        Err(reason) => reason,
    };
    let home = machine.home().ok_or_else(|| "there is no home directory".to_owned());
    home.and_then(|home| machine.checked_text(&home.join(GCLOUD_FILE))).map_err(|reason| {
        format!(
            "no Google credentials were found on this node. Tried: {FILE_VARIABLE} ({variable}), \
             ~/{GCLOUD_FILE} ({reason}). Set this key to a service account's key file. The account of a VM \
             or pod is used only with {SOURCE}=metadata-server"
        )
    })
}
