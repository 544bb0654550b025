//! Linux network namespaces that a test owns, for tests with a real firewall. They need root, `ip` and `nft`.
//!
//! A namespace has no name and no link to the machine's own network. The kernel removes it, with its links and
//! firewall rules, when its last process and file descriptor are gone. A killed test therefore leaves nothing behind.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The name of both ends of the veth pair. Each end is in its own namespace.
const INTERFACE: &str = "wan";

/// Accepts only loopback traffic and the responses to connections that were opened from the inside.
const DROP_INBOUND: &str = "table inet firewall { chain input { \
    type filter hook input priority filter; policy drop; \
    iif lo accept; ct state established,related accept; tcp flags syn counter drop; }; }";

#[derive(Debug)]
pub struct Namespace {
    handle: File,
}

impl Namespace {
    /// Creates a namespace that has only a loopback interface.
    pub fn create() -> Result<Namespace> {
        // The shell prints a line from inside the new namespace, and exits when its input closes.
        let mut holder = Command::new("unshare")
            .args(["--net", "sh", "-c", "echo; read -r _"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("start unshare (Debian: util-linux)")?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take().context("the output of unshare")?).read_line(&mut line)?;
        let handle = File::open(format!("/proc/{}/ns/net", holder.id()));
        let output = holder.wait_with_output().context("wait for unshare")?;
        ensure!(
            !line.is_empty(),
            "cannot create a network namespace, which needs root: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let handle = handle.context("open the new namespace")?;
        // A firewall must never be installed in the caller's own namespace.
        let is_new = handle.metadata()?.ino() != fs::metadata("/proc/thread-self/ns/net")?.ino();
        ensure!(is_new, "unshare did not create a network namespace");
        let namespace = Namespace { handle };
        namespace.command("ip", &["link", "set", "lo", "up"])?;
        Ok(namespace)
    }

    /// Returns the reason if this user or machine cannot run a test with a firewall.
    pub fn check_available() -> Result<()> {
        let [one, _] = Namespace::connected_pair([1, 2].map(|host| Ipv4Addr::new(198, 18, 0, host)))?;
        one.drop_inbound()
    }

    /// Creates two namespaces that a veth pair connects. The addresses must be in one /24 network.
    pub fn connected_pair(addresses: [Ipv4Addr; 2]) -> Result<[Namespace; 2]> {
        let pair = [Namespace::create()?, Namespace::create()?];
        let other = pair[1].path();
        let veth = ["type", "veth", "peer", "name", INTERFACE, "netns", &other];
        pair[0].command("ip", &[&["link", "add", "name", INTERFACE], &veth[..]].concat())?;
        for (namespace, address) in pair.iter().zip(addresses) {
            namespace.command("ip", &["address", "add", &format!("{address}/24"), "dev", INTERFACE])?;
            namespace.command("ip", &["link", "set", INTERFACE, "up"])?;
        }
        Ok(pair)
    }

    /// Returns the path by which `ip` finds the namespace.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.handle.as_raw_fd())
    }

    /// Runs `body` on a thread inside the namespace. The sockets, threads and processes that it creates stay there.
    pub fn run<T: Send>(&self, body: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let inside = || {
            move_into_link_name_space(self.handle.as_fd(), Some(LinkNameSpaceType::Network))
                .context("enter the network namespace")?;
            body()
        };
        std::thread::scope(|scope| scope.spawn(inside).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Installs a firewall that drops every inbound connection.
    pub fn drop_inbound(&self) -> Result<()> {
        self.command("nft", &[DROP_INBOUND]).map(drop)
    }

    /// Returns the number of TCP SYN packets that the firewall has dropped.
    pub fn dropped_syn_packets(&self) -> Result<u64> {
        let rules = self.command("nft", &["list", "table", "inet", "firewall"])?;
        let count = rules.split_once("counter packets ").and_then(|(_, rest)| rest.split(' ').next());
        count.and_then(|count| count.parse().ok()).with_context(|| format!("no counter in {rules}"))
    }

    /// Runs a program inside the namespace, and returns its output.
    pub fn command(&self, program: &str, arguments: &[&str]) -> Result<String> {
        self.run(|| {
            let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
            let output =
                output.with_context(|| format!("start {program} (Debian: iproute2 and nftables)"))?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "`{program} {}` failed: {}", arguments.join(" "), stderr.trim());
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        })
    }
}
