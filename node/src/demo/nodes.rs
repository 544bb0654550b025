//! The demo's fleet of three nodes. The first node creates the fleet, and the others join it with a shared
//! secret.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{self, ExitStatus};
use std::time::Duration;

use cli::Failure;
use tokio::time::Instant;

use super::child::NodeProcess;
use super::{NODES, OTHER_PORTS};

/// A node exits within 10 seconds of a stop request.
const STOP_MAX: Duration = Duration::from_secs(10);

pub struct Nodes {
    all: Vec<NodeProcess>,
    /// Declared after the nodes, so that it is dropped after them.
    directory: Directory,
}

impl Nodes {
    /// Chooses the ports and creates the directory. The API ports start at `port`, and the peer ports follow
    /// them.
    pub fn prepare(port: Option<u16>) -> Result<Self, Failure> {
        let addresses = addresses(port)?;
        let (apis, peers) = addresses.split_at(usize::from(NODES));
        let directory = Directory::create()?;
        let path = directory.path();
        let secret = path.join("secret");
        fs::write(&secret, format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()))
            .map_err(|error| Failure::new(format!("cannot write {}: {error}", secret.display())))?;
        let (secret, first) = (secret.display().to_string(), peers[0].to_string());
        let all = (1..).zip(apis).zip(peers).map(|((number, api), peer): ((u16, _), _)| {
            let node = NodeProcess::new(format!("node-{number}"), path, *api, *peer);
            let node = node.with_flags(&["--join-token-file", &secret]);
            if number == 1 { node.with_flags(&["--bootstrap"]) } else { node.with_flags(&["--join", &first]) }
        });
        Ok(Self { all: all.collect(), directory })
    }

    pub fn urls(&self) -> Vec<String> {
        self.all.iter().map(NodeProcess::url).collect()
    }

    /// Returns the directory that holds the nodes' logs and data.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn running(&self) -> usize {
        self.all.iter().filter(|node| node.is_running()).count()
    }

    /// Starts the first node and then the others. Returns when all of them respond.
    pub async fn start_all(&mut self) -> Result<(), Failure> {
        let (first, others) = self.all.split_at_mut(1);
        for group in [first, others] {
            group.iter_mut().try_for_each(NodeProcess::start)?;
            for node in group {
                node.ready().await?;
            }
        }
        Ok(())
    }

    pub fn start(&mut self, name: &str) -> Result<(), Failure> {
        self.named(name).map_or(Ok(()), NodeProcess::start)
    }

    pub fn kill(&mut self, name: &str) {
        if let Some(node) = self.named(name) {
            node.kill();
        }
    }

    fn named(&mut self, name: &str) -> Option<&mut NodeProcess> {
        self.all.iter_mut().find(|node| node.name() == name)
    }

    /// Returns the name, exit status and last log line of each node that exited without being killed by the
    /// demo. Each exit is reported once.
    pub fn take_exited(&mut self) -> Vec<(String, ExitStatus, String)> {
        let ended = self.all.iter_mut().filter_map(|node| {
            let status = node.take_exit_status()?;
            Some((node.name().to_owned(), status, node.last_lines(1)))
        });
        ended.collect()
    }

    /// Stops all nodes gracefully, and kills those that do not exit in time.
    pub async fn stop(&mut self) {
        let deadline = Instant::now() + STOP_MAX;
        self.all.iter_mut().for_each(NodeProcess::request_stop);
        for node in &mut self.all {
            node.stopped(deadline).await;
        }
    }

    /// Keeps the directory after the demo ends, and returns a hint with the location of the logs.
    pub fn keep_logs(&mut self) -> String {
        self.directory.kept = true;
        format!("see the node logs in {}/*.log", self.directory.path().display())
    }
}

/// Finds the nodes' addresses. All listeners stay open until the last one is bound, so that the ports differ.
fn addresses(port: Option<u16>) -> Result<Vec<SocketAddr>, Failure> {
    let listen = |index: u16| {
        let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port.map_or(0, |port| port + index)));
        TcpListener::bind(wanted)
            .and_then(|listener| Ok((listener.local_addr()?, listener)))
            .map_err(|error| Failure::new(format!("cannot listen on {wanted}: {error}")).hint(OTHER_PORTS))
    };
    let held: Vec<_> = (0..2 * NODES).map(listen).collect::<Result<_, _>>()?;
    Ok(held.into_iter().map(|(address, _)| address).collect())
}

/// A temporary directory that is deleted on drop, unless `kept` is set.
struct Directory {
    path: PathBuf,
    kept: bool,
}

impl Directory {
    fn create() -> Result<Self, Failure> {
        let name = format!("lockstep-demo-{}-{:08x}", process::id(), rand::random::<u32>());
        let path = std::env::temp_dir().join(name);
        fs::create_dir(&path)
            .map_err(|error| Failure::new(format!("cannot create {}: {error}", path.display())))?;
        Ok(Self { path, kept: false })
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if !self.kept {
            // If the removal fails, leave the temporary directory for the system to clean up.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
