//! Refuses requests that a foreign web page sends through the user's browser.
//!
//! A page can send a request to any address that the browser reaches. The `Origin` header reveals such a
//! request. A page can also point its own host name at a node (DNS rebinding), and only the `Host` header
//! reveals that. No header proves that a request is not a browser's, so every request is checked.

use std::net::IpAddr;

use axum::http::{HeaderMap, Method};
use operations::error::{ApiError, ApiResult};
use runtime::address::host_of;

const FOREIGN_HOST: &str = "Host: this node has no API keys, so it refuses host names that it does not know; use \
                            localhost in the URL, or add the URL's host to the node's --allowed-hosts";
const FOREIGN_ORIGIN: &str = "Origin: the request comes from a web page that does not belong to this node; if you \
                              trust the page, add its host name to the node's --allowed-hosts";

/// The values of `Host` that a request may have without an entry in `--allowed-hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnHosts {
    /// `localhost` and the loopback addresses.
    Loopback,
    /// `localhost` and every IP address. DNS rebinding needs a name.
    Addresses,
    /// Every host. This is for nodes with API keys, because a browser has no key for a foreign host name.
    Any,
}

#[derive(Debug)]
pub(super) struct BrowserGuard {
    own_hosts: OwnHosts,
    /// Entries of the form `HOST` or `HOST:PORT`.
    allowed: Vec<String>,
}

impl BrowserGuard {
    /// An allowed entry can also be an origin, such as `https://proxy.example`. Its scheme is ignored.
    pub fn new(own_hosts: OwnHosts, allowed: &[String]) -> Self {
        let authority = |entry: &String| {
            entry.split_once("://").map_or(entry.as_str(), |(_, rest)| rest).trim_end_matches('/').to_owned()
        };
        Self { own_hosts, allowed: allowed.iter().map(authority).collect() }
    }

    /// Checks the `Host` and `Origin` of a request.
    ///
    /// `Origin` is also checked on a node with API keys, because a browser remembers Basic credentials and
    /// adds them to requests from other pages. The same holds for the cookie that a sign-on proxy turns into a token.
    pub fn check(&self, method: &Method, headers: &HeaderMap) -> ApiResult<()> {
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let origin = text("origin");
        let site = text("sec-fetch-site");
        // A browser always sends `Host`, but the health checks of some load balancers do not.
        let host = text("host");
        if host.is_some_and(|host| !self.is_own(host) && !self.is_allowed(host)) {
            return Err(ApiError::forbidden(FOREIGN_HOST.to_owned()));
        }
        // This also reveals a page that has the node's host but another scheme.
        let is_cross_origin = matches!(site, Some("cross-site" | "same-site"));
        let is_foreign = match origin {
            Some(origin) => !origin.split_once("://").is_some_and(|(_, authority)| {
                let is_same_host = host.is_some_and(|host| host.eq_ignore_ascii_case(authority));
                (is_same_host && !is_cross_origin) || self.is_allowed(authority)
            }),
            // Following a link sends no `Origin`, and the linking page cannot read the response.
            None => !method.is_safe() && is_cross_origin,
        };
        if is_foreign { Err(ApiError::forbidden(FOREIGN_ORIGIN.to_owned())) } else { Ok(()) }
    }

    fn is_own(&self, authority: &str) -> bool {
        let host = host_of(authority);
        let address = host.parse::<IpAddr>().ok();
        match self.own_hosts {
            _ if host.eq_ignore_ascii_case("localhost") => true,
            OwnHosts::Loopback => address.is_some_and(|address| address.to_canonical().is_loopback()),
            OwnHosts::Addresses => address.is_some(),
            OwnHosts::Any => true,
        }
    }

    fn is_allowed(&self, authority: &str) -> bool {
        let host = host_of(authority);
        self.allowed.iter().any(|entry| {
            entry.eq_ignore_ascii_case(authority) || entry.trim_matches(['[', ']']).eq_ignore_ascii_case(host)
        })
    }
}
