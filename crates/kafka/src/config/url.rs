//! Validates the URL of a token or credentials endpoint.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use hyper::Uri;

/// A validated URL. It is displayed without its query, which can hold a secret.
#[derive(Clone)]
pub struct Endpoint {
    pub is_tls: bool,
    /// The host and the port as the URL has them.
    pub authority: String,
    pub address: Arc<str>,
    pub path_and_query: String,
}

impl Endpoint {
    /// Parses an `https://` or `http://` URL.
    ///
    /// # Errors
    /// Returns a description of the problem that does not quote the URL.
    pub fn parse(url: &str, allow_plain_http: bool) -> Result<Self, String> {
        let invalid = || "must be a URL such as https://login.example.com/oauth2/token".to_owned();
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let is_tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid()),
        };
        let authority = uri.authority().ok_or_else(invalid)?;
        if authority.as_str().contains('@') {
            return Err("must not contain a user name or a password".into());
        }
        let host = authority.host();
        let port: u16 = match authority.as_str().strip_prefix(host).ok_or_else(invalid)? {
            "" if is_tls => 443,
            "" => 80,
            rest => rest.strip_prefix(':').and_then(|port| port.parse().ok()).ok_or_else(invalid)?,
        };
        if host.is_empty() || port == 0 {
            return Err(invalid());
        }
        if !(is_tls || allow_plain_http || is_loopback(host)) {
            return Err("must use https, because http would send the credentials unencrypted; http is \
                        accepted only for localhost, 127.0.0.1 and [::1]"
                .into());
        }
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self {
            is_tls,
            authority: authority.to_string(),
            address: format!("{host}:{port}").into(),
            path_and_query: format!("{}{query}", uri.path()),
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        let path = self.path_and_query.split('?').next().unwrap_or_default();
        write!(f, "{scheme}://{}{path}", self.authority)
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn plain_http_is_accepted_only_on_loopback() {
        for (url, address) in [
            ("https://login.example/token?a=b", "login.example:443"),
            ("http://LOCALHOST/token", "LOCALHOST:80"),
            ("http://127.0.0.2:8080", "127.0.0.2:8080"),
            ("http://[::1]:8080/token", "[::1]:8080"),
        ] {
            assert_eq!(&*Endpoint::parse(url, false).unwrap().address, address);
        }
        for (url, message) in [
            ("http://login.example/token", "must use https"),
            ("http://localhost.example/token", "must use https"),
            ("http://127.0.0.1.example/token", "must use https"),
            ("http://localhost@login.example/", "must not contain a user name"),
            ("https://login.example:99999/", "must be a URL"),
            ("ftp://localhost/", "must be a URL"),
            ("login.example/token", "must be a URL"),
        ] {
            let error = Endpoint::parse(url, false).map(drop).unwrap_err();
            assert!(error.starts_with(message), "{url}: {error}");
        }
    }

    proptest! {
        #[test]
        fn a_query_is_never_shown(start in "(https?://)?[a-z0-9:@/.\\[\\]]{0,20}") {
            let shown = match Endpoint::parse(&format!("{start}?key=MaRkEr"), true) {
                Ok(endpoint) => endpoint.to_string(),
                Err(message) => message,
            };
            prop_assert!(!shown.contains("MaRkEr"), "{shown}");
        }
    }
}
