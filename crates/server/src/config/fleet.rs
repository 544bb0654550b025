//! The settings for peer connections and for joining a fleet.
//!
//! These settings are validated at startup. The join token is read only when the node joins, because an
//! existing member ignores `--join` and its token.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use peers::Token;
use peers::token::TokenError;
use runtime::address::Address;
use settings::file::{read_bytes, read_text};

use super::{ConfigError, Settings};
use crate::config::PeeringConfig;

/// The prefix of a `--join-token` value that names a file.
pub(super) const FILE_REFERENCE: &str = "file:";

impl Settings {
    /// Returns the node's peering settings. `listens` is the address that the peer listener is bound to.
    ///
    /// # Errors
    /// Fails if the shared join secret cannot be read or is invalid.
    pub fn peering(&self, listens: SocketAddr) -> Result<PeeringConfig, ConfigError> {
        // The secret is random bytes, so it is not decoded.
        let shared = self.join_token_file.as_deref().map(|file| {
            Token::shared(&read(file, read_bytes)?).map_err(|error| token_error("--join-token-file", &error))
        });
        let address = self.advertise.clone().unwrap_or_else(|| listens.to_string());
        Ok(PeeringConfig {
            data_dir: self.data_dir.clone(),
            address: address.into(),
            join: self.peers().to_vec(),
            may_found: self.bootstrap,
            token: self.join_token.clone(),
            shared: shared.transpose()?,
            own: self.own_certificates.clone(),
            unreachable_error: self.unreachable_error(listens),
        })
    }

    /// Returns the addresses at which a node with an empty data directory looks for its fleet.
    pub fn peers(&self) -> &[String] {
        if self.bootstrap { &self.bootstrap_peers } else { &self.join }
    }

    /// Returns the address that the node announces to relays. `listens` is the address that their listener is
    /// bound to. A wildcard without any advertised host gives `None`.
    pub fn relay_address(&self, listens: SocketAddr) -> Option<String> {
        self.relay_advertise.clone().or_else(|| match listens.ip().is_unspecified() {
            true => Some(format!(
                "{}:{}",
                Address::parse_node(self.advertise.as_deref()?)?.written_host,
                listens.port()
            )),
            false => Some(listens.to_string()),
        })
    }

    /// Returns an error message if a peer is remote, but this node listens only on loopback and
    /// advertises no address.
    fn unreachable_error(&self, listens: SocketAddr) -> Option<String> {
        let is_reachable = self.advertise.is_some() || !listens.ip().is_loopback();
        let join = self.peers().iter().find(|address| !is_reachable && !is_on_this_machine(address))?.clone();
        let flag = if self.bootstrap { "--bootstrap-peers" } else { "--join" };
        Some(ConfigError::Unreachable { flag, join, listens }.to_string())
    }

    pub(super) fn check_fleet(&self) -> Result<(), ConfigError> {
        if self.bootstrap && !self.join.is_empty() {
            return Err(ConfigError::BootstrapAndJoin);
        }
        let uses_shared_secret = self.join_token_file.is_some() && self.join_token.is_none();
        if self.bootstrap && !self.bootstrap_peers.is_empty() && !uses_shared_secret {
            return Err(ConfigError::NoSharedSecret);
        }
        if !self.join.is_empty() && self.join_token.is_none() && self.join_token_file.is_none() {
            return Err(ConfigError::NoToken);
        }
        if !self.join.iter().all(|address| is_host_port(address)) {
            return Err(ConfigError::Address("--join"));
        }
        if !self.advertise.as_deref().is_none_or(is_host_port) {
            return Err(ConfigError::Address("--advertise"));
        }
        if self.relay_advertise.is_some() && self.relay_listen.is_none() {
            return Err(ConfigError::NoRelayListener);
        }
        if self.advertise.is_none() && self.peer_listen.ip().is_unspecified() {
            return Err(ConfigError::NoAdvertise(self.peer_listen));
        }
        Ok(())
    }
}

/// Parses the value of `--join-token`, which is a single-use token or `file:PATH`.
///
/// # Errors
/// Fails if the file cannot be read or the token is invalid.
pub fn join_token(text: &str) -> Result<Token, ConfigError> {
    let text = match text.strip_prefix(FILE_REFERENCE) {
        Some(file) => read(Path::new(file), read_text)?,
        None => text.to_owned(),
    };
    Token::parse(&text).map_err(|error| token_error("--join-token", &error))
}

fn read<T>(file: &Path, reader: fn(&Path) -> io::Result<T>) -> Result<T, ConfigError> {
    reader(file).map_err(|source| ConfigError::Read { file: file.to_owned(), source })
}

fn token_error(flag: &'static str, error: &TokenError) -> ConfigError {
    ConfigError::Token { flag, message: error.to_string() }
}

fn is_on_this_machine(address: &str) -> bool {
    Address::parse_node(address)
        .is_some_and(|address| address.ip().map_or(address.host() == "localhost", |ip| ip.is_loopback()))
}

pub(super) fn is_host_port(address: &str) -> bool {
    Address::parse_node(address).is_some()
}

#[cfg(test)]
mod tests {
    use super::super::tests::settings;
    use super::*;

    #[test]
    fn join_needs_addresses_and_a_token_and_excludes_bootstrap() {
        let of = |flags: &[&str]| settings(&[&["--data-dir", "d"], flags].concat(), &[], None);
        let joining = of(&["--join", "localhost:1,[::1]:2", "--join-token", "t"]).expect("settings");
        assert_eq!(joining.join, ["localhost:1", "[::1]:2"]);
        assert!(of(&["--join", "a:1"]).expect_err("no token").starts_with("--join: needs --join-token"));
        let both = of(&["--join", "a:1", "--join-token", "t", "--bootstrap"]).expect_err("both");
        assert!(both.starts_with("--bootstrap and --join"), "{both}");
        for address in ["a", "a:", ":1", "a:0", "a:99999", "http://a:1"] {
            let wrong = of(&["--join", address, "--join-token", "t"]).expect_err(address);
            assert_eq!(wrong, "--join: must be HOST:PORT, such as node-1.example:7781");
        }
        let variables = [
            ("LOCKSTEP_JOIN", "a:1, b:2"),
            ("LOCKSTEP_JOIN_TOKEN_FILE", "/t"),
            ("LOCKSTEP_ADVERTISE", "c:3"),
        ];
        assert_eq!(settings(&["--data-dir", "d"], &variables, None).expect("settings").join, ["a:1", "b:2"]);
    }

    #[test]
    fn bootstrap_peers_need_the_shared_secret_and_apply_only_with_bootstrap() {
        let of = |flags: &[&str]| {
            settings(&[&["--data-dir=d", "--bootstrap-peers=a:1, b:2"], flags].concat(), &[], None)
        };
        assert_eq!(of(&["--bootstrap", "--join-token-file=t"]).expect("settings").peers(), ["a:1", "b:2"]);
        assert_eq!(of(&["--join=c:3", "--join-token-file=t"]).expect("settings").peers(), ["c:3"]);
        assert!(of(&["--bootstrap"]).expect_err("no secret").contains("needs --join-token-file"));
        assert!(of(&["--bootstrap-peers=c"]).expect_err("no port").contains("HOST:PORT"));
    }

    #[test]
    fn joining_a_remote_node_needs_a_reachable_address() {
        let found = |flags: &[&str]| {
            let joins = ["--data-dir", "d", "--join", "node-1:7781", "--join-token", "t"];
            let found =
                settings(&[&joins, flags].concat(), &[], None).expect("an existing member still starts");
            found.peering(found.peer_listen).expect("no secret to read").unreachable_error
        };
        assert_eq!(
            found(&[]).as_deref(),
            Some(
                "--join node-1:7781: remote nodes cannot reach this node at its peer listen address \
                 127.0.0.1:7781; set --peer-listen 0.0.0.0:7781 and --advertise HOST:7781"
            )
        );
        assert_eq!(found(&["--peer-listen", "0.0.0.0:7781", "--advertise", "node-2:7781"]), None);
        assert_eq!(found(&["--peer-listen", "192.0.2.2:7781"]), None);
        assert_eq!(found(&["--advertise", "127.0.0.1:7781"]), None, "an explicit --advertise is trusted");
    }

    #[test]
    fn the_relay_address_is_never_a_wildcard() {
        let address = |flags: &[&str]| {
            let found = settings(&[&["--data-dir", "d"], flags].concat(), &[], None)?;
            Ok::<_, String>(
                found.relay_listen.and_then(|listens| found.relay_address(listens)).unwrap_or_default(),
            )
        };
        let wildcard = |more: &[&str]| address(&[&["--relay-listen", "0.0.0.0:7783"], more].concat());
        assert_eq!(address(&["--relay-listen", "192.0.2.1:7783"]).unwrap(), "192.0.2.1:7783");
        assert_eq!(wildcard(&[]).unwrap(), "");
        assert_eq!(wildcard(&["--advertise", "node-1:7781"]).unwrap(), "node-1:7783");
        assert_eq!(wildcard(&["--advertise", "node-1:7781", "--relay-advertise", "a:443"]).unwrap(), "a:443");
        assert!(wildcard(&["--relay-advertise", "a"]).unwrap_err().starts_with("--relay-advertise: must be"));
        assert!(address(&["--relay-advertise", "a:443"]).unwrap_err().contains("needs --relay-listen"));
    }

    #[test]
    fn token_file_is_needed_only_when_joining() {
        let flags = ["--data-dir", "d", "--join", "localhost:1", "--join-token", "file:/nowhere/token"];
        let found = settings(&flags, &[], None).expect("settings");
        let setup = found.peering(found.peer_listen).expect("a member starts without it");
        let missing = join_token(&setup.token.expect("given")).expect_err("no such file");
        assert_eq!(missing.to_string(), "cannot read /nowhere/token");
        let cut = join_token("abc").expect_err("no token");
        assert!(cut.to_string().starts_with("--join-token: a join token is written ID.SECRET"), "{cut}");
    }
}
