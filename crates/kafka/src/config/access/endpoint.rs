//! Compares URLs by scheme, host, port and whole path segments.

use hyper::Uri;
use percent_encoding::percent_decode_str;

#[derive(Debug)]
pub(super) struct Endpoint {
    is_https: bool,
    host: String,
    port: u16,
    segments: Vec<String>,
}

impl Endpoint {
    /// Parses a URL. It rejects every form that a server could read as another host or a parent path.
    pub(super) fn parse(url: &str) -> Result<Self, &'static str> {
        let uri: Uri = url.parse().map_err(|_| "it is not a URL")?;
        let (is_https, default_port) = match uri.scheme_str().map(str::to_ascii_lowercase).as_deref() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err("it must start with https:// or http://"),
        };
        let authority = uri.authority().filter(|found| !found.host().is_empty()).ok_or("it has no host")?;
        if authority.as_str().contains('@') {
            return Err("it must not contain a user name or password");
        }
        let port = match authority.port_u16() {
            Some(port) => port,
            None if authority.as_str() == authority.host() => default_port,
            None => return Err("its port is invalid"),
        };
        let path = uri.path().trim_end_matches('/');
        let segments: Vec<String> = path.split('/').skip(1).map(str::to_owned).collect();
        if segments.iter().any(|segment| can_leave_its_folder(segment)) {
            return Err("its path must not contain '..', a backslash, or an encoded '/' or '%'");
        }
        Ok(Self { is_https, host: authority.host().to_ascii_lowercase(), port, segments })
    }

    /// Parses an entry of an allow-list.
    pub(super) fn parse_prefix(url: &str) -> Result<Self, &'static str> {
        if url.contains(['?', '#', '*']) {
            return Err("it must be the start of a URL, without a query, a fragment or a wildcard");
        }
        Self::parse(url)
    }

    pub(super) fn contains(&self, other: &Self) -> bool {
        (self.is_https, &self.host, self.port) == (other.is_https, &other.host, other.port)
            && other.segments.starts_with(&self.segments)
    }
}

/// Servers differ in how they decode a path. Some decode twice, and some drop everything after a semicolon.
fn can_leave_its_folder(segment: &str) -> bool {
    let decoded = percent_decode_str(segment).decode_utf8_lossy();
    decoded.starts_with("..") || decoded.contains(['/', '\\', '%']) || decoded.contains(char::is_control)
}
