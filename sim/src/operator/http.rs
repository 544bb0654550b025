//! A minimal HTTP/1.1 client that opens one connection per request. It shares no code with the server under
//! test.

use std::io;

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use turmoil::net::TcpStream;

use crate::hosts::node_api::PORT;
use crate::model::requests::ApiRequest;

/// This limit exceeds the longest list of mirrors in a simulation.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, PartialEq)]
pub struct HttpResponse {
    pub status: u16,
    pub retry_after_seconds: Option<u64>,
    /// The JSON body, or null if the response has none.
    pub body: Value,
}

impl HttpResponse {
    /// Returns the code and message of an error response.
    pub fn error(&self) -> (u64, &str) {
        let code = self.body["error_code"].as_u64().unwrap_or_default();
        (code, self.body["message"].as_str().unwrap_or_default())
    }
}

/// The reason why a request got no response.
#[derive(Debug)]
pub enum HttpError {
    /// Nothing was sent.
    NoConnection(io::Error),
    /// The outcome of the request is unknown.
    NoResponse(io::Error),
}

/// # Errors
/// Returns an error if the network fails or the response is malformed.
pub async fn send(host: &str, request: &ApiRequest) -> Result<HttpResponse, HttpError> {
    let mut stream = TcpStream::connect((host, PORT)).await.map_err(HttpError::NoConnection)?;
    let answered = async {
        stream.write_all(&encode_request(host, request)).await?;
        let mut bytes = Vec::new();
        (&mut stream).take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes).await?;
        read(&bytes).ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "the response is incomplete"))
    };
    answered.await.map_err(HttpError::NoResponse)
}

fn encode_request(host: &str, request: &ApiRequest) -> Vec<u8> {
    let ApiRequest { method, target, body, .. } = request;
    let body = body.as_ref().map(Value::to_string).unwrap_or_default();
    let content = if body.is_empty() { "" } else { "Content-Type: application/json\r\n" };
    let length = body.len();
    format!(
        "{method} {target} HTTP/1.1\r\nHost: {host}:{PORT}\r\nConnection: close\r\n{content}Content-Length: \
         {length}\r\n\r\n{body}"
    )
    .into_bytes()
}

/// Parses a response. Returns `None` if it is truncated or malformed.
fn read(bytes: &[u8]) -> Option<HttpResponse> {
    const END: &[u8] = b"\r\n\r\n";
    let end = bytes.windows(END.len()).position(|window| window == END)?;
    let (head, body) = (std::str::from_utf8(&bytes[..end]).ok()?, &bytes[end + END.len()..]);
    let mut lines = head.split("\r\n");
    let status = lines.next()?.strip_prefix("HTTP/1.1 ")?.split(' ').next()?.parse().ok()?;
    let headers: Vec<(&str, &str)> = lines.filter_map(|line| line.split_once(": ")).collect();
    let number = |name: &str| {
        let found = headers.iter().find(|(header, _)| header.eq_ignore_ascii_case(name));
        found.and_then(|(_, value)| value.parse::<u64>().ok())
    };
    if number("content-length").unwrap_or_default() != body.len() as u64 {
        return None;
    }
    let body = if body.is_empty() { Value::Null } else { serde_json::from_slice(body).ok()? };
    Some(HttpResponse { status, retry_after_seconds: number("retry-after"), body })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn incomplete_response_is_rejected() {
        let text = b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\ncontent-length: 18\r\n\r\n{\"error_code\":503}";
        let whole =
            HttpResponse { status: 503, retry_after_seconds: Some(1), body: json!({"error_code": 503}) };
        assert_eq!(read(text), Some(whole));
        for length in 0..text.len() {
            assert_eq!(read(&text[..length]), None, "{length}");
        }
        let empty = HttpResponse { status: 204, retry_after_seconds: None, body: Value::Null };
        assert_eq!(read(b"HTTP/1.1 204 No Content\r\n\r\n"), Some(empty));
    }
}
