//! Reads network addresses of the form `HOST:PORT`, in which an IPv6 address has brackets.

use std::net::{IpAddr, Ipv6Addr};

use http::uri::Authority;

/// A valid `HOST:PORT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address<'a> {
    /// The host as it is written, with any brackets.
    pub written_host: &'a str,
    pub port: u16,
}

impl<'a> Address<'a> {
    /// Returns `None` unless the text has a host and a port other than 0.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (written_host, port) = split(text)?;
        Some(Self { written_host, port: port.filter(|port| *port > 0)? })
    }

    /// Works like [`parse`](Self::parse) for the address of a node, whose IPv6 address needs no brackets. The catalog
    /// stores such an address as it was given.
    pub fn parse_node(text: &'a str) -> Option<Self> {
        Self::parse(text).or_else(|| {
            let (written_host, port) = text.rsplit_once(':')?;
            let _: Ipv6Addr = written_host.split('%').next()?.parse().ok()?;
            Some(Self { written_host, port: Address::parse(&format!("[{written_host}]:{port}"))?.port })
        })
    }

    /// Returns the name or the IP address, without brackets.
    pub fn host(self) -> &'a str {
        without_brackets(self.written_host)
    }

    pub fn ip(self) -> Option<IpAddr> {
        self.host().parse().ok()
    }
}

/// Returns the host of `HOST` or `HOST:PORT`, without brackets. Any other text is returned whole.
pub fn host_of(text: &str) -> &str {
    split(text).map_or(text, |(host, _)| without_brackets(host))
}

fn split(text: &str) -> Option<(&str, Option<u16>)> {
    // A URI has only ASCII, but the system's resolver also looks up names with other letters.
    let ascii = |c: char| std::iter::repeat_n(if c.is_alphabetic() { 'x' } else { c }, c.len_utf8());
    let authority = Authority::try_from(String::from_iter(text.chars().flat_map(ascii))).ok()?;
    let (host, rest) = text.split_at_checked(authority.host().len())?;
    let port = match rest {
        "" => None,
        rest => Some(rest.strip_prefix(':')?.parse().ok()?),
    };
    (!without_brackets(host).is_empty() && !text.contains('@')).then_some((host, port))
}

fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(address: Option<Address<'_>>) -> Option<(&str, u16)> {
        address.map(|address| (address.host(), address.port))
    }

    #[test]
    fn names_and_ip_addresses_are_split_from_their_port() {
        for (text, host) in [
            ("Kafka_1.example.:9092", "Kafka_1.example."),
            ("z\u{fc}rich:9092", "z\u{fc}rich"),
            ("192.0.2.1:09092", "192.0.2.1"),
            ("[2001:db8:0:0:0:0:0:1]:9092", "2001:db8:0:0:0:0:0:1"),
            ("[::ffff:192.0.2.1]:9092", "::ffff:192.0.2.1"),
            ("[fe80::1%eth0]:9092", "fe80::1%eth0"),
        ] {
            assert_eq!(parts(Address::parse(text)), Some((host, 9092)), "{text}");
            assert_eq!((Address::parse_node(text), host_of(text)), (Address::parse(text), host));
        }
    }

    #[test]
    fn other_text_is_no_address() {
        let ports = ["", "a", "a:", "a:0", "a:65536", "a:x", "[::1]", "::1", "a:1:2", "::1:0"];
        let hosts =
            [":1", "[]:1", "[::1:1", "[::1]x:1", "a b:1", "a\u{200b}:1", "http://a:1", "u@a:1", "a:1@b:1"];
        for text in ports.into_iter().chain(hosts) {
            assert_eq!((Address::parse(text), Address::parse_node(text)), (None, None), "{text}");
        }
    }

    #[test]
    fn only_a_node_may_have_an_ipv6_address_without_brackets() {
        for host in ["::1", "2001:db8:0:0:0:0:0:1", "fe80::1%eth0"] {
            let text = format!("{host}:7781");
            assert_eq!(
                (parts(Address::parse_node(&text)), Address::parse(&text)),
                (Some((host, 7781)), None)
            );
        }
    }

    #[test]
    fn a_host_needs_no_port_and_no_other_text_passes_for_it() {
        assert_eq!(["localhost", "[::1]", "127.0.0.1:0"].map(host_of), ["localhost", "::1", "127.0.0.1"]);
        for text in ["a@localhost", "localhost:1@a", "localhost/a", "localhost:a", "[::1]a"] {
            assert_eq!(host_of(text), text);
        }
    }
}
