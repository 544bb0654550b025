//! Runs the logins to AWS and Google Cloud.

use std::time::Duration;

use super::{Exchange, LoginScope, Session, shorten};
use crate::auth::aws::{self, AwsLogin};
use crate::auth::google::GoogleLogin;
use crate::auth::oauth::Token;
use crate::config::access::SecretAccess;
use crate::config::{CloudSettings, ConfigError, Mechanism, Provider};
use crate::error::Error;
use crate::net::connection::Connection;

/// The pause before a rate limit is reported, so that no caller retries sooner than AWS recommends.
const RATE_LIMIT_PAUSE: Duration = Duration::from_secs(1);

/// The credentials as they were read for one dial.
pub(crate) enum CloudLogin {
    Aws(Box<AwsLogin>, Mechanism),
    Google(GoogleLogin),
}

/// The credentials that are presented to a broker.
pub(crate) struct CloudProof {
    login: CloudLogin,
    message: Message,
}

enum Message {
    Iam(Vec<u8>),
    Bearer(Token),
}

impl CloudLogin {
    /// Resolves the current credentials. This may block on the file system.
    pub fn read(
        settings: &CloudSettings,
        mechanism: Mechanism,
        secrets: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        let jaas = settings.read_jaas(secrets)?;
        let option = |name: &str| jaas.as_ref().and_then(|jaas| jaas.get(name)).map(str::to_owned);
        Ok(match &settings.provider {
            Provider::Aws(aws) => Self::Aws(Box::new(AwsLogin::read(aws, &option, secrets)?), mechanism),
            Provider::Google(google) => Self::Google(GoogleLogin::read(google, secrets)?),
        })
    }

    /// Returns the message for the broker at `address`, and fetches temporary credentials if it needs them.
    pub async fn prove(self, scope: &LoginScope, address: &str) -> Result<CloudProof, Error> {
        let dial = &scope.dial;
        let (cloud, message) = match &self {
            Self::Aws(aws, Mechanism::AwsMskIam) => {
                ("AWS", aws.payload(dial, address).await.map(Message::Iam))
            }
            Self::Aws(aws, _) => ("AWS", aws.token(dial, address).await.map(Message::Bearer)),
            Self::Google(google) => ("Google", google.token(dial).await.map(Message::Bearer)),
        };
        let message = message.map_err(|error| Error::Authentication {
            address: address.to_owned(),
            reason: format!("cannot sign in with {cloud} credentials: {error}"),
        })?;
        Ok(CloudProof { login: self, message })
    }
}

impl CloudProof {
    /// Returns the bearer token, or `None` for the mechanism AWS_MSK_IAM.
    pub fn into_token(self) -> Option<Token> {
        match self.message {
            Message::Bearer(token) => Some(token),
            Message::Iam(_) => None,
        }
    }

    /// Authenticates `connection`. A broker's rate limit is [`Error::Connect`], because a retry can succeed.
    pub async fn present(
        &self,
        connection: &Connection,
        scope: &LoginScope,
    ) -> Result<Option<Session>, Error> {
        let mut result = match &self.message {
            Message::Iam(payload) => send_iam(connection, payload).await,
            Message::Bearer(token) => {
                Exchange::start(connection, Mechanism::OAuthBearer).await?.bearer(token, &[]).await
            }
        };
        match &result {
            Err(Error::Authentication { address, reason }) if aws::is_rate_limit(reason) => {
                tokio::time::sleep(RATE_LIMIT_PAUSE).await;
                let reason =
                    "the broker limits the rate of new IAM connections (Too many connects)".to_owned();
                return Err(Error::Connect { address: address.clone(), reason });
            }
            Ok(_) | Err(Error::Authentication { .. }) => match &self.login {
                CloudLogin::Aws(aws, _) => aws.report(&scope.dial, connection.address(), result.is_ok()),
                CloudLogin::Google(google) => google.report(&scope.dial, result.is_ok()),
            },
            Err(_) => {}
        }
        if let (Err(Error::Authentication { address, reason }), CloudLogin::Aws(aws, _)) =
            (&mut result, &self.login)
            && let Some(problem) = aws.key_problem(&scope.dial, address)
        {
            *reason = format!("{reason}; {problem}");
        }
        result
    }
}

async fn send_iam(connection: &Connection, payload: &[u8]) -> Result<Option<Session>, Error> {
    let exchange = Exchange::start(connection, Mechanism::AwsMskIam).await?;
    let response = exchange.send(payload.to_vec()).await?;
    if let Some(message) = &response.error {
        // A message that repeats the request ends before the session token.
        let end = message.to_ascii_lowercase().find("x-amz-security-token").unwrap_or(message.len());
        return Err(exchange.failed(format!(
            "{}; check the access key, the region, and that the IAM policy allows kafka-cluster:Connect",
            shorten(&message[..end])
        )));
    }
    aws::check_confirmation(&response.bytes).map_err(|reason| exchange.failed(reason))?;
    Ok(response.session)
}
