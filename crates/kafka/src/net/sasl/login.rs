//! Turns the SASL settings into the credentials for one dial. Secrets are read first, which may block. A token is
//! fetched afterwards, which may wait for the network.

use std::sync::Arc;
use std::time::SystemTime;

use super::cloud::{CloudLogin, CloudProof};
use crate::config::access::SecretAccess;
use crate::config::jaas::Jaas;
use crate::config::oauth::OAuthLogin;
use crate::config::secret::{Secret, SecretValue};
use crate::config::{ClientConfig, ConfigError, Credentials, Mechanism, SaslSettings, TlsSettings};
use crate::error::Error;
use crate::net::blocking;
use crate::net::dial::{Dial, ThroughRelay};
use crate::net::login_context::LoginContext;
use crate::net::oauth::{self, Token, TokenError};

/// The name that a token without a subject is given. librdkafka requires a name, and brokers never see it.
const UNNAMED_PRINCIPAL: &str = "lockstep";

/// The dialer, caches and trusted CAs that the logins to one cluster use.
pub(crate) struct LoginScope {
    pub dial: Arc<dyn Dial>,
    /// The route to the OAuth token endpoint. A cloud's credential services always use `dial`.
    pub token_dial: Arc<dyn Dial>,
    pub context: LoginContext,
    /// Identifies the cluster in the caches. Two sites behind different relays can have the same addresses.
    pub cluster: Arc<str>,
    /// The cluster's TLS settings. Their CAs are also trusted for token endpoints.
    pub trust: Option<TlsSettings>,
}

impl LoginScope {
    pub fn new(config: &ClientConfig, dial: Arc<dyn Dial>) -> Self {
        let (context, addresses) = (dial.login_context(), config.bootstrap.join(","));
        let cluster = match &config.relay {
            Some(route) => {
                format!("{addresses} through {} {}", route.name, route.carries_token_requests).into()
            }
            None => addresses.into(),
        };
        let token_dial: Arc<dyn Dial> =
            match config.relay.as_ref().filter(|route| route.carries_token_requests) {
                Some(route) => Arc::new(ThroughRelay { dial: dial.clone(), relay: route.name.clone() }),
                None => dial.clone(),
            };
        Self { dial, token_dial, context, cluster, trust: config.security.tls.clone() }
    }
}

/// The credentials as they were read for one dial.
pub(crate) enum Login {
    Password(Password),
    OAuth(OAuthLogin),
    Cloud(CloudLogin),
}

pub(crate) struct Password {
    pub mechanism: Mechanism,
    pub username: Secret,
    pub password: Secret,
    /// True if the user name and the password are the id and the HMAC of a delegation token (KIP-48).
    pub is_delegation_token: bool,
}

/// The credentials that are presented to a broker.
pub(crate) enum Proof {
    Password(Password),
    Bearer { token: Token, login: OAuthLogin },
    Cloud(CloudProof),
}

impl Login {
    /// Resolves the current credentials. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key.
    pub fn read(settings: &SaslSettings, secrets: &SecretAccess) -> Result<Self, ConfigError> {
        let mechanism = settings.mechanism;
        match &settings.credentials {
            Credentials::Pair { username, password } => {
                let pair = (username.resolve_text(secrets)?, password.resolve_text(secrets)?);
                Password::new(mechanism, pair, username.key()).map(Self::Password)
            }
            Credentials::Jaas(line) => Password::from_jaas(mechanism, line, secrets).map(Self::Password),
            Credentials::OAuth(settings) => settings.resolve(secrets).map(Self::OAuth),
            Credentials::Cloud(settings) => CloudLogin::read(settings, mechanism, secrets).map(Self::Cloud),
        }
    }

    /// Returns the principal that brokers assign to a user, unless they have a custom principal builder.
    ///
    /// Returns `None` for a token. The broker's settings decide which claim of a bearer token is the principal, and
    /// a delegation token stands for its owner.
    pub fn principal(&self) -> Option<String> {
        match self {
            Self::Password(login) if !login.is_delegation_token => {
                Some(format!("User:{}", String::from_utf8_lossy(login.username.reveal())))
            }
            _ => None,
        }
    }

    /// Returns the credentials for the broker at `address`, and fetches a token if they need one.
    ///
    /// # Errors
    /// Returns [`Error::Config`] or [`Error::Authentication`] if there is no valid token.
    pub async fn prove(self, scope: &LoginScope, address: &str) -> Result<Proof, Error> {
        match self {
            Self::Password(password) => Ok(Proof::Password(password)),
            Self::Cloud(login) => login.prove(scope, address).await.map(Proof::Cloud),
            Self::OAuth(login) => match oauth::token(&login.source, scope).await {
                Ok(token) => Ok(Proof::Bearer { token, login }),
                Err(TokenError::Config(error)) => Err(error.into()),
                Err(TokenError::Unavailable(error)) => Err(Error::Authentication {
                    address: address.to_owned(),
                    reason: format!("OAUTHBEARER: cannot get a token: {error}"),
                }),
            },
        }
    }
}

impl Password {
    fn new(
        mechanism: Mechanism,
        (username, password): (Secret, Secret),
        key: &str,
    ) -> Result<Self, ConfigError> {
        if username.reveal().is_empty() || password.reveal().is_empty() {
            return Err(ConfigError::new(key, "user name and password must not be empty"));
        }
        // PLAIN uses NUL as a separator, and RFC 5802 also forbids it.
        if username.reveal().contains(&0) || password.reveal().contains(&0) {
            return Err(ConfigError::new(key, "user name and password must not contain a NUL character"));
        }
        Ok(Self { mechanism, username, password, is_delegation_token: false })
    }

    fn from_jaas(
        mechanism: Mechanism,
        line: &SecretValue,
        secrets: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        let jaas = Jaas::read(line, secrets)?;
        let error = |message: String| ConfigError::new(line.key(), message);
        let is_scram = mechanism != Mechanism::Plain;
        match jaas.module() {
            // Java's PLAIN client takes the credentials of either module.
            "ScramLoginModule" => {}
            "PlainLoginModule" if !is_scram => {}
            "Krb5LoginModule" => return Err(error("Kerberos (GSSAPI) is not supported".into())),
            _ => {
                let module = if is_scram { "ScramLoginModule" } else { "PlainLoginModule" };
                return Err(error(format!("sasl.mechanism {} needs {module}", mechanism.name())));
            }
        }
        let option = |name: &str| {
            jaas.get(name).map(Secret::from).ok_or_else(|| error(format!("{name}=\"…\" is missing")))
        };
        let login = Self::new(mechanism, (option("username")?, option("password")?), line.key())?;
        let is_token = jaas.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(Self { is_delegation_token: is_scram && is_token, ..login })
    }
}

impl SaslSettings {
    /// Returns true if a credential is a reference, so that resolving it may access the file system.
    pub(crate) fn reads_files(&self) -> bool {
        match &self.credentials {
            Credentials::Jaas(value) => !value.is_literal(),
            Credentials::Pair { username, password } => !username.is_literal() || !password.is_literal(),
            Credentials::OAuth(settings) => settings.reads_files(),
            Credentials::Cloud(_) => true,
        }
    }

    /// Returns the user name and the password for another client library, or `None` if the mechanism uses a bearer
    /// token. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key, also for a delegation token.
    pub fn user_and_password(&self, secrets: &SecretAccess) -> Result<Option<(Secret, Secret)>, ConfigError> {
        match Login::read(self, secrets)? {
            Login::Password(login) if login.is_delegation_token => Err(ConfigError::new(
                "sasl.jaas.config",
                "librdkafka cannot authenticate with a delegation token (tokenauth); use the password of a user",
            )),
            Login::Password(login) => Ok(Some((login.username, login.password))),
            _ => Ok(None),
        }
    }
}

/// Validates the credentials if that is possible without reading a file or an environment variable.
///
/// # Errors
/// Returns a [`ConfigError`] that names the key.
pub(crate) fn check_literals(settings: &SaslSettings) -> Result<(), ConfigError> {
    if settings.reads_files() { Ok(()) } else { Login::read(settings, &SecretAccess::default()).map(drop) }
}

/// A token for another client library's OAUTHBEARER login.
#[derive(Clone, Debug)]
pub struct BearerToken {
    pub token: Secret,
    /// The token's subject, or a placeholder. Brokers derive the principal by their own rules.
    pub principal: String,
    pub expires_at: SystemTime,
    pub extensions: Vec<(String, String)>,
}

/// Returns the token with which a client of this config authenticates.
///
/// # Errors
/// Returns [`Error::Config`] if the config does not use a token or cannot be resolved, and
/// [`Error::Authentication`] if there is no valid token.
pub async fn bearer_token(config: &ClientConfig, dial: Arc<dyn Dial>) -> Result<BearerToken, Error> {
    let no_token = || ConfigError::new("sasl.mechanism", "must be a mechanism that uses a bearer token");
    let mut settings = config.security.sasl.clone().ok_or_else(no_token)?;
    // A listener for AWS_MSK_IAM also accepts the same signature as a bearer token.
    if settings.mechanism == Mechanism::AwsMskIam {
        settings.mechanism = Mechanism::OAuthBearer;
    }
    let scope = LoginScope::new(config, dial);
    let secrets = scope.context.secrets.clone();
    let login = blocking::read(move || Login::read(&settings, &secrets)).await?;
    let address = config.bootstrap.first().cloned().unwrap_or_default();
    let (token, extensions) = match login.prove(&scope, &address).await? {
        Proof::Bearer { token, login } => (token, login.extensions),
        Proof::Cloud(proof) => (proof.into_token().ok_or_else(no_token)?, Vec::new()),
        Proof::Password(_) => return Err(no_token().into()),
    };
    let principal = token.subject().unwrap_or_else(|| UNNAMED_PRINCIPAL.to_owned());
    Ok(BearerToken { token: token.value, principal, expires_at: token.expires_at, extensions })
}
