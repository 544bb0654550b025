//! Reaches a node through an HTTP proxy with the CONNECT method (RFC 9110, section 9.3.6).

use std::sync::Arc;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Network, split_address};
use crate::wire::bounded_ascii;

const RESPONSE_BYTES_MAX: usize = 16 * 1024;
const HEADERS_MAX: usize = 100;
const AUTHENTICATION_REQUIRED: u16 = 407;

/// An HTTP proxy. Its password appears neither in errors nor in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    address: Arc<str>,
    /// The user and the password in base64 (RFC 7617).
    credentials: Option<String>,
}

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST:PORT`. The scheme is optional.
    ///
    /// # Errors
    /// Returns a message that does not quote the text.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let rest = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err("only an http:// proxy is supported; the relay's own TLS runs through it"),
            None => text.trim(),
        };
        let (user, address) =
            rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
        let address = address.trim_end_matches('/');
        split_address(address).ok_or("must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT")?;
        let credentials = user.map(|user| STANDARD.encode(percent_decode_str(user).collect::<Vec<u8>>()));
        Ok(Self { address: address.into(), credentials })
    }

    pub fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }

    /// Returns a stream to `target`, whose name the proxy resolves.
    pub(super) async fn connect(&self, network: &dyn Network, target: &str) -> io::Result<BoxedStream> {
        let attempt = async {
            let mut stream = network.dial_node(self.address.clone()).await?;
            let login =
                self.credentials.as_ref().map(|login| format!("Proxy-Authorization: Basic {login}\r\n"));
            let request =
                format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", login.unwrap_or_default());
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await?;
            check_response(&mut stream).await.map(|()| stream)
        };
        attempt.await.map_err(|error| io::Error::other(format!("proxy {}: {error}", self.address)))
    }
}

/// Reads the proxy's response. No byte of the tunnel can follow it, because a TLS client speaks first.
async fn check_response(stream: &mut BoxedStream) -> io::Result<()> {
    let mut received = Vec::with_capacity(RESPONSE_BYTES_MAX);
    while received.len() < RESPONSE_BYTES_MAX && stream.read_buf(&mut received).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        if response.parse(&received).map_err(|_| io::Error::other("its response is not HTTP"))?.is_partial() {
            continue;
        }
        let hint = match response.code.unwrap_or_default() {
            200..300 => return Ok(()),
            AUTHENTICATION_REQUIRED => "check the user and the password in --proxy",
            _ => "check that it allows CONNECT to this host and port",
        };
        let (code, reason) =
            (response.code.unwrap_or_default(), bounded_ascii(response.reason.unwrap_or_default()));
        return Err(io::Error::other(format!("it responded with {code} {reason}; {hint}")));
    }
    Err(io::Error::other("it sent no complete response to CONNECT"))
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_gives_the_address_and_the_decoded_login() {
        let proxy = Proxy::parse("HTTP://ann:p%40ss@proxy.internal:3128/").unwrap();
        assert_eq!(
            (&*proxy.address, proxy.credentials),
            ("proxy.internal:3128", Some(STANDARD.encode("ann:p@ss")))
        );
        assert!(!Proxy::parse("[::1]:3128").unwrap().has_credentials());
        for text in ["https://proxy:3128", "socks5://proxy:1080", "http://proxy", "http://proxy:1/path"] {
            assert!(Proxy::parse(text).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn only_a_complete_success_opens_the_tunnel() {
        let check = async |response: &str| {
            let (near, mut far) = tokio::io::duplex(4);
            let mut near: BoxedStream = Box::new(near);
            let respond = async move { far.write_all(response.as_bytes()).await };
            let check = async move { check_response(&mut near).await.map_err(|error| error.to_string()) };
            tokio::join!(check, respond).0
        };
        assert_eq!(check("HTTP/1.0 200 Connection established\r\nVia: a\r\n\r\n").await, Ok(()));
        assert!(check("HTTP/1.1 407 Login\r\n\r\n").await.unwrap_err().ends_with("password in --proxy"));
        assert!(check("HTTP/1.1 200 OK\r\n").await.unwrap_err().contains("no complete response"));
        assert!(check("SSH-2.0\r\n").await.unwrap_err().contains("not HTTP"));
    }
}
