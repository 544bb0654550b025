//! `lockstep relay run`: validates the relay's flags, and runs it until it receives a signal.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use clap::{ArgAction, Args};
use cli::{Failure, output};
use peers::join::Channel;
use relay::Token;
use relay::agent::{self, AllowList, CONNECTIONS_MAX_DEFAULT, Proxy, Settings, TcpNetwork, split_address};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use server::config::{LogFormat, host_name};
use server::metrics::telemetry;
use settings::file::read_text;
use tokio::signal::unix::{SignalKind, signal};

const TOKEN_VARIABLE: &str = "LOCKSTEP_RELAY_TOKEN";
const PROXY_VARIABLE: &str = "LOCKSTEP_RELAY_PROXY";

/// One thread encrypts several hundred MB/s, and more threads would each keep their own memory.
const THREADS: usize = 2;
/// The file descriptors that the process needs beside two for each connection.
const SPARE_FILES: u64 = 256;

#[derive(Debug, Args)]
pub struct Run {
    /// The --relay-listen addresses of one or more nodes. The relay learns the others from them
    #[arg(
        long,
        env = "LOCKSTEP_RELAY_CONNECT",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        required = true
    )]
    connect: Vec<String>,
    /// Token from 'lockstep relay create', as file:PATH or env:NAME. The variable may also hold the token itself
    #[arg(long, env = TOKEN_VARIABLE, hide_env_values = true, value_name = "TOKEN")]
    token: String,
    /// The only addresses that the fleet may reach: HOST:PORT, IP:PORT or NETWORK/BITS:PORT. A port may be a range
    #[arg(
        long,
        env = "LOCKSTEP_RELAY_ALLOW",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        required = true
    )]
    allow: Vec<String>,
    /// HTTP proxy for the connections to the nodes, as `http://USER:PASSWORD@HOST:PORT`, file:PATH or env:NAME. The
    /// login is optional
    #[arg(long, env = PROXY_VARIABLE, hide_env_values = true, value_name = "URL")]
    proxy: Option<String>,
    /// Limit for the connections to brokers, over all nodes
    #[arg(
        long,
        env = "LOCKSTEP_RELAY_MAX_CONNECTIONS",
        value_name = "N",
        default_value_t = CONNECTIONS_MAX_DEFAULT as u32,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    max_connections: u32,
    /// Also dial the nodes that the fleet announces. With false, the relay dials only --connect
    #[arg(long, env = "LOCKSTEP_RELAY_DISCOVER", value_name = "true|false", default_value_t = true, action = ArgAction::Set)]
    discover: bool,
    /// Format of the log on stderr
    #[arg(long, env = "LOCKSTEP_LOG_FORMAT", value_enum, ignore_case = true, default_value_t)]
    log_format: LogFormat,
    /// Log filter, such as `info` or `warn`
    #[arg(long, env = "LOCKSTEP_LOG", value_name = "FILTER", default_value = "info")]
    log: String,
}

impl Run {
    pub fn run(self) -> Result<(), Failure> {
        let (settings, warnings) = self.settings(&|name| std::env::var(name).ok())?;
        output::warn(&warnings);
        let _log = telemetry::start_log(self.log_format, &self.log)?;
        raise_file_limit(u64::from(self.max_connections));
        let runtime =
            tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(THREADS).build();
        let runtime = runtime.context("cannot start the relay's runtime")?;
        let result = runtime.block_on(run_until_signal(settings));
        // A name lookup cannot be cancelled, and must not delay the exit.
        runtime.shutdown_background();
        Ok(result.context("cannot install the signal handlers")?)
    }

    /// Returns the validated settings, and the warnings about them.
    fn settings(
        &self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(Settings, Vec<String>), Failure> {
        let invalid =
            |flag: &str, problem: &dyn std::fmt::Display| Failure::usage(format!("{flag}: {problem}"));
        let connect = self.connect.iter().map(|address| address.trim()).filter(|address| !address.is_empty());
        let connect: Vec<Arc<str>> = connect.map(Arc::from).collect();
        if connect.is_empty() || !connect.iter().all(|address| split_address(address).is_some()) {
            return Err(invalid(
                "--connect",
                &"must be HOST:PORT of a node's --relay-listen, such as node-1.example:7783",
            ));
        }
        let allow = AllowList::parse(&self.allow).map_err(|problem| invalid("--allow", &problem))?;
        let mut warnings = Vec::new();
        let mut warn_if_visible = |flag: &str, name: &str, given: &str, read: &str| {
            if given == read && variable(name).as_deref() != Some(given) {
                warnings.push(format!(
                    "{flag}: other users of this machine can see a secret that is written in an argument; use \
                     file:PATH, env:NAME or {name}"
                ));
            }
        };
        let text = dereference("--token", &self.token, variable)?;
        let token = Token::parse(&text).map_err(|problem| invalid("--token", &problem))?;
        warn_if_visible("--token", TOKEN_VARIABLE, &self.token, &text);
        let mut proxy = None;
        if let Some(given) = self.proxy.as_deref().filter(|given| !given.trim().is_empty()) {
            let text = dereference("--proxy", given, variable)?;
            if proxy
                .insert(Proxy::parse(&text).map_err(|problem| invalid("--proxy", &problem))?)
                .has_credentials()
            {
                warn_if_visible("--proxy", PROXY_VARIABLE, given, &text);
            }
        }
        let settings = Settings {
            connect,
            token,
            allow,
            proxy,
            connections_max: self.max_connections as usize,
            discovers_nodes: self.discover,
            host: host_name(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            channel: Channel::Tls,
        };
        Ok((settings, warnings))
    }
}

/// Returns the text of `file:PATH` or `env:NAME`, or else `given` itself.
fn dereference(
    flag: &str,
    given: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<String, Failure> {
    match given.split_once(':') {
        Some(("file", path)) => read_text(Path::new(path))
            .map_err(|error| Failure::new(format!("{flag}: cannot read {path}: {error}"))),
        Some(("env", name)) => {
            variable(name).ok_or_else(|| Failure::usage(format!("{flag}: {name} is not set")))
        }
        _ => Ok(given.to_owned()),
    }
}

/// The usual soft limit of 1,024 files would end at half of the default number of connections.
fn raise_file_limit(connections: u64) {
    let (limit, needed) = (getrlimit(Resource::Nofile), 2 * connections + SPARE_FILES);
    let is_too_low = limit.current.is_some_and(|current| current < needed);
    let possible = limit.maximum.map_or(needed, |maximum| maximum.min(needed));
    if is_too_low
        && (setrlimit(Resource::Nofile, Rlimit { current: Some(possible), ..limit }).is_err()
            || possible < needed)
    {
        tracing::warn!(
            needed,
            "the limit on open files is too low for --max-connections; raise it with ulimit -n"
        );
    }
}

async fn run_until_signal(settings: Settings) -> std::io::Result<()> {
    server::hangup::ignore()?;
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tracing::info!(
        relay = &*settings.token.name,
        connect = settings.connect.join(","),
        "the relay has started"
    );
    tokio::select! {
        () = agent::run(settings, Arc::new(TcpNetwork)) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("the relay has stopped");
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        run: Run,
    }

    fn token() -> String {
        Token::new("dc".into(), [7; 32]).reveal()
    }

    /// Returns the flags that the warnings name, or the error.
    fn check(connect: &str, token_flag: &str, more: &[&str]) -> Result<Vec<String>, String> {
        let flags =
            [&["run", "--connect", connect, "--token", token_flag, "--allow", "kafka:9092"], more].concat();
        let result = Flags::parse_from(flags).run.settings(&|name| (name == "TOKEN").then(token));
        let (_, warnings) = result.map_err(|failure| failure.message)?;
        Ok(warnings.iter().map(|warning| warning[..7].to_owned()).collect())
    }

    #[test]
    fn a_secret_in_an_argument_gets_a_warning() {
        assert_eq!(check("a:1, b:2", "env:TOKEN", &["--proxy", "http://proxy:3128"]), Ok(Vec::new()));
        assert_eq!(
            check("a:1", &token(), &["--proxy", "http://a:b@proxy:3128"]).unwrap(),
            ["--token", "--proxy"]
        );
    }

    #[test]
    fn a_token_file_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("\u{feff}{}\r\n", token())).unwrap();
        assert_eq!(check("a:1", &format!("file:{}", file.path().display()), &[]), Ok(Vec::new()));
    }

    #[test]
    fn an_error_names_its_flag_and_no_secret() {
        let cut = &token()[..40];
        for (flag, result) in [
            ("--connect", check("https://a:1", "env:TOKEN", &[])),
            ("--token", check("a:1", cut, &[])),
            ("--token", check("a:1", "env:OTHER", &[])),
            ("--allow", check("a:1", "env:TOKEN", &["--allow", "*:9092"])),
            ("--proxy", check("a:1", "env:TOKEN", &["--proxy", "http://a:hunter2@proxy"])),
        ] {
            let error = result.unwrap_err();
            assert!(error.starts_with(flag) && !error.contains(cut) && !error.contains("hunter2"), "{error}");
        }
    }
}
