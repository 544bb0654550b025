//! Recognises the logins of AWS and Google Cloud by their mechanism or their login handler.

use super::oauth::{ENDPOINT, HANDLER};
use super::{Keys, Mechanism};
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::aws::{self, AwsSettings};
use crate::config::google::{self, GoogleSettings};
use crate::config::jaas::Jaas;
use crate::config::secret::SecretValue;

const AWS_HANDLER: &str = "IAMOAuthBearerLoginCallbackHandler";
const GOOGLE_HANDLER: &str = "GcpLoginCallbackHandler";

/// The settings of a login with a cloud's own identities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudSettings {
    pub(crate) provider: Provider,
    jaas: Option<SecretValue>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    Aws(AwsSettings),
    Google(GoogleSettings),
}

impl CloudSettings {
    /// Returns `None` if the keys describe another kind of login.
    pub(super) fn from_keys(keys: &Keys<'_>, mechanism: Mechanism) -> Result<Option<Self>, ConfigError> {
        // Shaded libraries change the package of a class.
        let handler = keys.keyword(HANDLER)?.and_then(|class| class.rsplit('.').next());
        let is_bearer = mechanism == Mechanism::OAuthBearer;
        let is_aws = mechanism == Mechanism::AwsMskIam || (is_bearer && handler == Some(AWS_HANDLER));
        let is_google = is_bearer && handler == Some(GOOGLE_HANDLER);
        if !is_aws {
            let needs = format!("without sasl.mechanism AWS_MSK_IAM or the login handler {AWS_HANDLER}");
            reject(keys, &aws::KEYS, &needs)?;
        }
        if !is_google {
            reject(
                keys,
                &google::KEYS,
                &format!("without OAUTHBEARER and the login handler {GOOGLE_HANDLER}"),
            )?;
        }
        if !is_aws && !is_google {
            return Ok(None);
        }
        let protocol = keys.keyword("security.protocol")?;
        if !protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case("SASL_SSL")) {
            let message = "must be SASL_SSL, because anyone who sees a login to AWS or Google can repeat it";
            return Err(ConfigError::new("security.protocol", message));
        }
        reject(keys, &["sasl.username", "sasl.password", ENDPOINT], "in a login to AWS or Google")?;
        if !is_bearer {
            reject(keys, &[HANDLER], "with sasl.mechanism AWS_MSK_IAM")?;
        }
        let provider = if is_aws {
            Provider::Aws(AwsSettings::from_keys(keys)?)
        } else {
            Provider::Google(GoogleSettings::from_keys(keys)?)
        };
        let settings = Self { provider, jaas: keys.value("sasl.jaas.config")? };
        if settings.jaas.as_ref().is_some_and(SecretValue::is_literal) {
            settings.read_jaas(&SecretAccess::default())?;
        }
        Ok(Some(settings))
    }

    /// Resolves the JAAS line if there is one. This may block on the file system.
    pub(crate) fn read_jaas(&self, secrets: &SecretAccess) -> Result<Option<Jaas>, ConfigError> {
        let Some(line) = &self.jaas else { return Ok(None) };
        let jaas = Jaas::read(line, secrets)?;
        if !matches!(jaas.module(), "IAMLoginModule" | "OAuthBearerLoginModule") {
            let message =
                "the login module must be IAMLoginModule for AWS_MSK_IAM, or OAuthBearerLoginModule";
            return Err(ConfigError::new(line.key(), message));
        }
        Ok(Some(jaas))
    }
}

pub(super) fn reject(keys: &Keys<'_>, unused: &[&str], when: &str) -> Result<(), ConfigError> {
    match unused.iter().find(|key| keys.get(key).is_some()) {
        Some(key) => Err(ConfigError::unused_key(key, &format!("{when}; remove this key"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{ClientConfig, Credentials};

    /// Reads `key=value` entries that are separated by `|`. A later entry replaces an earlier one.
    fn read(entries: &str) -> Result<Credentials, String> {
        let entries = format!("bootstrap.servers=a:1|security.protocol=SASL_SSL|{entries}");
        let pairs = entries.split('|').filter_map(|entry| entry.split_once('='));
        let mut configs = std::collections::BTreeMap::new();
        configs.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let config = ClientConfig::from_configs(&configs).map_err(|error| error.to_string())?;
        Ok(config.security.sasl.unwrap().credentials)
    }

    #[test]
    fn cloud_logins_are_recognised_and_need_tls() {
        for entries in [
            "sasl.mechanism=aws_msk_iam|sasl.jaas.config=a.IAMLoginModule required awsDebugCreds=true;",
            "sasl.mechanism=OAUTHBEARER|sasl.login.callback.handler.class=IAMOAuthBearerLoginCallbackHandler",
            "sasl.mechanism=OAUTHBEARER|sasl.login.callback.handler.class=a.GcpLoginCallbackHandler",
        ] {
            assert!(matches!(read(entries), Ok(Credentials::Cloud(_))), "{entries}");
            let error = read(&format!("{entries}|security.protocol=SASL_PLAINTEXT")).unwrap_err();
            assert!(error.starts_with("security.protocol: must be SASL_SSL"), "{error}");
        }
    }

    #[test]
    fn keys_of_another_login_are_named() {
        for (entries, expected) in [
            ("sasl.mechanism=PLAIN|sasl.aws.region=eu-west-1", "sasl.aws.region: has no effect"),
            ("security.protocol=SSL|sasl.aws.region=eu-west-1", "sasl.aws.region: has no effect"),
            (
                "sasl.mechanism=AWS_MSK_IAM|sasl.google.credentials={}",
                "sasl.google.credentials: has no effect",
            ),
            ("sasl.mechanism=AWS_MSK_IAM|sasl.password=p", "sasl.password: has no effect"),
            (
                "sasl.mechanism=AWS_MSK_IAM|sasl.jaas.config=PlainLoginModule required;",
                "sasl.jaas.config: the",
            ),
        ] {
            let error = read(entries).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
