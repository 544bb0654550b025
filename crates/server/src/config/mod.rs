//! A node's settings. Flags override `LOCKSTEP_*` environment variables, which override the configuration
//! file.
//!
//! [`Layer`] lists all settings, and an unknown key in the file is an error. Each error names the flag, the
//! variable, or the file, line and key that caused it. An empty value counts as unset.

mod explanations;
pub mod file;
mod fleet;
mod layer;
mod oidc;
mod peering;
mod restrictions;
mod security;
#[cfg(test)]
pub(crate) mod tests;
mod values;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use data_path::pipeline::credit::CreditLimits;

pub use self::explanations::all_codes;
pub use self::fleet::join_token;
pub use self::layer::Layer;
pub use self::oidc::{OidcSettings, RoleRule};
pub use self::peering::{OwnCertificates, PeeringConfig};
pub use self::security::ApiTls;

const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7780);
const PEER_LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7781);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

#[derive(Clone, Debug, Default, clap::Args)]
pub struct ServerArgs {
    /// TOML configuration file. Its keys are the flag names with `_` instead of `-` [env: LOCKSTEP_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Shut down when standard input closes, as on SIGTERM. Use this to stop the node when its parent process
    /// is killed
    #[arg(long, hide = true)]
    pub until_stdin_ends: bool,
    #[command(flatten)]
    pub flags: Layer,
}

/// The merged and validated settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    pub peer_listen: SocketAddr,
    /// The `host:port` at which other nodes reach this node. `None` means the peer listen address.
    pub advertise: Option<String>,
    pub metrics_listen: Option<SocketAddr>,
    /// False if `/metrics` leaves out the series that have a `partition` label.
    pub partition_metrics: bool,
    /// False if `/metrics` leaves the fleet-wide series of each topic to the Raft leader.
    pub fleet_metrics: bool,
    /// `None` means that the node accepts no relays.
    pub relay_listen: Option<SocketAddr>,
    pub relay_advertise: Option<String>,
    pub bootstrap: bool,
    /// The nodes that must have no fleet before `bootstrap` creates one.
    pub bootstrap_peers: Vec<String>,
    /// The peer addresses of the fleet to join. Empty if the node does not join a fleet.
    pub join: Vec<String>,
    pub join_token: Option<String>,
    pub join_token_file: Option<PathBuf>,
    pub own_certificates: Option<OwnCertificates>,
    /// `None` keeps the node's previous name, or uses the host name on the first start.
    pub node_name: Option<String>,
    /// `None` means that the API uses plain HTTP.
    pub tls: Option<ApiTls>,
    /// `None` means that the API has no keys.
    pub api_keys_file: Option<PathBuf>,
    /// `None` means that the API accepts no tokens.
    pub oidc: Option<OidcSettings>,
    /// The host names and origins that a request may have, in addition to the node's own.
    pub allowed_hosts: Vec<String>,
    pub secret_key_file: Option<PathBuf>,
    /// The absolute folders and `env:PREFIX` entries that references may name. `None` selects the default, and
    /// an empty list allows nothing.
    pub secrets_allow: Option<Vec<String>>,
    /// The URL prefixes of allowed token endpoints. `None` selects the default, and an empty list allows nothing.
    pub token_endpoints_allow: Option<Vec<String>>,
    /// The configuration file, if the node has one.
    pub config_file: Option<PathBuf>,
    /// The file that `LOCKSTEP_API_KEY` names. The node only keeps references away from it.
    pub cli_key_file: Option<PathBuf>,
    pub insecure: bool,
    /// The limit for the record bytes in flight over all links.
    pub memory_bytes_max: usize,
    pub log_format: LogFormat,
    pub log: String,
    pub until_stdin_ends: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{variable}: {message}")]
    Variable { variable: String, message: String },
    /// All problems of the configuration file. Each problem starts with the file and the line.
    #[error("{}", .0.join("\n"))]
    File(Vec<String>),
    #[error("--{}: must be {expected}", .key.replace('_', "-"))]
    Value { key: &'static str, expected: &'static str },
    #[error("cannot read {}", file.display())]
    Read { file: PathBuf, source: std::io::Error },
    #[error("no data directory: set --data-dir, LOCKSTEP_DATA_DIR, or data_dir in the configuration file")]
    NoDataDir,
    #[error("{0}: must be HOST:PORT, such as node-1.example:7781")]
    Address(&'static str),
    #[error(
        "--peer-listen {0}: other nodes cannot connect to a wildcard address; set --advertise HOST:PORT to \
         an address at which they can reach this node"
    )]
    NoAdvertise(SocketAddr),
    #[error(
        "{flag} {join}: remote nodes cannot reach this node at its peer listen address {listens}; set \
         --peer-listen 0.0.0.0:{port} and --advertise HOST:{port}", port = .listens.port()
    )]
    Unreachable { flag: &'static str, join: String, listens: SocketAddr },
    #[error("--relay-advertise: needs --relay-listen; set both or neither")]
    NoRelayListener,
    #[error("--join: needs --join-token TOKEN (from 'lockstep node token') or --join-token-file FILE")]
    NoToken,
    #[error("{flag}: {message}")]
    Token { flag: &'static str, message: String },
    #[error("--peer-certificate, --peer-key and --peer-authority must be set together")]
    OwnCertificates,
    #[error(
        "--bootstrap and --join cannot be used together: a node either creates a fleet or joins one. To \
         create a fleet only if the other nodes have none, list them in --bootstrap-peers"
    )]
    BootstrapAndJoin,
    #[error(
        "--bootstrap-peers: needs --join-token-file with the same secret on every node, and no --join-token"
    )]
    NoSharedSecret,
    #[error(
        "node_name: must be 1 to {NODE_NAME_CHARS_MAX} characters long and contain no control characters"
    )]
    NodeName,
    #[error("--tls-cert and --tls-key must be set together, and --tls-client-ca needs both")]
    IncompleteTls,
    #[error("--oidc-issuer, --oidc-audience and --oidc-roles must be set together")]
    IncompleteOidc,
    #[error(
        "--listen {address}: anyone who can reach this address {risk}; set {missing}, listen on 127.0.0.1, \
         or accept the risk with --insecure"
    )]
    Exposed { address: SocketAddr, risk: &'static str, missing: &'static str },
    #[error(
        "--metrics-listen {address}: anyone who can reach this address could read the metrics, and the API \
         lacks TLS or keys; set {missing}, listen on 127.0.0.1, or accept the risk with --insecure"
    )]
    MetricsExposed { address: SocketAddr, missing: &'static str },
}

const NODE_NAME_CHARS_MAX: usize = 200;

impl ServerArgs {
    /// Merges the flags, the environment variables and the configuration file.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid flag, variable or key.
    pub fn settings(self, variable: impl Fn(&str) -> Option<String>) -> Result<Settings, ConfigError> {
        let above = self.flags.without_blank_lists().over(Layer::from_variables(&variable)?);
        let named = || variable("LOCKSTEP_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
        let config_file = self.config.or_else(named);
        let merged = match &config_file {
            Some(path) => file::merge_under(above, path)?,
            None => above,
        };
        let settings = merged.settings()?;
        let packaged_key =
            || security::packaged_secret_key(config_file.as_deref(), Path::new(security::PACKAGE_FOLDER));
        Ok(Settings {
            until_stdin_ends: self.until_stdin_ends,
            secret_key_file: settings.secret_key_file.clone().or_else(packaged_key),
            cli_key_file: restrictions::cli_key_file(&variable),
            config_file,
            ..settings
        })
    }
}

impl Layer {
    fn settings(self) -> Result<Settings, ConfigError> {
        let invalid = self.invalid_values();
        let settings = Settings {
            data_dir: self.data_dir.ok_or(ConfigError::NoDataDir)?,
            listen: self.listen.unwrap_or(LISTEN),
            peer_listen: self.peer_listen.unwrap_or(PEER_LISTEN),
            advertise: self.advertise,
            metrics_listen: self.metrics_listen,
            partition_metrics: self.partition_metrics.unwrap_or(true),
            fleet_metrics: self.fleet_metrics.unwrap_or(true),
            relay_listen: self.relay_listen,
            relay_advertise: self.relay_advertise,
            bootstrap: self.bootstrap.unwrap_or_default(),
            bootstrap_peers: self.bootstrap_peers.unwrap_or_default(),
            join: self.join.unwrap_or_default(),
            join_token: self.join_token,
            join_token_file: self.join_token_file,
            own_certificates: match (self.peer_certificate, self.peer_key, self.peer_authority) {
                (None, None, None) => None,
                (Some(certificate), Some(key), Some(authority)) => {
                    Some(OwnCertificates { certificate, key, authority })
                }
                _ => return Err(ConfigError::OwnCertificates),
            },
            node_name: self.node_name,
            tls: match (self.tls_cert, self.tls_key, self.tls_client_ca) {
                (None, None, None) => None,
                (Some(cert), Some(key), client_ca) => Some(ApiTls { cert, key, client_ca }),
                _ => return Err(ConfigError::IncompleteTls),
            },
            api_keys_file: self.api_keys_file,
            oidc: OidcSettings::combine(self.oidc_issuer, self.oidc_audience, self.oidc_roles)?,
            allowed_hosts: self.allowed_hosts.unwrap_or_default(),
            secret_key_file: self.secret_key_file,
            secrets_allow: self.secrets_allow.map(security::allowed_entries),
            token_endpoints_allow: self.token_endpoints_allow.map(security::allowed_entries),
            config_file: None,
            cli_key_file: None,
            insecure: self.insecure.unwrap_or_default(),
            memory_bytes_max: self.memory_max.unwrap_or(CreditLimits::default().node_bytes_max),
            log_format: self.log_format.unwrap_or_default(),
            log: self.log.unwrap_or_else(|| "info".to_owned()),
            until_stdin_ends: false,
        };
        if !settings.node_name.as_deref().is_none_or(is_node_name) {
            return Err(ConfigError::NodeName);
        }
        settings.check_fleet()?;
        if let Some(&values::Invalid { key, expected }) = invalid.first() {
            return Err(ConfigError::Value { key, expected });
        }
        settings.check_exposure()?;
        Ok(settings)
    }
}

fn is_node_name(name: &str) -> bool {
    (1..=NODE_NAME_CHARS_MAX).contains(&name.chars().count()) && !name.chars().any(char::is_control)
}

/// Returns the host name, which is the default node name.
pub fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "lockstep".to_owned() } else { name }
}
