//! Gets the bearer token for an OAUTHBEARER login from a token endpoint, a file or the config.

mod assertion;
pub mod cache;
pub mod jwt;
mod token;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use crate::auth::blocking;
use crate::auth::dial::Dial;
use crate::auth::http::{self, HttpError, HttpRequest};
use crate::auth::sasl::LoginScope;
use crate::config::ConfigError;
use crate::config::oauth::{ENDPOINT, Field, INCLUDE_ID, TokenRequest, TokenSource};
use crate::config::url::Endpoint;

pub use cache::{Cache, Fetch, FetchFuture, Renewal};
pub use token::Token;

/// The reason why a login has no token.
pub(crate) enum TokenError {
    Config(ConfigError),
    Unavailable(HttpError),
}

/// Returns a valid token. Only the tokens of an endpoint are cached, so a new token in a file is used at once.
pub(crate) async fn token(source: &TokenSource, scope: &LoginScope) -> Result<Token, TokenError> {
    let dial = &scope.token_dial;
    match source {
        TokenSource::Given(field) => {
            let text = evaluate(field, dial).await.map_err(TokenError::Config)?;
            Token::new(&text, None, dial.now()).map_err(|what| {
                let file = if let Field::File(file) = field { file.path() } else { None };
                let holder = file.map_or("sasl.jaas.config".to_owned(), |path| path.display().to_string());
                TokenError::Unavailable(HttpError::permanent(format!("{holder} holds {what}")))
            })
        }
        TokenSource::Unsecured { claims, lifetime } => {
            let (mut claims, now) = (claims.clone(), dial.now());
            let issued = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            claims.insert("iat".into(), issued.into());
            claims.insert("exp".into(), (issued + lifetime.as_secs()).into());
            Ok(Token { value: jwt::unsigned(&claims.into()).as_str().into(), expires_at: now + *lifetime })
        }
        TokenSource::Endpoint(request) => {
            // An endpoint that is not allowed is a mistake in the config, and no retry can help.
            let allowed = scope.context.secrets.check_endpoint(&request.url);
            allowed.map_err(|message| TokenError::Config(ConfigError::new(ENDPOINT, message)))?;
            let key = cache_key(request, scope);
            let (request, dial) = (key.1.clone(), dial.clone());
            let fetch =
                move || -> FetchFuture<Token> { Box::pin(request_token(request.clone(), dial.clone())) };
            let renewal = Renewal { request_timeout: key.1.timeout, ..Renewal::new(Arc::new(fetch)) };
            scope.context.tokens.get(&key, renewal).await.map_err(TokenError::Unavailable)
        }
    }
}

/// Tells the cache whether a broker has accepted the token.
pub(crate) fn report(source: &TokenSource, scope: &LoginScope, token: &Token, is_accepted: bool) {
    if let TokenSource::Endpoint(request) = source {
        scope.context.tokens.report(
            &cache_key(request, scope),
            |held| held.value == token.value,
            is_accepted,
        );
    }
}

/// Returns the request with the CAs that it will trust, so that other CAs never share its token.
fn cache_key(request: &TokenRequest, scope: &LoginScope) -> (Arc<str>, TokenRequest) {
    let trust = request.trust.clone().or_else(|| scope.trust.clone());
    (scope.cluster.clone(), TokenRequest { trust, ..request.clone() })
}

/// Makes one attempt. Each attempt has a new assertion, because an endpoint may accept each one only once.
async fn request_token(request: TokenRequest, dial: Arc<dyn Dial>) -> Result<(Token, Duration), HttpError> {
    let endpoint = Endpoint::parse(&request.url, false).map_err(HttpError::permanent)?.to_string();
    let mut form = build_form(&request, &dial).await?;
    form.timeout = request.timeout;
    form.trust = request.trust;
    form.headers.extend(request.authorization.map(|value| ("authorization", value)));
    let sent_at = dial.now();
    let response = http::request(&dial, form).await?;
    let lacks_id = request
        .form
        .iter()
        .any(|(_, field)| matches!(field, Field::Signed(assertion) if !assertion.includes_id));
    let token = Token::from_response(&endpoint, &response, sent_at).map_err(|mut error| {
        if lacks_id && token::refuses_credentials(&response) {
            error.message += &format!("; Keycloak and some other providers also need {INCLUDE_ID}=true");
        }
        error
    })?;
    let lifetime = token.lifetime(dial.now());
    Ok((token, lifetime))
}

async fn build_form(request: &TokenRequest, dial: &Arc<dyn Dial>) -> Result<HttpRequest, HttpError> {
    let mut values = Vec::new();
    for (name, field) in &request.form {
        let value = evaluate(field, dial).await.map_err(|error| HttpError::permanent(error.to_string()))?;
        values.push((*name, value));
    }
    let fields: Vec<(&str, &str)> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
    Ok(HttpRequest::form(request.url.as_str(), &fields))
}

async fn evaluate(field: &Field, dial: &Arc<dyn Dial>) -> Result<String, ConfigError> {
    let secrets = dial.login_context().secrets;
    match field.clone() {
        Field::Text(value) => Ok(value.reveal_text()),
        Field::File(file) => {
            let content = blocking::read(move || file.resolve_text(&secrets)).await?;
            Ok(content.reveal_text().trim().to_owned())
        }
        Field::Signed(settings) => {
            let (now, id) = (dial.now(), dial.random());
            Ok(blocking::read(move || assertion::sign(&settings, &secrets, now, &id)).await?.reveal_text())
        }
    }
}
