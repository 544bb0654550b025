//! Compares the hosts of ACLs. A host is `*`, one address, or an address range such as `10.0.0.0/8`.

use std::net::IpAddr;

use ipnet::IpNet;

/// The host that matches every address.
pub const EVERY_HOST: &str = "*";

/// Returns true for an address range. Brokers before Kafka 4.4 store such a host, but match no client with it.
pub fn is_range(host: &str) -> bool {
    host.contains('/')
}

/// Returns true if `outer` matches every address that `inner` matches, on a broker that knows address ranges.
pub fn contains(outer: &str, inner: &str) -> bool {
    if outer == EVERY_HOST || outer == inner {
        return true;
    }
    let Ok(range) = outer.parse::<IpNet>() else { return false };
    match inner.parse::<IpAddr>() {
        Ok(address) => range.contains(&address),
        Err(_) => inner.parse::<IpNet>().is_ok_and(|inner| range.contains(&inner)),
    }
}

/// Returns the host that matches the addresses that both hosts match.
pub fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    if contains(one, other) { Some(other) } else { contains(other, one).then_some(one) }
}
