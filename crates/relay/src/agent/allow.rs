//! The addresses that the fleet may reach through a relay. The source's site sets them with `--allow`.
//!
//! The check applies to IP addresses, after name resolution. The relay then connects to exactly the addresses that
//! passed, so a name cannot change its meaning between the check and the connection.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ipnet::IpNet;
use runtime::address::Address;

use super::Network;

/// The longest name in DNS (RFC 1035).
const HOST_BYTES_MAX: usize = 253;

const FORMS: &str = "write HOST:PORT, IP:PORT or NETWORK/BITS:PORT, such as kafka-1.internal:9092 or \
     10.1.0.0/24:9092-9094, with an IPv6 address or network in brackets";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowList(Vec<Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    hosts: Hosts,
    ports: RangeInclusive<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    /// The addresses to which the name resolves at the time of a request.
    Name(String),
    Network(IpNet),
}

impl AllowList {
    /// # Errors
    /// Returns a message with the first invalid entry, or if there is no entry.
    pub fn parse(entries: &[impl AsRef<str>]) -> Result<Self, String> {
        let entries = entries.iter().map(|entry| entry.as_ref().trim()).filter(|entry| !entry.is_empty());
        let parse = |text: &str| match Entry::parse(text) {
            Some(entry) => Ok(entry),
            None if text.contains('*') => {
                Err(format!("'{}' has a wildcard, which cannot be checked; {FORMS}", text.escape_debug()))
            }
            None => Err(format!("'{}' is not valid; {FORMS}", text.escape_debug())),
        };
        let entries = entries.map(parse).collect::<Result<Vec<_>, _>>()?;
        if entries.is_empty() {
            Err(format!("list every broker of the source; {FORMS}"))
        } else {
            Ok(Self(entries))
        }
    }

    /// Returns the allowed addresses of `host:port`, of which there is at least one.
    ///
    /// # Errors
    /// Returns a reason that completes the phrase "the relay". For a name that is not listed, it does not reveal
    /// whether the name exists at the site.
    pub(super) async fn resolve(
        &self,
        network: &dyn Network,
        address: &str,
    ) -> Result<Vec<SocketAddr>, String> {
        let denied = || "does not allow this address; add it to the relay's --allow".to_owned();
        let (host, port) = split_address(address).ok_or_else(denied)?;
        let (mut names, mut networks) = (Vec::new(), Vec::new());
        for entry in self.0.iter().filter(|entry| entry.ports.contains(&port)) {
            match &entry.hosts {
                Hosts::Name(name) => names.push(name.as_str()),
                Hosts::Network(net) => networks.push(*net),
            }
        }
        if names.is_empty() && networks.is_empty() {
            return Err(denied());
        }
        let is_listed = names.iter().any(|name| name.eq_ignore_ascii_case(host));
        let found = match network.resolve(host).await {
            Ok(found) => found,
            Err(error) if is_listed => return Err(format!("cannot resolve the name: {error}")),
            Err(_) => return Err(denied()),
        };
        let within = |networks: &[IpNet]| -> Vec<SocketAddr> {
            let found = found.iter().map(IpAddr::to_canonical);
            let allowed = found.filter(|ip| is_listed || networks.iter().any(|net| net.contains(ip)));
            allowed.map(|ip| SocketAddr::new(ip, port)).collect()
        };
        // A broker may be listed under another name than it advertises. The first match ends the lookups.
        let mut lookups: Option<FuturesUnordered<_>> = None;
        let mut allowed = within(&networks);
        while allowed.is_empty() {
            let lookups =
                lookups.get_or_insert_with(|| names.iter().map(|name| network.resolve(name)).collect());
            let listed = lookups.next().await.ok_or_else(denied)?.unwrap_or_default();
            allowed = within(&listed.iter().map(|ip| ip.to_canonical().into()).collect::<Vec<IpNet>>());
        }
        Ok(allowed)
    }
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        let (host, ports) = split_entry(text)?;
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let ports = parse_port(first)?..=parse_port(last)?;
        let hosts = match (host.parse::<IpAddr>(), host.parse::<IpNet>()) {
            (Ok(ip), _) => Hosts::Network(ip.to_canonical().into()),
            (_, Ok(network)) => Hosts::Network(network),
            // A resolver would read a mistyped address such as 10.1.2 as another address.
            _ if is_name(host) && host.bytes().any(|byte| byte.is_ascii_alphabetic()) => {
                Hosts::Name(host.to_owned())
            }
            _ => return None,
        };
        (!ports.is_empty()).then_some(Self { hosts, ports })
    }
}

/// Splits `host:port`, and removes the brackets of an IPv6 address. Returns `None` for any other text.
pub fn split_address(address: &str) -> Option<(&str, u16)> {
    let address = Address::parse(address)?;
    (is_name(address.host()) || address.ip().is_some()).then_some((address.host(), address.port))
}

/// Splits an entry of the list. That is no address, because it may have a network and a range of ports.
fn split_entry(text: &str) -> Option<(&str, &str)> {
    let (host, rest) = text.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(inner) => Some((inner.strip_suffix(']')?, rest)),
        None => (!host.contains(':')).then_some((host, rest)),
    }
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

fn is_name(host: &str) -> bool {
    (1..=HOST_BYTES_MAX).contains(&host.len())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use peers::dial::DialFuture;

    use super::*;
    use crate::agent::ResolveFuture;

    /// A resolver with documentation addresses (RFC 5737). It opens no connection.
    struct Names;

    impl Network for Names {
        fn resolve(&self, host: &str) -> ResolveFuture {
            let found = match host {
                "kafka-1" | "alias" => "192.0.2.1",
                "mixed" => "198.51.100.9 192.0.2.1",
                "database" => "198.51.100.9",
                literal => literal,
            };
            let found: Result<Vec<IpAddr>, _> = found.split(' ').map(str::parse).collect();
            Box::pin(async { found.map_err(|_| std::io::Error::other("unknown name")) })
        }

        fn dial_node(&self, _: Arc<str>) -> DialFuture {
            unreachable!()
        }

        fn dial_broker(&self, _: Vec<SocketAddr>) -> DialFuture {
            unreachable!()
        }
    }

    async fn resolve(allow: &str, address: &str) -> String {
        let list = AllowList::parse(&allow.split(',').collect::<Vec<_>>()).unwrap();
        match list.resolve(&Names, address).await {
            Ok(found) => found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
            Err(reason) => reason.split(';').next().unwrap().to_owned(),
        }
    }

    #[tokio::test]
    async fn only_resolved_addresses_on_the_list_are_returned() {
        const DENIED: &str = "does not allow this address";
        for (allow, address, expected) in [
            ("kafka-1:9092", "kafka-1:9092", "192.0.2.1:9092"),
            ("gone:9092, kafka-1:9092", "alias:9092", "192.0.2.1:9092"),
            ("kafka-1:9092", "192.0.2.1:9092", "192.0.2.1:9092"),
            ("kafka-1:9092", "kafka-1:22", DENIED),
            ("kafka-1:9092,database:5432", "database:9092", DENIED),
            ("192.0.2.0/24:9092-9094", "mixed:9094", "192.0.2.1:9094"),
            ("192.0.2.0/24:9092-9094", "mixed:9095", DENIED),
            ("192.0.2.0/24:9092", "database:9092", DENIED),
            ("192.0.2.0/24:9092", "[::ffff:192.0.2.7]:9092", "192.0.2.7:9092"),
            ("[::/0]:9092", "[::ffff:198.51.100.9]:9092", DENIED),
            ("[2001:db8::/32]:9092", "[2001:db8::1]:9092", "[2001:db8::1]:9092"),
            ("kafka-1:9092", "gone:9092", DENIED),
            ("gone:9092", "gone:9092", "cannot resolve the name: unknown name"),
            ("kafka-1:9092", "kafka-1\r\n:9092", DENIED),
        ] {
            assert_eq!(resolve(allow, address).await, expected, "{address} with {allow}");
        }
    }

    #[test]
    fn an_invalid_entry_is_named() {
        for entry in
            ["a", "a:0", "a:9-8", "*.internal:9092", "::1:9092", "10.1.2:9092", "10.0.0.0/33:1", "tcp://a:1"]
        {
            assert!(
                AllowList::parse(&["a:1", entry]).unwrap_err().starts_with(&format!("'{entry}'")),
                "{entry}"
            );
        }
        assert!(AllowList::parse(&[" "]).is_err());
    }
}
