//! Parses the OAUTHBEARER keys of a client config.
//!
//! A setting can be a config key, a JAAS option of Kafka's handler, or a JAAS option of Strimzi's handler. As in
//! Java, the config key wins. A JAAS line may be a reference, so the settings are combined at each dial.

mod assertion;
mod resolve;

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Keys, TlsSettings};
use crate::config::ConfigError;
use crate::config::secret::{Secret, SecretValue};

pub use assertion::Algorithm;
pub(crate) use assertion::{Assertion, INCLUDE_ID};

pub(crate) const HANDLER: &str = "sasl.login.callback.handler.class";
pub(crate) const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const JAAS: &str = "sasl.jaas.config";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
const GRANT_TYPE: &str = "sasl.oauthbearer.grant.type";
const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";
const ASSERTION_FILE: &str = "sasl.oauthbearer.assertion.file";
const CA_LOCATION: &str = "https.ca.location";
const CA_PEM: &str = "https.ca.pem";
const TIMEOUTS: [&str; 2] = ["sasl.login.connect.timeout.ms", "sasl.login.read.timeout.ms"];

/// The longest time for a token request. No other request for that token starts in the meantime.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// The default for the time that one HTTP request may take, from the name lookup to the end of the response.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

/// The login handlers whose behaviour Lockstep has.
const HANDLERS: [&str; 4] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
    "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler",
];
const RETRIEVER_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";

/// The OAUTHBEARER settings as they were configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthSettings {
    /// The values that may be references, by their key.
    values: BTreeMap<&'static str, SecretValue>,
    /// The file that holds the token, if the endpoint is a `file:` URL.
    token_file: Option<SecretValue>,
    assertion_file: Option<SecretValue>,
    assertion: Option<Box<Assertion>>,
    /// The CAs for the token endpoint, if they differ from the cluster's.
    trust: Option<Box<TlsSettings>>,
    is_jwt_bearer: bool,
    /// True if the client id and the secret are URL-encoded before they are put into the header.
    encodes_header: bool,
    request_timeout: Duration,
}

/// The OAUTHBEARER settings as they were resolved for one dial.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OAuthLogin {
    pub source: TokenSource,
    pub extensions: Vec<(String, String)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TokenSource {
    /// A token that another program has fetched.
    Given(Field),
    /// An unsigned token with these claims, which brokers accept without a validator.
    Unsecured {
        claims: serde_json::Map<String, serde_json::Value>,
        lifetime: Duration,
    },
    Endpoint(Box<TokenRequest>),
}

/// A request to a token endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TokenRequest {
    pub url: String,
    pub trust: Option<TlsSettings>,
    pub authorization: Option<Secret>,
    pub form: Vec<(&'static str, Field)>,
    pub timeout: Duration,
}

/// A text that is computed each time it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Text(Secret),
    File(SecretValue),
    Signed(Box<Assertion>),
}

impl OAuthSettings {
    pub(super) fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        if let Some(class) = keys.keyword(HANDLER)?.filter(|class| !HANDLERS.contains(class)) {
            let message = format!(
                "{} is not supported, because Lockstep runs no Java code; remove this key and set {ENDPOINT} to \
                 a token endpoint, or to file:PATH for a token that another program writes",
                describe_class(class)
            );
            return Err(ConfigError::new(HANDLER, message));
        }
        let url = keys.get(ENDPOINT).map(str::trim);
        let token_file =
            url.filter(|url| url.starts_with("file:")).map(|url| file_url(ENDPOINT, url)).transpose()?;
        let mut values = BTreeMap::new();
        for key in [JAAS, CLIENT_ID, CLIENT_SECRET, SCOPE, EXTENSIONS] {
            values.extend(keys.value(key)?.map(|value| (key, value)));
        }
        if token_file.is_none() {
            values.extend(keys.value(ENDPOINT)?.map(|value| (ENDPOINT, value)));
        }
        Ok(Self {
            values,
            is_jwt_bearer: is_jwt_bearer(keys, token_file.is_some())?,
            token_file,
            assertion_file: location(keys, ASSERTION_FILE)?,
            assertion: Assertion::from_keys(keys)?.map(Box::new),
            trust: endpoint_trust(keys)?.map(Box::new),
            encodes_header: flag(keys, URLENCODE)?,
            request_timeout: request_timeout(keys)?,
        })
    }

    /// Reads the OAuth keys of a schema registry's client. They override the settings that it inherits.
    pub(super) fn for_registry(keys: &Keys<'_>, inherited: Option<Self>) -> Result<Self, ConfigError> {
        let inherits = inherited.is_some();
        let mut settings = inherited.map_or_else(|| Self::from_keys(&Keys(&BTreeMap::new())), Ok)?;
        for (role, key) in [
            (ENDPOINT, super::registry::ISSUER_KEY),
            (CLIENT_ID, "bearer.auth.client.id"),
            (CLIENT_SECRET, "bearer.auth.client.secret"),
            (SCOPE, "bearer.auth.scope"),
        ] {
            let value = keys.value(key)?;
            if role == ENDPOINT && value.is_some() {
                settings.token_file = value.clone().filter(|url| url.path().is_some());
            }
            if value.is_none() && !inherits && role != SCOPE && settings.token_file.is_none() {
                return Err(ConfigError::new(
                    key,
                    "required with bearer.auth.credentials.source OAUTHBEARER",
                ));
            }
            settings.values.extend(value.map(|value| (role, value)));
        }
        Ok(settings)
    }

    /// Returns true if [`resolve`](Self::resolve) may access the file system.
    pub(crate) fn reads_files(&self) -> bool {
        self.values.values().any(|value| !value.is_literal())
    }
}

/// Rejects a password in a login with an OAuth token, and the OAuth keys in any other login.
pub(super) fn reject_unused_keys(keys: &Keys<'_>, uses_oauth: bool) -> Result<(), ConfigError> {
    let (prefixes, cause) = if uses_oauth {
        (["sasl.username", "sasl.password"], "with sasl.mechanism OAUTHBEARER")
    } else {
        (["sasl.oauthbearer.", "https.ca."], "because this login uses no OAuth token endpoint")
    };
    let is_unused =
        |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix)) && keys.get(key).is_some();
    match keys.0.keys().find(|key| is_unused(key.as_str())) {
        Some(key) => Err(ConfigError::unused_key(key, &format!("{cause}; remove this key"))),
        None => Ok(()),
    }
}

/// Names a class in a message. A text that is no class name could be a misplaced secret.
pub(crate) fn describe_class(class: &str) -> String {
    let is_name =
        class.contains('.') && class.chars().all(|c| c.is_ascii_alphanumeric() || "._$".contains(c));
    if is_name && class.len() <= 200 { format!("the class {class}") } else { "this class".to_owned() }
}

/// Returns true if Java's retriever class or librdkafka's grant type selects the jwt-bearer grant (RFC 7523).
fn is_jwt_bearer(keys: &Keys<'_>, has_token_file: bool) -> Result<bool, ConfigError> {
    let by_class = match keys.keyword(RETRIEVER)? {
        None => None,
        Some(class) => match class.strip_prefix(RETRIEVER_PACKAGE) {
            Some("DefaultJwtRetriever") => None,
            Some("ClientCredentialsJwtRetriever") => Some(false),
            Some("JwtBearerJwtRetriever") => Some(true),
            Some("FileJwtRetriever") if has_token_file => None,
            Some("FileJwtRetriever") => {
                return Err(ConfigError::new(ENDPOINT, "must be file:PATH with FileJwtRetriever"));
            }
            _ => {
                let message = format!(
                    "{} is not supported, because Lockstep runs no Java code; use ClientCredentialsJwtRetriever, \
                     JwtBearerJwtRetriever or FileJwtRetriever of the package {}",
                    describe_class(class),
                    RETRIEVER_PACKAGE.trim_end_matches('.')
                );
                return Err(ConfigError::new(RETRIEVER, message));
            }
        },
    };
    let by_type = match keys.keyword(GRANT_TYPE)?.map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("client_credentials") => Some(false),
        Some(JWT_BEARER) => Some(true),
        Some(_) => {
            return Err(ConfigError::new(GRANT_TYPE, format!("must be client_credentials or {JWT_BEARER}")));
        }
    };
    if by_class.zip(by_type).is_some_and(|(class, grant)| class != grant) {
        return Err(ConfigError::new(
            GRANT_TYPE,
            format!("contradicts {RETRIEVER}; remove one of the two keys"),
        ));
    }
    Ok(by_class.or(by_type).unwrap_or(false))
}

/// Reads librdkafka's keys for the CAs of the token endpoint. The location `probe` means the system's CAs.
fn endpoint_trust(keys: &Keys<'_>) -> Result<Option<TlsSettings>, ConfigError> {
    let file = keys.get(CA_LOCATION).filter(|path| path.trim() != "probe");
    match (file, keys.get(CA_PEM)) {
        (None, None) => Ok(None),
        (Some(path), None) => trust_store(CA_LOCATION, [("location", path)]),
        (None, Some(pem)) => trust_store(CA_PEM, [("certificates", pem)]),
        (Some(_), Some(_)) => {
            Err(ConfigError::new(CA_LOCATION, format!("set either this key or {CA_PEM}, not both")))
        }
    }
}

/// Parses `ssl.truststore.*` settings that are given without that prefix. Errors name `key`.
fn trust_store<'a>(
    key: &str,
    settings: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Option<TlsSettings>, ConfigError> {
    let configs: BTreeMap<String, String> = settings
        .into_iter()
        .map(|(name, value)| (format!("ssl.truststore.{name}"), value.to_owned()))
        .collect();
    if configs.is_empty() {
        return Ok(None);
    }
    TlsSettings::from_keys(&Keys(&configs), true).map(Some).map_err(|error| {
        ConfigError::new(key, format!("the token endpoint's trust store: {}", error.message))
    })
}

/// Returns the file that a `file:` URL names. Java accepts `file:/PATH` and `file:///PATH`.
fn file_url(key: &'static str, url: &str) -> Result<SecretValue, ConfigError> {
    let path = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")).unwrap_or(url);
    SecretValue::from_file(key, path)
}

/// Returns the file that a key names as a path or as a `file:` URL.
fn location(keys: &Keys<'_>, key: &'static str) -> Result<Option<SecretValue>, ConfigError> {
    keys.get(key).map(|path| file_url(key, path.trim())).transpose()
}

/// Returns the time limit of a token request. Java limits the connect and the read separately, and takes 0 for no
/// limit. Lockstep has one deadline, which also covers the name lookup, so the keys can only raise it.
fn request_timeout(keys: &Keys<'_>) -> Result<Duration, ConfigError> {
    let mut total = Duration::ZERO;
    for key in TIMEOUTS {
        total += match keys.keyword(key)?.map(str::parse::<u64>) {
            None => Duration::ZERO,
            Some(Ok(0)) => TIMEOUT_MAX,
            Some(Ok(ms)) => Duration::from_millis(ms),
            Some(Err(_)) => return Err(ConfigError::new(key, "must be a number of milliseconds")),
        };
    }
    Ok(total.clamp(TIMEOUT_DEFAULT, TIMEOUT_MAX))
}

fn flag(keys: &Keys<'_>, key: &'static str) -> Result<bool, ConfigError> {
    let value = keys.keyword(key)?.unwrap_or("false").to_ascii_lowercase();
    value.parse().map_err(|_| ConfigError::new(key, "must be true or false"))
}

#[cfg(test)]
mod tests;
