//! A bearer token, and the parsers for a token endpoint's response (RFC 6749, section 5) and a token file.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::jwt;
use crate::auth::http::{HttpError, HttpResponse};
use crate::config::secret::Secret;

/// The assumed lifetime of a token whose expiry is unknown.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(300);
/// A longer lifetime is cut to this, so that arithmetic on times cannot overflow.
const LIFETIME_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// The error codes of OAuth and their fixes. No other text of a response is shown, because an endpoint may
/// repeat the credentials that it was sent.
const ERROR_CODES: [(&str, &str); 9] = [
    ("invalid_client", "check the client id and its secret or assertion"),
    ("unauthorized_client", "check the client's credentials and that it may use this grant type"),
    ("invalid_grant", "check the assertion's key, claims and expiry"),
    ("invalid_scope", "check the scope"),
    ("invalid_request", "check the scope and the other settings that the provider requires"),
    ("unsupported_grant_type", "check the grant type"),
    ("access_denied", "check the client's permissions"),
    (
        "invalid_dpop_proof",
        "turn off the client's DPoP requirement at the provider, because Kafka takes only bearer tokens",
    ),
    ("invalid_resource", "check the scope, and that its application exists in this tenant"),
];

/// The number by which Microsoft Entra ID tells an expired client secret from a wrong one.
const ENTRA_SECRET_EXPIRED: u64 = 7_000_222;
/// The limit for the numbers of `error_codes` that a message shows. Entra sends one or two.
const ENTRA_CODES_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub value: Secret,
    pub expires_at: SystemTime,
}

impl Token {
    /// Validates the text of a token. The token expires after `expires_in` or at its claim `exp`, whichever is
    /// earlier.
    ///
    /// # Errors
    /// Returns a phrase that describes the token, such as "an empty token".
    pub fn new(text: &str, expires_in: Option<Duration>, now: SystemTime) -> Result<Self, String> {
        if text.is_empty() {
            return Err("an empty token".into());
        }
        // A control character could add fields to the SASL message.
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("a token with spaces or other characters that a bearer token cannot have".into());
        }
        let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let claimed = jwt::claims(text).and_then(|claims| seconds(claims.get("exp")?));
        if let Some(ago) = claimed.and_then(|expiry| since_epoch.checked_sub(expiry)) {
            let ago = humantime::format_duration(Duration::from_secs(ago.as_secs()));
            return Err(format!("a token that expired {ago} ago by this machine's clock"));
        }
        let lifetimes = claimed.map(|expiry| expiry - since_epoch).into_iter().chain(expires_in);
        let lifetime = lifetimes.min().unwrap_or(LIFETIME_DEFAULT).min(LIFETIME_MAX);
        if lifetime.is_zero() {
            return Err("a token that has expired".into());
        }
        Ok(Self { value: text.into(), expires_at: now + lifetime })
    }

    /// Reads the response of the token endpoint that is displayed as `endpoint`.
    ///
    /// # Errors
    /// Returns an error that names the endpoint, and that quotes the body only for a standard error code.
    pub fn from_response(
        endpoint: &str,
        response: &HttpResponse,
        now: SystemTime,
    ) -> Result<Self, HttpError> {
        let json = serde_json::from_slice::<Value>(&response.body).ok();
        let field = |name: &str| json.as_ref().and_then(|json| json.get(name));
        let text = |name: &str| field(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let status = response.status;
        if !(200..300).contains(&status) {
            let detail = describe_refusal(status, text("error"), field("error_codes"));
            let message = format!("{endpoint} responded with status {status}{detail}");
            return Err(response.error(message, matches!(status, 408 | 429 | 500 | 502..=504)));
        }
        let invalid = |what: &str| HttpError::permanent(format!("{endpoint} responded with {what}"));
        if json.is_none() {
            return Err(invalid("a body that is not JSON; check the URL"));
        }
        let token = text("access_token").or_else(|| text("id_token"));
        let token = token.ok_or_else(|| invalid("JSON that has no access_token; check the URL"))?;
        Self::new(token.trim(), field("expires_in").and_then(seconds), now).map_err(|what| invalid(&what))
    }

    /// Returns the time that is left until the token expires.
    pub fn lifetime(&self, now: SystemTime) -> Duration {
        self.expires_at.duration_since(now).unwrap_or_default()
    }

    /// Returns the claim `sub` if the token is a JWT that has it.
    pub fn subject(&self) -> Option<String> {
        let claims = jwt::claims(std::str::from_utf8(self.value.reveal()).ok()?)?;
        claims.get("sub")?.as_str().filter(|subject| !subject.is_empty()).map(str::to_owned)
    }
}

/// Returns true if the response has one of the two codes for a refused assertion (RFC 7523, section 3).
pub(super) fn refuses_credentials(response: &HttpResponse) -> bool {
    let json = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
    matches!(json["error"].as_str(), Some("invalid_client" | "invalid_grant"))
}

/// Returns the known codes of an error response and the fix, as the end of a message.
fn describe_refusal(status: u16, error: Option<&str>, entra_codes: Option<&Value>) -> String {
    let known = ERROR_CODES.iter().find(|(code, _)| error == Some(*code));
    let numbers = entra_codes.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_u64);
    let numbers: Vec<u64> = numbers.take(ENTRA_CODES_MAX).collect();
    let mut codes: Vec<String> = known.iter().map(|(code, _)| (*code).to_owned()).collect();
    codes.extend(numbers.iter().map(|number| format!("AADSTS{number}")));
    let codes = if codes.is_empty() { String::new() } else { format!(" ({})", codes.join(", ")) };
    let fix = match (known, status) {
        _ if numbers.contains(&ENTRA_SECRET_EXPIRED) => "the client secret has expired, so create a new one",
        (Some((_, fix)), _) => fix,
        (None, 401 | 403) => "check the client's credentials",
        (None, 404 | 405) => "check the URL",
        (None, _) => return codes,
    };
    format!("{codes}; {fix}")
}

/// Reads a number of seconds. Some providers send it as a string.
fn seconds(value: &Value) -> Option<Duration> {
    let seconds: f64 = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
    Duration::try_from_secs_f64(seconds.max(0.0)).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_000_000)
    }

    fn read(status: u16, body: &str) -> Result<Token, HttpError> {
        Token::from_response(
            "E",
            &HttpResponse { status, body: body.to_owned().into(), retry_after: Duration::ZERO },
            now(),
        )
    }

    #[test]
    fn the_earlier_of_both_expiries_counts() {
        let jwt = jwt::unsigned(&json!({"exp": 1_000_100}));
        for (body, lifetime) in [
            (json!({"access_token": "opaque", "expires_in": 60}), 60),
            (json!({"access_token": "opaque", "expires_in": "70"}), 70),
            (json!({"access_token": "opaque"}), 300),
            (json!({"id_token": jwt}), 100),
            (json!({"access_token": jwt, "expires_in": 3600}), 100),
            (json!({"access_token": jwt, "expires_in": 10}), 10),
        ] {
            assert_eq!(read(200, &body.to_string()).unwrap().lifetime(now()).as_secs(), lifetime, "{body}");
        }
    }

    #[test]
    fn an_unusable_response_names_the_cause() {
        let expired = json!({"access_token": jwt::unsigned(&json!({"exp": 999_880}))}).to_string();
        for (status, body, message, is_transient) in [
            (200, "<html>", "a body that is not JSON; check the URL", false),
            (200, "[]", "JSON that has no access_token; check the URL", false),
            (200, &*expired, "a token that expired 2m ago by this machine's clock", false),
            (200, r#"{"access_token":"a","expires_in":-1}"#, "a token that has expired", false),
            (200, r#"{"access_token":"a\u0001b=c"}"#, "a token with spaces", false),
            (400, r#"{"error":"invalid_scope"}"#, "status 400 (invalid_scope); check the scope", false),
            (400, r#"{"error":"invalid_dpop_proof"}"#, "status 400 (invalid_dpop_proof); turn off", false),
            (
                400,
                r#"{"error":"invalid_resource","error_codes":[500011]}"#,
                "status 400 (invalid_resource, AADSTS500011); check the scope",
                false,
            ),
            (
                401,
                r#"{"error":"invalid_client","error_codes":["text",7000222]}"#,
                "status 401 (invalid_client, AADSTS7000222); the client secret has expired",
                false,
            ),
            (503, "", "status 503", true),
        ] {
            let error = read(status, body).unwrap_err();
            assert!(error.message.starts_with(&format!("E responded with {message}")), "{error}");
            assert_eq!(error.is_transient, is_transient, "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_response_causes_a_panic_or_is_quoted(
            status in prop_oneof![Just(200u16), 100u16..600],
            (expires_in, expiry) in (any::<f64>(), any::<f64>()),
            text in "\\PC{0,8}",
        ) {
            let secret = format!("MaRkEr{text}");
            for token in [secret.clone(), jwt::unsigned(&json!({"exp": expiry, "sub": secret}))] {
                let body = json!({
                    "access_token": token, "expires_in": expires_in, "error": secret, "error_description": secret,
                });
                let shown = format!("{:?}", read(status, &body.to_string()));
                prop_assert!(!shown.contains("MaRkEr"), "{shown}");
            }
        }
    }
}
