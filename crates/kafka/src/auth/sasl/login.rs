//! Turns the SASL settings into the credentials for one dial. Secrets are read first, which may block. A token is
//! fetched afterwards, which may wait for the network.

use std::sync::Arc;
use std::time::SystemTime;

use super::cloud::{CloudLogin, CloudProof};
use crate::auth::blocking;
use crate::auth::dial::{Dial, ThroughRelay};
use crate::auth::kerberos::{KerberosLogin, KerberosProof};
use crate::auth::login_context::LoginContext;
use crate::auth::oauth::{self, Token, TokenError};
use crate::config::access::SecretAccess;
use crate::config::oauth::OAuthLogin;
use crate::config::secret::Secret;
use crate::config::{
    ClientConfig, ConfigError, Credentials, Mechanism, Password, RelayRoute, SaslSettings, TlsSettings,
};
use crate::error::Error;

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
        Self::for_servers(
            config.bootstrap.join(","),
            config.relay.as_ref(),
            config.security.tls.clone(),
            dial,
        )
    }

    pub fn for_servers(
        addresses: String,
        relay: Option<&RelayRoute>,
        trust: Option<TlsSettings>,
        dial: Arc<dyn Dial>,
    ) -> Self {
        let context = dial.login_context();
        let cluster = match relay {
            Some(route) => {
                format!("{addresses} through {} {}", route.name, route.carries_token_requests).into()
            }
            None => addresses.into(),
        };
        let token_dial: Arc<dyn Dial> = match relay.filter(|route| route.carries_token_requests) {
            Some(route) => Arc::new(ThroughRelay { dial: dial.clone(), relay: route.name.clone() }),
            None => dial.clone(),
        };
        Self { dial, token_dial, context, cluster, trust }
    }
}

/// The credentials as they were read for one dial.
pub(crate) enum Login {
    Password(Password),
    OAuth(OAuthLogin),
    Cloud(CloudLogin),
    Kerberos(KerberosLogin),
}

/// The credentials that are presented to a broker.
pub(crate) enum Proof {
    Password(Password),
    Bearer { token: Token, login: OAuthLogin },
    Cloud(CloudProof),
    Kerberos(Box<KerberosProof>),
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
                Password::from_pair(mechanism, username, password, secrets).map(Self::Password)
            }
            Credentials::Jaas(line) => Password::from_jaas(mechanism, line, secrets).map(Self::Password),
            Credentials::OAuth(settings) => settings.resolve(secrets).map(Self::OAuth),
            Credentials::Cloud(settings) => CloudLogin::read(settings, mechanism, secrets).map(Self::Cloud),
            Credentials::Kerberos(settings) => KerberosLogin::read(settings, secrets).map(Self::Kerberos),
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
            Self::Kerberos(login) => login.short_name().map(|name| format!("User:{name}")),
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
            Self::Kerberos(login) => {
                match scope.context.kerberos.prove(scope.cluster.clone(), login, address).await {
                    Ok(proof) => Ok(Proof::Kerberos(Box::new(proof))),
                    Err(cause) => Err(Error::Authentication {
                        address: address.to_owned(),
                        reason: format!("GSSAPI: {}", super::shorten(&cause)),
                    }),
                }
            }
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

impl SaslSettings {
    /// Returns the user name and the password for another client library, or `None` if the mechanism uses a bearer
    /// token. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key, also for a delegation token and for Kerberos.
    pub fn user_and_password(&self, secrets: &SecretAccess) -> Result<Option<(Secret, Secret)>, ConfigError> {
        if self.mechanism == Mechanism::Gssapi {
            let message = "'lockstep verify' cannot log in with Kerberos; give it a listener with another login, in \
                           --source-config or --destination-config";
            return Err(ConfigError::new("sasl.mechanism", message));
        }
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
        Proof::Password(_) | Proof::Kerberos(_) => return Err(no_token().into()),
    };
    let principal = token.subject().unwrap_or_else(|| UNNAMED_PRINCIPAL.to_owned());
    Ok(BearerToken { token: token.value, principal, expires_at: token.expires_at, extensions })
}
