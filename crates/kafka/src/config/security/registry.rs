//! Parses the keys with which Confluent's clients reach a schema registry.
//!
//! A URL can hold a password, and is then stored encrypted. So the URLs are resolved with the credentials, for
//! each request.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;

use super::oauth::{self, OAuthSettings, TokenSource};
use super::{Credentials, Keys, Mechanism, Password, SaslSettings, Security, TlsSettings, tls};
use crate::config::access::SecretAccess;
use crate::config::secret::{Secret, SecretValue};
use crate::config::url::Endpoint;
use crate::config::{ConfigError, RelayRoute};

pub const URL_KEY: &str = "schema.registry.url";
pub const ISSUER_KEY: &str = "bearer.auth.issuer.endpoint.url";
/// The prefix that sets the registry's TLS keys apart from those of the brokers.
pub const KEY_PREFIX: &str = "schema.registry.";
const BASIC_SOURCE: &str = "basic.auth.credentials.source";
const USER_INFO: &str = "basic.auth.user.info";
const BEARER_SOURCE: &str = "bearer.auth.credentials.source";
const TOKEN: &str = "bearer.auth.token";
const POOL_HEADER: &str = "confluent-identity-pool-id";
/// The keys that Confluent Cloud needs beside a token, each with its header.
const HEADER_KEYS: [(&str, &str); 2] =
    [("bearer.auth.logical.cluster", "target-sr-cluster"), ("bearer.auth.identity.pool.id", POOL_HEADER)];
/// The TLS keys whose values are resolved at each dial.
const TLS_VALUE_KEYS: [&str; 8] = [
    "schema.registry.ssl.truststore.certificates",
    "schema.registry.ssl.truststore.location",
    "schema.registry.ssl.truststore.password",
    "schema.registry.ssl.keystore.key",
    "schema.registry.ssl.keystore.certificate.chain",
    "schema.registry.ssl.keystore.location",
    "schema.registry.ssl.keystore.password",
    "schema.registry.ssl.key.password",
];
const URLS_MAX: usize = 32;

/// The settings for reaching the schema registry of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryConfig {
    urls: SecretValue,
    login: RegistryLogin,
    headers: Vec<(&'static str, Secret)>,
    pub(crate) tls: TlsSettings,
    pub(crate) relay: Option<RelayRoute>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RegistryLogin {
    /// Each URL has its own user name and password, or none.
    Url,
    UserInfo(SecretValue),
    SaslPair(SecretValue, SecretValue),
    SaslJaas(Mechanism, SecretValue),
    Token(SecretValue),
    /// The settings, and the brokers' TLS settings if the login is inherited.
    OAuth(Box<OAuthSettings>, Option<Box<TlsSettings>>),
}

/// The settings as they were resolved for one request.
pub(crate) struct ResolvedRegistry {
    /// At least one server.
    pub servers: Vec<RegistryServer>,
    pub headers: Vec<(&'static str, Secret)>,
    pub token: Option<TokenSource>,
}

pub(crate) struct RegistryServer {
    pub endpoint: Endpoint,
    pub authorization: Option<Secret>,
}

impl RegistryServer {
    /// Returns the context without its dot, if the URL ends in `/contexts/NAME`.
    pub fn context(&self) -> Option<String> {
        let (parent, last) = self.endpoint.path_and_query.trim_end_matches('/').rsplit_once('/')?;
        let name = percent_decode_str(last).decode_utf8_lossy();
        parent.ends_with("/contexts").then(|| name.trim_matches(':').trim_start_matches('.').to_owned())
    }
}

impl RegistryConfig {
    /// Parses the registry keys among a cluster's configs. Returns `None` if the cluster has no registry.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] for the first invalid key. No file or variable is read.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Result<Option<Self>, ConfigError> {
        let keys = Keys(configs);
        let Some(urls) = keys.value(URL_KEY)? else { return Ok(None) };
        if urls.is_literal() {
            parse_servers(&urls, &SecretAccess::default())?;
        }
        let mut headers = Vec::new();
        for (key, header) in HEADER_KEYS {
            headers.extend(keys.keyword(key)?.map(|value| (header, Secret::from(value))));
        }
        let config = Self {
            urls,
            login: RegistryLogin::from_keys(&keys)?,
            headers,
            tls: tls_settings(configs).map_err(name_registry_keys)?,
            relay: RelayRoute::from_configs(configs)?,
        };
        if !config.reads_files() {
            config.resolve(&SecretAccess::default())?;
        }
        Ok(Some(config))
    }

    /// Returns true if a literal URL sends credentials to another machine without TLS.
    pub fn exposes_credentials(&self) -> bool {
        let exposes = |server: &RegistryServer| {
            (server.authorization.is_some() || self.login != RegistryLogin::Url)
                && Endpoint::parse(&server.endpoint.to_string(), false).is_err()
        };
        self.urls.is_literal()
            && parse_servers(&self.urls, &SecretAccess::default()).is_ok_and(|all| all.iter().any(exposes))
    }

    /// Returns the TLS settings whose CAs are trusted for the token endpoint.
    pub(crate) fn token_trust(&self) -> &TlsSettings {
        match &self.login {
            RegistryLogin::OAuth(_, Some(brokers)) if brokers.trust.is_some() => brokers,
            _ => &self.tls,
        }
    }

    /// Returns true if [`resolve`](Self::resolve) may access the file system.
    pub(crate) fn reads_files(&self) -> bool {
        let is_literal = match &self.login {
            RegistryLogin::Url => true,
            RegistryLogin::UserInfo(value)
            | RegistryLogin::Token(value)
            | RegistryLogin::SaslJaas(_, value) => value.is_literal(),
            RegistryLogin::SaslPair(user, password) => user.is_literal() && password.is_literal(),
            RegistryLogin::OAuth(settings, _) => !settings.reads_files(),
        };
        !is_literal || !self.urls.is_literal()
    }

    /// Reads the current URLs and credentials, and checks each URL against the node's allow-list.
    pub(crate) fn resolve(&self, secrets: &SecretAccess) -> Result<ResolvedRegistry, ConfigError> {
        let servers = parse_servers(&self.urls, secrets)?;
        let mut resolved = ResolvedRegistry { servers, headers: self.headers.clone(), token: None };
        let of_password =
            |login: Password| basic(&[login.username.reveal(), login.password.reveal()].join(&b':'));
        let authorization = match &self.login {
            RegistryLogin::Url => return Ok(resolved),
            RegistryLogin::UserInfo(value) => {
                let info = value.resolve_text(secrets)?;
                if !info.reveal().contains(&b':') {
                    return Err(ConfigError::new(USER_INFO, "must be USER:PASSWORD"));
                }
                basic(info.reveal())
            }
            RegistryLogin::SaslPair(user, password) => {
                of_password(Password::from_pair(Mechanism::Plain, user, password, secrets)?)
            }
            RegistryLogin::SaslJaas(mechanism, line) => {
                of_password(Password::from_jaas(*mechanism, line, secrets)?)
            }
            RegistryLogin::Token(value) => bearer(&value.resolve_text(secrets)?),
            RegistryLogin::OAuth(settings, _) => {
                let login = settings.resolve(secrets).map_err(name_registry_keys)?;
                if resolved.headers.iter().all(|(name, _)| *name != POOL_HEADER) {
                    let pool = login.extensions.iter().find(|(name, _)| name == "identityPoolId");
                    resolved.headers.extend(pool.map(|(_, id)| (POOL_HEADER, Secret::from(id.as_str()))));
                }
                resolved.token = Some(login.source);
                return Ok(resolved);
            }
        };
        for server in &mut resolved.servers {
            server.authorization = Some(authorization.clone());
        }
        Ok(resolved)
    }
}

impl RegistryLogin {
    /// Without a key that names the source of the credentials, the credentials that are set decide.
    fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        let source = |key| keys.keyword(key).map(|name| name.map(str::to_ascii_uppercase));
        let basic = match source(BASIC_SOURCE)?.as_deref() {
            None => keys.value(USER_INFO)?.map(Self::UserInfo),
            Some("URL") => None,
            Some("USER_INFO") => {
                let missing =
                    || ConfigError::new(USER_INFO, format!("required with {BASIC_SOURCE} USER_INFO"));
                Some(Self::UserInfo(keys.value(USER_INFO)?.ok_or_else(missing)?))
            }
            Some("SASL_INHERIT") => Some(match Security::from_configs(keys.0)?.sasl {
                Some(SaslSettings { mechanism, credentials: Credentials::Jaas(line) }) => {
                    Self::SaslJaas(mechanism, line)
                }
                Some(SaslSettings { credentials: Credentials::Pair { username, password }, .. }) => {
                    Self::SaslPair(username, password)
                }
                _ => {
                    return Err(ConfigError::new(
                        BASIC_SOURCE,
                        "SASL_INHERIT needs a PLAIN or SCRAM login to the brokers",
                    ));
                }
            }),
            Some(_) => return Err(ConfigError::new(BASIC_SOURCE, "must be USER_INFO, URL or SASL_INHERIT")),
        };
        let implied = keys.get(ISSUER_KEY).map(|_| "OAUTHBEARER");
        let bearer = match source(BEARER_SOURCE)?.as_deref().or(implied) {
            // STATIC_TOKEN is the default of the Java client, so a file may have it without a token.
            None | Some("STATIC_TOKEN") => keys.value(TOKEN)?.map(Self::Token),
            Some("OAUTHBEARER") => {
                Some(Self::OAuth(Box::new(OAuthSettings::for_registry(keys, None)?), None))
            }
            Some("SASL_OAUTHBEARER_INHERIT") => {
                let Security { tls, sasl } = Security::from_configs(keys.0)?;
                let Some(Credentials::OAuth(inherited)) = sasl.map(|sasl| sasl.credentials) else {
                    let message = "SASL_OAUTHBEARER_INHERIT needs an OAuth login to the brokers";
                    return Err(ConfigError::new(BEARER_SOURCE, message));
                };
                Some(Self::OAuth(
                    Box::new(OAuthSettings::for_registry(keys, Some(inherited))?),
                    tls.map(Box::new),
                ))
            }
            Some(_) => {
                let message = "must be STATIC_TOKEN, OAUTHBEARER or SASL_OAUTHBEARER_INHERIT";
                return Err(ConfigError::new(BEARER_SOURCE, message));
            }
        };
        if basic.is_some() && bearer.is_some() {
            return Err(ConfigError::new(
                BEARER_SOURCE,
                "set either the basic.auth keys or the bearer.auth keys, not both",
            ));
        }
        Ok(basic.or(bearer).unwrap_or(Self::Url))
    }
}

fn basic(user_info: &[u8]) -> Secret {
    format!("Basic {}", STANDARD.encode(user_info)).as_str().into()
}

pub(crate) fn bearer(token: &Secret) -> Secret {
    format!("Bearer {}", token.reveal_text().trim()).as_str().into()
}

fn parse_servers(urls: &SecretValue, secrets: &SecretAccess) -> Result<Vec<RegistryServer>, ConfigError> {
    let text = urls.resolve_text(secrets)?.reveal_text();
    let entries: Vec<&str> = text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect();
    if !(1..=URLS_MAX).contains(&entries.len()) {
        return Err(ConfigError::new(
            URL_KEY,
            format!("must have 1 to {URLS_MAX} URLs, separated by commas"),
        ));
    }
    let parse = |(entry, position): (&str, usize)| -> Result<RegistryServer, ConfigError> {
        let error = |cause: &str| ConfigError::new(URL_KEY, format!("URL {position} {cause}"));
        let server = parse_server(entry).ok_or_else(|| {
            error(
                "must have the form https://HOST:PORT/PATH, without a query; percent-encode a password in it",
            )
        })?;
        secrets
            .check_endpoint(&server.endpoint.to_string())
            .map_err(|cause| error(&format!("is refused, because {cause}")))?;
        Ok(server)
    };
    entries.into_iter().zip(1..).map(parse).collect()
}

/// Parses one URL. An `@` after a slash is rejected, because a part of a password could pass for the host.
fn parse_server(url: &str) -> Option<RegistryServer> {
    let (scheme, rest) = url.split_once("://").filter(|_| !url.contains(['?', '#']))?;
    let (user_info, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let endpoint = Endpoint::parse(&format!("{scheme}://{rest}"), true).ok()?;
    let decoded: Vec<u8> = percent_decode_str(user_info).collect();
    let authorization = (!decoded.is_empty()).then(|| basic(&decoded));
    (!user_info.contains('/')).then_some(RegistryServer { endpoint, authorization })
}

fn tls_settings(configs: &BTreeMap<String, String>) -> Result<TlsSettings, ConfigError> {
    let own: BTreeMap<String, String> = configs
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(KEY_PREFIX)?.to_owned(), value.clone())))
        .collect();
    let keys = Keys(&own);
    let mut settings = TlsSettings::from_keys(&keys, tls::verify_host_name(&keys)?)?;
    let mut values = vec![settings.trust.as_mut(), settings.trust_password.as_mut()];
    if let Some(identity) = &mut settings.identity {
        values.extend([Some(&mut identity.key), identity.chain.as_mut()]);
        values.extend([identity.store_password.as_mut(), identity.key_password.as_mut()]);
    }
    for value in values.into_iter().flatten() {
        if let Some(key) = TLS_VALUE_KEYS.into_iter().find(|key| key.ends_with(value.key())) {
            *value = value.clone().with_key(key);
        }
    }
    Ok(settings)
}

/// Rewrites an error of the code that brokers and registries share, so that it names the registry's keys.
pub(crate) fn name_registry_keys(error: ConfigError) -> ConfigError {
    let key = match error.key.as_str() {
        oauth::ENDPOINT => ISSUER_KEY.to_owned(),
        key if key.starts_with("ssl.") => format!("{KEY_PREFIX}{key}"),
        key => key.to_owned(),
    };
    ConfigError::new(&key, error.message.replace(" ssl.", &format!(" {KEY_PREFIX}ssl.")))
}
