//! Parses the keys of a login with AWS IAM.
//!
//! No key sets an endpoint. Otherwise a caller could have the node's web identity token sent to any server.

use super::secret::SecretValue;
use super::{ConfigError, Keys};

pub(crate) const REGION: &str = "sasl.aws.region";
pub(crate) const SOURCE: &str = "sasl.aws.credentials.source";
pub(crate) const KEY_ID: &str = "sasl.aws.access.key.id";
pub(crate) const SECRET_KEY: &str = "sasl.aws.secret.access.key";
pub(crate) const SESSION_TOKEN: &str = "sasl.aws.session.token";
pub(crate) const KEYS: [&str; 5] = [REGION, SOURCE, KEY_ID, SECRET_KEY, SESSION_TOKEN];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsSettings {
    pub region: Option<String>,
    pub credentials: AwsCredentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwsCredentials {
    /// The first source of [`AwsSource::DEFAULT_CHAIN`] that is set up on the node.
    DefaultChain,
    Source(AwsSource),
    Static {
        id: SecretValue,
        secret: SecretValue,
        session_token: Option<SecretValue>,
    },
}

/// A place where a node finds its own AWS credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwsSource {
    Environment,
    WebIdentity,
    Profile,
    Container,
    InstanceMetadata,
}

impl AwsSource {
    /// The sources in the order of AWS's Java client. Instance metadata is used only if the config names it.
    pub const DEFAULT_CHAIN: [Self; 4] =
        [Self::Environment, Self::WebIdentity, Self::Profile, Self::Container];

    pub fn name(self) -> &'static str {
        match self {
            Self::Environment => "environment",
            Self::WebIdentity => "web-identity",
            Self::Profile => "profile",
            Self::Container => "container",
            Self::InstanceMetadata => "instance-metadata",
        }
    }

    fn parse(text: &str) -> Result<Self, ConfigError> {
        let mut all = Self::DEFAULT_CHAIN.into_iter().chain([Self::InstanceMetadata]);
        all.find(|source| source.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let message = "must be one of environment, web-identity, profile, container, instance-metadata";
            ConfigError::new(SOURCE, message)
        })
    }
}

impl AwsSettings {
    pub(crate) fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        let region = keys.keyword(REGION)?.map(str::to_ascii_lowercase);
        if region.as_deref().is_some_and(|region| !is_region(region)) {
            return Err(ConfigError::new(REGION, "must be an AWS region such as eu-west-1"));
        }
        let source = keys.keyword(SOURCE)?.map(AwsSource::parse).transpose()?;
        let credentials = match (keys.value(KEY_ID)?, keys.value(SECRET_KEY)?, keys.value(SESSION_TOKEN)?) {
            (None, None, None) => source.map_or(AwsCredentials::DefaultChain, AwsCredentials::Source),
            _ if source.is_some() => {
                return Err(ConfigError::new(SOURCE, "set either this key or an access key, not both"));
            }
            (Some(id), Some(secret), session_token) => AwsCredentials::Static { id, secret, session_token },
            (Some(_), None, _) => {
                return Err(ConfigError::new(SECRET_KEY, format!("required: the secret of {KEY_ID}")));
            }
            (None, ..) => return Err(ConfigError::new(KEY_ID, "required: the id of the access key")),
        };
        Ok(Self { region, credentials })
    }
}

/// Returns true if `text` has the form of a region, such as `us-gov-west-1`. A region becomes a part of the
/// host name of STS, so it must not be able to name another host, such as an S3 bucket.
pub(crate) fn is_region(text: &str) -> bool {
    let parts: Vec<&str> = text.split('-').collect();
    let [area, middle @ .., number] = &parts[..] else { return false };
    let is_word =
        |part: &&str| (2..=16).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_lowercase());
    is_word(area)
        && area.len() <= 4
        && (1..=2).contains(&middle.len())
        && middle.iter().all(is_word)
        && (1..=2).contains(&number.len())
        && number.bytes().all(|byte| byte.is_ascii_digit())
}
