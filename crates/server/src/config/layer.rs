//! The list of a node's settings. Each setting is a flag, a key of the configuration file and a variable.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::values::{Invalid, Raw, Reader, entries, memory_flag, switch_flag};
use super::{ConfigError, LogFormat, RoleRule, fleet, is_node_name, oidc, security};

/// The settings from one source: flags, environment variables or the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct Layer {
    /// Directory for the node's persistent state [env: LOCKSTEP_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Listen address of the REST API, which the CLI uses (default: 127.0.0.1:7780) [env: LOCKSTEP_LISTEN]
    #[arg(long, value_name = "IP:PORT")]
    pub(super) listen: Option<SocketAddr>,
    /// Listen address for connections from other nodes (default: 127.0.0.1:7781) [env: LOCKSTEP_PEER_LISTEN]
    #[arg(long, value_name = "IP:PORT")]
    pub(super) peer_listen: Option<SocketAddr>,
    /// Address that other nodes use to reach this node (default: the --peer-listen address) [env:
    /// LOCKSTEP_ADVERTISE]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) advertise: Option<String>,
    /// Additional listen address for /healthz, /readyz and /metrics, always in plain HTTP [env:
    /// LOCKSTEP_METRICS_LISTEN]
    #[arg(long, value_name = "IP:PORT")]
    pub(super) metrics_listen: Option<SocketAddr>,
    /// Export the lag of each partition in /metrics. With false, only the lag of each topic is exported
    /// (default: true) [env: LOCKSTEP_PARTITION_METRICS]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false", value_parser = switch_flag)]
    pub(super) partition_metrics: Option<bool>,
    /// Export the health and the partition count of every topic in /metrics. With false, this node leaves them to the
    /// Raft leader while it reaches one (default: true) [env: LOCKSTEP_FLEET_METRICS]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false", value_parser = switch_flag)]
    pub(super) fleet_metrics: Option<bool>,
    /// Listen address for relays, such as 0.0.0.0:7783. It always uses TLS and requires a relay's token [env:
    /// LOCKSTEP_RELAY_LISTEN]
    #[arg(long, value_name = "IP:PORT")]
    pub(super) relay_listen: Option<SocketAddr>,
    /// Address that relays use to reach this node (default: the --relay-listen address, with the host of
    /// --advertise in place of a wildcard) [env: LOCKSTEP_RELAY_ADVERTISE]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) relay_advertise: Option<String>,
    /// Peer addresses of the fleet to join if the data directory is empty [env: LOCKSTEP_JOIN]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(super) join: Option<Vec<String>>,
    /// Single-use join token from 'lockstep node token', or file:PATH [env: LOCKSTEP_JOIN_TOKEN]
    #[arg(long, value_name = "TOKEN")]
    pub(super) join_token: Option<String>,
    /// File with a join secret shared by all nodes. Any number of nodes can join with it [env:
    /// LOCKSTEP_JOIN_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(super) join_token_file: Option<PathBuf>,
    /// PEM certificate for peer connections, used instead of one from the fleet's built-in authority [env:
    /// LOCKSTEP_PEER_CERTIFICATE]
    #[arg(long, value_name = "FILE")]
    pub(super) peer_certificate: Option<PathBuf>,
    /// PEM private key for --peer-certificate [env: LOCKSTEP_PEER_KEY]
    #[arg(long, value_name = "FILE")]
    pub(super) peer_key: Option<PathBuf>,
    /// PEM certificate of the authority that signs the peer certificates [env: LOCKSTEP_PEER_AUTHORITY]
    #[arg(long, value_name = "FILE")]
    pub(super) peer_authority: Option<PathBuf>,
    /// Create a new fleet if the data directory is empty [env: LOCKSTEP_BOOTSTRAP]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false", value_parser = switch_flag)]
    pub(super) bootstrap: Option<bool>,
    /// Peer addresses of all nodes. --bootstrap then creates a fleet only when each confirms that it has none, and
    /// otherwise joins theirs or waits. Needs --join-token-file [env: LOCKSTEP_BOOTSTRAP_PEERS]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(super) bootstrap_peers: Option<Vec<String>>,
    /// Name of this node (default: its previous name, or the host name on the first start) [env:
    /// LOCKSTEP_NODE_NAME]
    #[arg(long, value_name = "NAME")]
    pub(super) node_name: Option<String>,
    /// PEM certificate chain that turns on TLS for the API. It is read again when it changes [env:
    /// LOCKSTEP_TLS_CERT]
    #[arg(long, value_name = "FILE")]
    pub(super) tls_cert: Option<PathBuf>,
    /// Unencrypted PEM private key for --tls-cert [env: LOCKSTEP_TLS_KEY]
    #[arg(long, value_name = "FILE")]
    pub(super) tls_key: Option<PathBuf>,
    /// PEM certificates of the authorities that sign client certificates. Every client of the API then needs
    /// a certificate [env: LOCKSTEP_TLS_CLIENT_CA]
    #[arg(long, value_name = "FILE")]
    pub(super) tls_client_ca: Option<PathBuf>,
    /// File of API keys from 'lockstep api-key create'. Requests then need a key. The file is read again when
    /// it changes [env: LOCKSTEP_API_KEYS_FILE]
    #[arg(long, value_name = "FILE")]
    pub(super) api_keys_file: Option<PathBuf>,
    /// OpenID Connect issuer whose bearer tokens the API accepts beside API keys, exactly as in their claim `iss` [env:
    /// LOCKSTEP_OIDC_ISSUER]
    #[arg(long, value_name = "URL")]
    pub(super) oidc_issuer: Option<String>,
    /// Audience of the accepted tokens, such as Lockstep's client id at the issuer. Repeat the flag for several, or
    /// give the variable a JSON array [env: LOCKSTEP_OIDC_AUDIENCE]
    #[arg(long, value_name = "NAME")]
    pub(super) oidc_audience: Option<Vec<String>>,
    /// Roles of tokens, such as `groups:sre=operator`. The highest match applies, and a token without a match is
    /// refused. For values with commas, give the variable a JSON array [env: LOCKSTEP_OIDC_ROLES]
    #[arg(long, value_name = "CLAIM:VALUE=ROLE,…", value_delimiter = ',')]
    pub(super) oidc_roles: Option<Vec<String>>,
    /// Host names, in addition to loopback, at which a node without API keys may be called, or whose pages may call the
    /// API [env: LOCKSTEP_ALLOWED_HOSTS]
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    pub(super) allowed_hosts: Option<Vec<String>>,
    /// File with the key that protects the fleet's key for stored secrets in the data directory (default:
    /// /etc/lockstep/secret-key, if it exists beside the configuration file) [env: LOCKSTEP_SECRET_KEY_FILE]
    #[arg(long, value_name = "FILE")]
    pub(super) secret_key_file: Option<PathBuf>,
    /// Absolute folders and `env:PREFIX` entries that cluster and link configs may read from, or `none`
    /// (default: `/etc/lockstep/secrets,env:KAFKA_` with API keys or sign-on, and otherwise everything except the
    /// node's own files) [env: LOCKSTEP_SECRETS_ALLOW]
    #[arg(long, value_name = "ENTRY,…", value_delimiter = ',')]
    pub(super) secrets_allow: Option<Vec<String>>,
    /// URL prefixes of the token endpoints that cluster and link configs may name, or `none` (default: `none` with API
    /// keys or sign-on, and otherwise every endpoint) [env: LOCKSTEP_TOKEN_ENDPOINTS_ALLOW]
    #[arg(long, value_name = "URL,…", value_delimiter = ',')]
    pub(super) token_endpoints_allow: Option<Vec<String>>,
    /// Allow --listen and --metrics-listen on a non-loopback address without TLS and API keys [env:
    /// LOCKSTEP_INSECURE]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false", value_parser = switch_flag)]
    pub(super) insecure: Option<bool>,
    /// Memory for records in flight, which all links of this node share, such as 256MiB or 2GiB (default: 1GiB)
    /// [env: LOCKSTEP_MEMORY_MAX]
    #[arg(long, value_name = "SIZE", value_parser = memory_flag)]
    pub(super) memory_max: Option<usize>,
    /// Format of the log on stderr (default: text) [env: LOCKSTEP_LOG_FORMAT]
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) log_format: Option<LogFormat>,
    /// Log filter, such as `info` or `info,actors=debug` (default: info) [env: LOCKSTEP_LOG]
    #[arg(long, value_name = "FILTER")]
    pub(super) log: Option<String>,
}

impl Layer {
    /// Reads every setting by its file key. A setting with an invalid value stays unset.
    pub(super) fn read(reader: &mut Reader<'_>) -> Self {
        Self {
            data_dir: reader.path("data_dir"),
            listen: reader.address("listen"),
            peer_listen: reader.address("peer_listen"),
            advertise: reader.text("advertise"),
            metrics_listen: reader.address("metrics_listen"),
            partition_metrics: reader.switch("partition_metrics"),
            fleet_metrics: reader.switch("fleet_metrics"),
            relay_listen: reader.address("relay_listen"),
            relay_advertise: reader.text("relay_advertise"),
            join: reader.list("join"),
            join_token: reader.text("join_token"),
            join_token_file: reader.path("join_token_file"),
            peer_certificate: reader.path("peer_certificate"),
            peer_key: reader.path("peer_key"),
            peer_authority: reader.path("peer_authority"),
            bootstrap: reader.switch("bootstrap"),
            bootstrap_peers: reader.list("bootstrap_peers"),
            node_name: reader.text("node_name"),
            tls_cert: reader.path("tls_cert"),
            tls_key: reader.path("tls_key"),
            tls_client_ca: reader.path("tls_client_ca"),
            api_keys_file: reader.path("api_keys_file"),
            oidc_issuer: reader.text("oidc_issuer"),
            oidc_audience: reader.one_or_more("oidc_audience"),
            oidc_roles: reader.list_or_json("oidc_roles"),
            allowed_hosts: reader.list("allowed_hosts"),
            secret_key_file: reader.path("secret_key_file"),
            secrets_allow: reader.list("secrets_allow"),
            token_endpoints_allow: reader.list("token_endpoints_allow"),
            insecure: reader.switch("insecure"),
            memory_max: reader.memory("memory_max"),
            log_format: reader.log_format("log_format"),
            log: reader.text("log"),
        }
    }

    /// Returns the keys of the configuration file.
    pub fn keys() -> Vec<&'static str> {
        let nothing = |_: &str| -> Option<Raw> { None };
        let mut reader = Reader::new(&nothing);
        Self::read(&mut reader);
        reader.keys
    }

    pub(super) fn from_variables(variable: &impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let name = |key: &str| format!("LOCKSTEP_{}", key.to_uppercase());
        let look_up = |key: &str| variable(&name(key)).map(Raw::Text);
        let mut reader = Reader::new(&look_up);
        let layer = Self::read(&mut reader);
        let Some(&Invalid { key, expected }) = reader.invalid.first() else { return Ok(layer) };
        // Only addresses, sizes, keywords, audiences and roles can be invalid here, so the text is not a secret.
        let text = variable(&name(key)).unwrap_or_default();
        let message = format!("'{}' must be {expected}", text.escape_debug());
        Err(ConfigError::Variable { variable: name(key), message })
    }

    /// Merges two layers. Values in `self` override those in `below`.
    pub(super) fn over(self, below: Self) -> Self {
        Self {
            data_dir: self.data_dir.or(below.data_dir),
            listen: self.listen.or(below.listen),
            peer_listen: self.peer_listen.or(below.peer_listen),
            advertise: self.advertise.or(below.advertise),
            metrics_listen: self.metrics_listen.or(below.metrics_listen),
            partition_metrics: self.partition_metrics.or(below.partition_metrics),
            fleet_metrics: self.fleet_metrics.or(below.fleet_metrics),
            relay_listen: self.relay_listen.or(below.relay_listen),
            relay_advertise: self.relay_advertise.or(below.relay_advertise),
            join: self.join.or(below.join),
            join_token: self.join_token.or(below.join_token),
            join_token_file: self.join_token_file.or(below.join_token_file),
            peer_certificate: self.peer_certificate.or(below.peer_certificate),
            peer_key: self.peer_key.or(below.peer_key),
            peer_authority: self.peer_authority.or(below.peer_authority),
            bootstrap: self.bootstrap.or(below.bootstrap),
            bootstrap_peers: self.bootstrap_peers.or(below.bootstrap_peers),
            node_name: self.node_name.or(below.node_name),
            tls_cert: self.tls_cert.or(below.tls_cert),
            tls_key: self.tls_key.or(below.tls_key),
            tls_client_ca: self.tls_client_ca.or(below.tls_client_ca),
            api_keys_file: self.api_keys_file.or(below.api_keys_file),
            oidc_issuer: self.oidc_issuer.or(below.oidc_issuer),
            oidc_audience: self.oidc_audience.or(below.oidc_audience),
            oidc_roles: self.oidc_roles.or(below.oidc_roles),
            allowed_hosts: self.allowed_hosts.or(below.allowed_hosts),
            secret_key_file: self.secret_key_file.or(below.secret_key_file),
            secrets_allow: self.secrets_allow.or(below.secrets_allow),
            token_endpoints_allow: self.token_endpoints_allow.or(below.token_endpoints_allow),
            insecure: self.insecure.or(below.insecure),
            memory_max: self.memory_max.or(below.memory_max),
            log_format: self.log_format.or(below.log_format),
            log: self.log.or(below.log),
        }
    }

    /// Trims the entries of the list flags. A flag without entries becomes unset.
    pub(super) fn without_blank_lists(self) -> Self {
        let tidy = |list: Option<Vec<String>>| entries(list?.iter().map(String::as_str));
        Self {
            join: tidy(self.join),
            bootstrap_peers: tidy(self.bootstrap_peers),
            oidc_roles: tidy(self.oidc_roles),
            allowed_hosts: tidy(self.allowed_hosts),
            secrets_allow: tidy(self.secrets_allow),
            token_endpoints_allow: tidy(self.token_endpoints_allow),
            ..self
        }
    }

    /// Returns the settings whose values have the right type but an invalid form.
    pub(super) fn invalid_values(&self) -> Vec<Invalid> {
        const HOST_PORT: &str = "HOST:PORT, such as node-1.example:7781";
        let checks = [
            ("advertise", HOST_PORT, self.advertise.as_deref().is_none_or(fleet::is_host_port)),
            (
                "relay_advertise",
                "HOST:PORT, such as node-1.example:7783",
                self.relay_advertise
                    .as_deref()
                    .is_none_or(|address| relay::agent::split_address(address).is_some()),
            ),
            (
                "bootstrap_peers",
                HOST_PORT,
                self.bootstrap_peers.iter().flatten().all(|address| fleet::is_host_port(address)),
            ),
            ("join", HOST_PORT, self.join.iter().flatten().all(|address| fleet::is_host_port(address))),
            (
                "node_name",
                "a short name without control characters",
                self.node_name.as_deref().is_none_or(is_node_name),
            ),
            (
                "oidc_issuer",
                "the https URL in a token's claim 'iss', such as https://login.example/realms/main",
                self.oidc_issuer.as_deref().is_none_or(oidc::is_issuer),
            ),
            (
                "oidc_roles",
                "a list of CLAIM:VALUE=ROLE with the role viewer, operator or admin, such as groups:sre=admin; a \
                 value with commas needs an array in the file, or a JSON array in LOCKSTEP_OIDC_ROLES",
                self.oidc_roles.iter().flatten().all(|entry| RoleRule::parse(entry).is_some()),
            ),
            (
                "secrets_allow",
                "a list of absolute folders and env:PREFIX entries, or only 'none'",
                security::is_allow_list(self.secrets_allow.as_deref(), security::is_secret_source),
            ),
            (
                "token_endpoints_allow",
                "a list of URL prefixes such as https://login.example/, or only 'none'",
                security::is_allow_list(self.token_endpoints_allow.as_deref(), security::is_url_prefix),
            ),
        ];
        let failed = checks.into_iter().filter(|(_, _, is_valid)| !is_valid);
        failed.map(|(key, expected, _)| Invalid { key, expected }).collect()
    }
}
