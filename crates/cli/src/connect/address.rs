//! Reads the URLs of `--url`. A URL may contain `NAME:SECRET@`, which no message repeats.

use std::net::IpAddr;

use ureq::http::Uri;

/// Returns the URLs with a scheme in lower case and without a final slash. Blank entries are left out.
pub fn normalized(urls: &[String]) -> Vec<String> {
    let given = urls.iter().map(|url| url.trim()).filter(|url| !url.is_empty());
    let normalize = |url: &str| {
        let (scheme, rest) = split_scheme(url).unwrap_or(("http", url));
        format!("{}://{}", scheme.to_ascii_lowercase(), rest.trim_end_matches('/'))
    };
    given.map(normalize).collect()
}

fn split_scheme(url: &str) -> Option<(&str, &str)> {
    url.split_once("://").filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

pub fn is_https(url: &str) -> bool {
    url.starts_with("https://")
}

pub fn has_credentials(url: &str) -> bool {
    url.contains('@')
}

/// Returns true if a request to the URL would leave this machine in plain HTTP.
pub fn is_unencrypted_remote(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    };
    !is_https(url) && !is_local
}

/// Returns a normalized URL without its credentials, for use in a message.
pub fn shown(url: &str) -> String {
    let (scheme, rest) = split_scheme(url).unwrap_or(("http", url));
    let rest = rest.rsplit('@').next().unwrap_or(rest);
    // A comma in a secret splits the URL. The first part then has the secret in place of a port.
    let authority = rest.split('/').next().unwrap_or(rest);
    let after_host = authority.rsplit(']').next().unwrap_or(authority);
    match after_host.split_once(':') {
        Some((_, port)) if port.parse::<u16>().is_err() => format!("{scheme}://(invalid host or port)"),
        _ => format!("{scheme}://{rest}"),
    }
}
