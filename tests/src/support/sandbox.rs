//! A throwaway Debian system in which a test boots machines or runs a kubelet. The scripts in `tests/deployments`
//! build it, and `sandbox.sh` says how it is kept apart from the host.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::kafka_home;
use crate::support::namespace::Namespace;
use crate::support::process::{Process, stdout};
use crate::{wait_until, workspace_root};

/// Names the Debian package of the build under test.
pub const PACKAGE_VARIABLE: &str = "LOCKSTEP_PACKAGE";
/// The address at which machines and pods reach the test. RFC 2544 reserves it, and it exists only in the namespace.
pub const GATEWAY: &str = "198.18.0.1";

const DEBIAN: &str = "bookworm";
const PACKAGES: &str = "binutils,buildah,ca-certificates,catatonit,conntrack,containerd,containernetworking-plugins,dbus,\
                        iproute2,iptables,libgssapi-krb5-2,openssl,runc,systemd,systemd-container,systemd-sysv";
/// The longest command is a rolling update of three pods, which takes two minutes on an idle machine.
const COMMAND_LIMIT: &str = "600s";
/// The sandbox starts and ends within a second, unless the disk is busy.
const START_STOP_LIMIT: Duration = Duration::from_secs(60);

pub struct Sandbox {
    process: Process,
    /// The host's id of the sandbox's first process.
    pid: u32,
}

impl Sandbox {
    /// Returns the reason if this user or machine cannot run a sandbox.
    pub fn check_available() -> Result<()> {
        Namespace::check_available()?;
        stdout(Command::new("mmdebstrap").arg("--version"))?;
        stdout(Command::new("dpkg-shlibdeps").arg("--version"))?;
        let scratch = std::env::temp_dir().join(format!("lockstep-sandbox-{:08x}", rand::random::<u32>()));
        let root = scratch.join("empty");
        fs::create_dir_all(&root)?;
        let checked =
            network().and_then(|network| network.run(|| stdout(script(&root, &scratch).arg("--check"))));
        fs::remove_dir_all(&scratch)?;
        checked.map(drop)
    }

    /// Runs `body` in the network namespace of a new sandbox, which sees `scratch` as `/scratch`.
    pub fn with(scratch: &Path, body: impl FnOnce(&Sandbox) -> Result<()> + Send) -> Result<()> {
        let root = debian_root()?;
        network()?.run(|| {
            let process = Process::spawn("sandbox", script(&root, scratch), &scratch.join("sandbox.log"))?;
            let pid = wait_until("the sandbox has started", START_STOP_LIMIT, || {
                Ok(fs::read_to_string(scratch.join("sandbox.pid"))?.trim().parse()?)
            })?;
            body(&Sandbox { process, pid })
        })
    }

    /// Runs a script that must succeed in `/scratch`, and returns its output.
    pub fn run(&self, script: &str) -> Result<String> {
        self.run_with(script, &[])
    }

    /// Works like [`run`](Self::run), and passes `arguments` to the script.
    pub fn run_with(&self, script: &str, arguments: &[&str]) -> Result<String> {
        let enter =
            r#"echo 0 >"/proc/$0/root/sys/fs/cgroup/cgroup.procs" && exec nsenter --all --target "$0" "$@""#;
        let output = Command::new("sh")
            .args([
                "-c",
                enter,
                &self.pid.to_string(),
                "env",
                "--chdir=/scratch",
                "timeout",
                "--verbose",
                COMMAND_LIMIT,
            ])
            .args(["bash", "-euo", "pipefail", "-c", script, "sandbox"])
            .args(arguments)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/scripts:/scratch/bin")
            .env("HOME", "/root")
            .env("KUBECONFIG", "/scratch/kubeconfig")
            .stdin(Stdio::null())
            .output()
            .context("enter the sandbox")?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "`{script}` {arguments:?} ended with {}:\n{printed}{errors}",
            output.status
        );
        Ok(printed)
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // SIGKILL would also end every process, but leave an empty cgroup behind.
        if let Err(error) = self.process.terminate(START_STOP_LIMIT) {
            eprintln!("the sandbox did not stop cleanly: {error:#}");
        }
    }
}

fn script(root: &Path, scratch: &Path) -> Command {
    let mut command = Command::new(workspace_root().join("tests/deployments/sandbox.sh"));
    command.arg(root).arg(scratch);
    command
}

fn network() -> Result<Namespace> {
    let network = Namespace::create()?;
    // Without a fixed hardware address, a bridge changes its own whenever a machine is added.
    network.command("ip", &["link", "add", "lan", "address", "02:00:00:00:00:01", "up", "type", "bridge"])?;
    network.command("ip", &["address", "add", &format!("{GATEWAY}/24"), "dev", "lan"])?;
    Ok(network)
}

/// Returns the files of the Debian system, and downloads them the first time.
fn debian_root() -> Result<PathBuf> {
    let mut packages = DefaultHasher::new();
    PACKAGES.hash(&mut packages);
    let root = kafka_home().join(format!("{DEBIAN}-{:016x}", packages.finish()));
    fs::create_dir_all(kafka_home())?;
    let lock = File::create(root.with_extension("lock"))?;
    lock.lock().context("wait for another download of Debian")?;
    if !root.exists() {
        let unfinished = root.with_extension(format!("new-{}", std::process::id()));
        // The installation mounts /dev and /proc. In a namespace, an interruption cannot leave those mounts behind.
        let mut install = Command::new("unshare");
        install.args(["--mount", "mmdebstrap", "--variant=minbase", "--include", PACKAGES, DEBIAN]);
        stdout(install.arg(&unfinished))?;
        fs::rename(&unfinished, &root)?;
    }
    Ok(root)
}
