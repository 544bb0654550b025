//! Signs requests with AWS Signature Version 4. The caller supplies the time.

use std::time::SystemTime;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

use crate::config::secret::Secret;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The characters that are percent-encoded. Only the unreserved characters of RFC 3986 are not.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
pub(super) const FORM: &str = "application/x-www-form-urlencoded";

/// An access key. A temporary key also has a session token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AccessKey {
    pub id: String,
    pub secret: Secret,
    pub session_token: Option<Secret>,
}

impl AccessKey {
    pub fn new(id: &str, secret: &str, session_token: Option<&str>) -> Self {
        Self { id: id.to_owned(), secret: secret.into(), session_token: session_token.map(Secret::from) }
    }

    fn session_token_text(&self) -> Option<String> {
        self.session_token.as_ref().map(Secret::reveal_text)
    }
}

/// Signs requests to one service in one region at one time.
pub(super) struct Signer<'a> {
    key: &'a AccessKey,
    /// The time as `yyyyMMddTHHmmssZ`.
    timestamp: String,
    scope: String,
}

impl<'a> Signer<'a> {
    pub fn new(key: &'a AccessKey, region: &str, service: &str, now: SystemTime) -> Self {
        let now = now.max(SystemTime::UNIX_EPOCH);
        let timestamp = humantime::format_rfc3339_seconds(now).to_string().replace(['-', ':'], "");
        let scope = format!("{}/{region}/{service}/aws4_request", &timestamp[..8]);
        Self { key, timestamp, scope }
    }

    /// Returns the query parameters of a presigned `GET https://HOST/?Action=ACTION`. They are not encoded.
    pub fn presign(&self, host: &str, action: &str, valid_seconds: u64) -> Vec<(&'static str, String)> {
        // The canonical request needs the parameters in the order of their names.
        let mut query = vec![
            ("Action", action.to_owned()),
            ("X-Amz-Algorithm", ALGORITHM.to_owned()),
            ("X-Amz-Credential", format!("{}/{}", self.key.id, self.scope)),
            ("X-Amz-Date", self.timestamp.clone()),
            ("X-Amz-Expires", valid_seconds.to_string()),
        ];
        query.extend(self.key.session_token_text().map(|token| ("X-Amz-Security-Token", token)));
        query.push(("X-Amz-SignedHeaders", "host".to_owned()));
        let request = format!("GET\n/\n{}\nhost:{host}\n\nhost\n{}", encode_pairs(&query), sha256_hex(""));
        query.push(("X-Amz-Signature", self.signature(&request)));
        query
    }

    /// Returns the headers of a signed `POST /` with a form as its body. The HTTP client adds `Host`.
    pub fn form_headers(&self, host: &str, body: &str) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("content-type", FORM.to_owned()),
            ("host", host.to_owned()),
            ("x-amz-date", self.timestamp.clone()),
        ];
        headers.extend(self.key.session_token_text().map(|token| ("x-amz-security-token", token)));
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: Vec<String> = headers.iter().map(|(name, value)| format!("{name}:{value}")).collect();
        let request = format!("POST\n/\n\n{}\n\n{names}\n{}", lines.join("\n"), sha256_hex(body));
        let authorization = format!(
            "{ALGORITHM} Credential={}/{}, SignedHeaders={names}, Signature={}",
            self.key.id,
            self.scope,
            self.signature(&request)
        );
        headers.retain(|(name, _)| *name != "host");
        headers.push(("authorization", authorization));
        headers
    }

    fn signature(&self, canonical_request: &str) -> String {
        let text =
            format!("{ALGORITHM}\n{}\n{}\n{}", self.timestamp, self.scope, sha256_hex(canonical_request));
        let mut bytes = [b"AWS4".as_slice(), self.key.secret.reveal()].concat();
        for part in self.scope.split('/').chain([text.as_str()]) {
            bytes = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &bytes), part.as_bytes()).as_ref().to_vec();
        }
        hex(&bytes)
    }
}

/// Encodes `pairs` as a query or a form, in their order.
pub(super) fn encode_pairs(pairs: &[(&str, String)]) -> String {
    let pairs = pairs.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ENCODED)));
    pairs.collect::<Vec<_>>().join("&")
}

fn sha256_hex(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
