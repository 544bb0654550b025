//! Parses the SASL keys of a client config: the mechanism and its credentials.

use super::cloud::CloudSettings;
use super::kerberos::{self, KerberosSettings};
use super::oauth::{self, OAuthSettings};
use super::{Keys, Password};
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::secret::SecretValue;

pub(super) const SASL_KEYS: [&str; 6] =
    ["sasl.mechanism", "sasl.jaas.config", "sasl.username", "sasl.password", oauth::ENDPOINT, oauth::HANDLER];

const MECHANISMS: &str = "SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, GSSAPI, OAUTHBEARER or AWS_MSK_IAM";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
    OAuthBearer,
    AwsMskIam,
    Gssapi,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslSettings {
    pub mechanism: Mechanism,
    pub credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// A JAAS line with a user name and a password.
    Jaas(SecretValue),
    Pair {
        username: SecretValue,
        password: SecretValue,
    },
    OAuth(OAuthSettings),
    Cloud(CloudSettings),
    Kerberos(KerberosSettings),
}

impl Mechanism {
    /// Returns the name of the mechanism as Kafka spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::AwsMskIam => "AWS_MSK_IAM",
            Self::Gssapi => "GSSAPI",
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let known = [
            Self::Plain,
            Self::ScramSha256,
            Self::ScramSha512,
            Self::OAuthBearer,
            Self::AwsMskIam,
            Self::Gssapi,
        ];
        match known.into_iter().find(|m| m.name().eq_ignore_ascii_case(text)) {
            Some(mechanism) => Ok(mechanism),
            None => Err(format!("unknown mechanism; use {MECHANISMS}")),
        }
    }
}

impl SaslSettings {
    pub(super) fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        let implied = || kerberos::is_implied(keys).then_some(Mechanism::Gssapi.name());
        let mechanism = keys.keyword("sasl.mechanism")?.or_else(implied).ok_or_else(|| {
            required("sasl.mechanism", &format!("{MECHANISMS}, whichever the listener supports"))
        })?;
        let mechanism = Mechanism::parse(mechanism).map_err(|m| ConfigError::new("sasl.mechanism", m))?;
        if let Some(cloud) = CloudSettings::from_keys(keys, mechanism)? {
            return Ok(Self { mechanism, credentials: Credentials::Cloud(cloud) });
        }
        let credentials = match mechanism {
            Mechanism::OAuthBearer => Credentials::OAuth(OAuthSettings::from_keys(keys)?),
            Mechanism::Gssapi => Credentials::Kerberos(KerberosSettings::from_keys(keys)?),
            _ => password_credentials(keys, mechanism)?,
        };
        let settings = Self { mechanism, credentials };
        settings.check_literals()?;
        Ok(settings)
    }

    /// Validates the credentials if that is possible without reading a file or an environment variable.
    fn check_literals(&self) -> Result<(), ConfigError> {
        if self.reads_files() {
            return Ok(());
        }
        let secrets = &SecretAccess::default();
        match &self.credentials {
            Credentials::Pair { username, password } => {
                Password::from_pair(self.mechanism, username, password, secrets).map(drop)
            }
            Credentials::Jaas(line) => Password::from_jaas(self.mechanism, line, secrets).map(drop),
            Credentials::OAuth(settings) => settings.resolve(secrets).map(drop),
            Credentials::Cloud(_) | Credentials::Kerberos(_) => Ok(()),
        }
    }

    /// Returns true if a credential is a reference, so that resolving it may access the file system.
    pub(crate) fn reads_files(&self) -> bool {
        match &self.credentials {
            Credentials::Jaas(value) => !value.is_literal(),
            Credentials::Pair { username, password } => !username.is_literal() || !password.is_literal(),
            Credentials::OAuth(settings) => settings.reads_files(),
            Credentials::Cloud(_) | Credentials::Kerberos(_) => true,
        }
    }
}

fn password_credentials(keys: &Keys<'_>, mechanism: Mechanism) -> Result<Credentials, ConfigError> {
    if let Some(class) = keys.keyword(oauth::HANDLER)? {
        let message = format!(
            "{} is not supported with sasl.mechanism {}; remove this key",
            oauth::describe_class(class),
            mechanism.name()
        );
        return Err(ConfigError::new(oauth::HANDLER, message));
    }
    let pair = (keys.value("sasl.username")?, keys.value("sasl.password")?);
    match (keys.value("sasl.jaas.config")?, pair) {
        (Some(jaas), (None, None)) => Ok(Credentials::Jaas(jaas)),
        (None, (Some(username), Some(password))) => Ok(Credentials::Pair { username, password }),
        (Some(_), _) => {
            let message = "set either this key or sasl.username and sasl.password, not both";
            Err(ConfigError::new("sasl.jaas.config", message))
        }
        (None, (Some(_), None)) => Err(required("sasl.password", "the password of sasl.username")),
        (None, (None, Some(_))) => Err(required("sasl.username", "the user of sasl.password")),
        (None, (None, None)) => {
            Err(required("sasl.username", "set it together with sasl.password, or set sasl.jaas.config"))
        }
    }
}

fn required(key: &str, what: &str) -> ConfigError {
    ConfigError::new(key, format!("required: {what}"))
}
