//! Gets temporary access keys from STS, a container's agent or the instance metadata service (IMDSv2).
//!
//! The requests trust only the system's CAs. The cluster's trust store is chosen by the author of the config,
//! and these requests carry the node's own credentials.

use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;

use super::sigv4::{AccessKey, FORM, Signer, encode_pairs};
use super::sources::{Chain, Origin, Role};
use crate::auth::dial::Dial;
use crate::auth::http::{self, HttpError, HttpRequest, HttpResponse, Method};
use crate::config::secret::Secret;

/// The lifetime of an IMDSv2 session, which serves two requests.
const INSTANCE_SESSION_SECONDS: &str = "60";
/// The error codes of STS that it sends with status 400, and for which a retry can succeed.
const STS_TRANSIENT_CODES: [&str; 2] = ["Throttling", "IDPCommunicationError"];

/// An access key, with its expiry if it was issued as a temporary key.
#[derive(Clone)]
pub(crate) struct IssuedKey {
    pub(super) key: AccessKey,
    pub(super) expires_at: Option<SystemTime>,
}

/// An STS endpoint. The URL has no path and no trailing slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sts {
    pub url: String,
    pub region: String,
}

/// Runs the steps of `chain` once.
pub(super) async fn fetch(dial: &Arc<dyn Dial>, chain: &Chain, sts: &Sts) -> Result<IssuedKey, HttpError> {
    let mut issued = match &chain.origin {
        Origin::Key(key) => IssuedKey { key: key.clone(), expires_at: None },
        Origin::WebIdentity { token, role } => {
            let mut form = role_form("AssumeRoleWithWebIdentity", role);
            form.push(("WebIdentityToken", token.value.reveal_text()));
            call_sts(dial, sts, encode_pairs(&form), vec![("content-type", FORM.to_owned())]).await?
        }
        Origin::Container { url, authorization } => {
            let headers = authorization.iter().map(|token| ("authorization", token.value.clone())).collect();
            let body = call_local(dial, "the container endpoint", Method::GET, url, headers).await?;
            from_json("the container endpoint", &body)?
        }
        Origin::Instance { endpoint } => from_instance(dial, endpoint).await?,
    };
    for role in &chain.roles {
        let mut form = role_form("AssumeRole", role);
        form.extend(role.external_id.as_ref().map(|id| ("ExternalId", id.reveal_text())));
        let body = encode_pairs(&form);
        let host = sts.url.split_once("://").map_or("", |(_, host)| host);
        let headers = Signer::new(&issued.key, &sts.region, "sts", dial.now()).form_headers(host, &body);
        issued = call_sts(dial, sts, body, headers).await?;
    }
    Ok(issued)
}

fn role_form(action: &str, role: &Role) -> Vec<(&'static str, String)> {
    vec![
        ("Action", action.to_owned()),
        ("Version", "2011-06-15".to_owned()),
        ("RoleArn", role.arn.clone()),
        ("RoleSessionName", role.session_name.clone()),
    ]
}

async fn call_sts(
    dial: &Arc<dyn Dial>,
    sts: &Sts,
    body: String,
    headers: Vec<(&'static str, String)>,
) -> Result<IssuedKey, HttpError> {
    let headers = headers.into_iter().map(|(name, value)| (name, Secret::from(value.as_str()))).collect();
    let url = format!("{}/", sts.url);
    let request = HttpRequest { headers, body: body.into_bytes(), ..HttpRequest::new(Method::POST, url) };
    from_sts_response(&http::request(dial, request).await?)
}

/// Reads a response of STS. An error shows only the error code, because the message can repeat the request.
pub(super) fn from_sts_response(response: &HttpResponse) -> Result<IssuedKey, HttpError> {
    let xml = String::from_utf8_lossy(&response.body);
    if response.status == 200 {
        let fields = ["AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration"];
        return issued_key("AWS STS", fields.map(|name| element(&xml, name)));
    }
    let is_code = |code: &&str| code.len() <= 40 && code.bytes().all(|byte| byte.is_ascii_alphabetic());
    let code = element(&xml, "Code").filter(is_code).unwrap_or("no error code");
    Err(response.error(
        format!(
            "AWS STS did not grant the role (status {}, {code}); check the role's ARN and trust policy, and \
             the credentials that assume it",
            response.status
        ),
        is_transient(response.status) || STS_TRANSIENT_CODES.contains(&code),
    ))
}

/// Returns the text of the first element called `name`. No value that is read here can contain an XML entity.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}

fn is_transient(status: u16) -> bool {
    status == 429 || status >= 500
}

/// Asks a service on this machine. These services do not offer TLS.
async fn call_local(
    dial: &Arc<dyn Dial>,
    service: &str,
    method: Method,
    url: &str,
    headers: Vec<(&'static str, Secret)>,
) -> Result<String, HttpError> {
    let request = HttpRequest { headers, allow_plain_http: true, ..HttpRequest::new(method, url) };
    let response = http::request(dial, request).await?;
    let status = response.status;
    if status != 200 {
        let message =
            format!("{service} responded with status {status}; check that this node has an IAM role");
        return Err(response.error(message, is_transient(status)));
    }
    Ok(String::from_utf8_lossy(&response.body).trim().to_owned())
}

async fn from_instance(dial: &Arc<dyn Dial>, endpoint: &str) -> Result<IssuedKey, HttpError> {
    let service = "the instance metadata service";
    let headers = vec![
        ("x-aws-ec2-metadata-token-ttl-seconds", Secret::from(INSTANCE_SESSION_SECONDS)),
        ("content-length", Secret::from("0")),
    ];
    let url = format!("{endpoint}/latest/api/token");
    let session = call_local(dial, service, Method::PUT, &url, headers).await?;
    let headers = vec![("x-aws-ec2-metadata-token", Secret::from(session.as_str()))];
    let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/");
    let role = call_local(dial, service, Method::GET, &url, headers.clone()).await?;
    if role.is_empty() || !role.chars().all(|c| c.is_ascii_alphanumeric() || "+=,.@_-".contains(c)) {
        return Err(HttpError::permanent(format!("{service} did not respond with the name of one role")));
    }
    let url = format!("{url}{role}");
    from_json(service, &call_local(dial, service, Method::GET, &url, headers).await?)
}

fn from_json(service: &str, body: &str) -> Result<IssuedKey, HttpError> {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    issued_key(
        service,
        ["AccessKeyId", "SecretAccessKey", "Token", "Expiration"].map(|name| json[name].as_str()),
    )
}

fn issued_key(service: &str, fields: [Option<&str>; 4]) -> Result<IssuedKey, HttpError> {
    let invalid = |what: &str| HttpError::permanent(format!("{service} responded without {what}"));
    let [Some(id), Some(secret), token, expiry] = fields.map(|field| field.filter(|text| !text.is_empty()))
    else {
        return Err(invalid("an access key"));
    };
    let parse = |text: &str| humantime::parse_rfc3339_weak(text).map_err(|_| invalid("a valid expiry"));
    let expires_at = expiry.map(parse).transpose()?;
    Ok(IssuedKey { key: AccessKey::new(id, secret, token), expires_at })
}
