//! Three distant places in network namespaces, behind a router that can drop the packets between any two.
//!
//! `wirefilter` delays the packets, because not every kernel has netem.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use super::namespace::Namespace;
use super::process::Process;
use crate::poll_until;

const START_LIMIT: Duration = Duration::from_secs(20);
const START_POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    East,
    West,
    Third,
}

impl Place {
    /// RFC 2544 reserves these addresses for tests. They exist only in the namespaces.
    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self as u8, 2)
    }

    /// Returns the delay to the router. A round trip from east takes 80 ms to west, and 150 ms to the third place.
    fn delay_ms(self) -> u32 {
        [40, 0, 35][self as usize]
    }
}

#[derive(Debug)]
pub struct Places {
    router: Namespace,
    places: Vec<Namespace>,
    wires: Vec<Process>,
}

impl Places {
    /// Returns the reason if this user or machine cannot create the places.
    pub fn check_available() -> Result<()> {
        Namespace::check_available()?;
        let script = "command -v vde_switch && command -v wirefilter && ip tuntap add wire mode tap";
        let found = Namespace::create()?.command("sh", &["-c", script]);
        found
            .map(drop)
            .context("delays need tap devices, and the Debian packages vde-switch and vde-wirefilter")
    }

    pub fn create(directory: &Path) -> Result<Places> {
        let mut places = Places { router: Namespace::create()?, places: Vec::new(), wires: Vec::new() };
        shell(&places.router, "echo 1 > /proc/sys/net/ipv4/ip_forward")?;
        places.router.command(
            "nft",
            &["table ip paths { chain cuts { type filter hook forward priority filter; }; }"],
        )?;
        for place in [Place::East, Place::West, Place::Third] {
            places.connect(place, directory)?;
        }
        Ok(places)
    }

    /// Runs `body` on a thread in this place.
    pub fn run<T: Send>(&self, place: Place, body: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.places[place as usize].run(body)
    }

    pub fn cut(&self, one: Place, other: Place) -> Result<()> {
        let both = format!("{{ {}, {} }}", one.address(), other.address());
        self.router
            .command("nft", &[&format!("add rule ip paths cuts ip saddr {both} ip daddr {both} drop")])
            .map(drop)
    }

    pub fn restore(&self) -> Result<()> {
        self.router.command("nft", &["flush chain ip paths cuts"]).map(drop)
    }

    fn connect(&mut self, place: Place, directory: &Path) -> Result<()> {
        let number = place as u8;
        let (far, near, hub) = (format!("far{number}"), format!("near{number}"), format!("hub{number}"));
        shell(&self.router, &format!("ip tuntap add {far} mode tap; ip tuntap add {near} mode tap"))?;
        self.attach(&far, directory, &format!("vde_switch --hub --tap {far} --sock {hub}"))?;
        poll_until(START_LIMIT, START_POLL, || directory.join(&hub).join("ctl").exists().then_some(()))
            .context("the hub has no socket")?;
        self.attach(
            &near,
            directory,
            &format!("wirefilter -v ./{hub}:tap://{near} -d {}", place.delay_ms()),
        )?;
        let namespace = Namespace::create()?;
        let (gateway, address) = (Ipv4Addr::new(198, 18, number, 1), place.address());
        shell(
            &self.router,
            &format!("ip link set {far} netns {}; ip address add {gateway}/24 dev {near}", namespace.path()),
        )?;
        shell(&namespace, &format!("ip address add {address}/24 dev {far}; ip link set {far} up"))?;
        shell(&namespace, &format!("ip route add 198.18.0.0/22 via {gateway}"))?;
        self.places.push(namespace);
        Ok(())
    }

    /// Starts a program in the router, and waits until it has opened the tap device.
    fn attach(&mut self, tap: &str, directory: &Path, program: &str) -> Result<()> {
        shell(&self.router, &format!("ip link set {tap} up"))?;
        let mut command = Command::new("sh");
        // Both programs end with their input, and this pipe never ends.
        command.args(["-ec", &format!("mkfifo {tap}.in; exec {program} <> {tap}.in")]).current_dir(directory);
        let log = directory.join(format!("{tap}.log"));
        self.wires.push(self.router.run(|| Process::spawn(tap, command, &log))?);
        let is_open = || shell(&self.router, &format!("ip link show {tap} | grep -q LOWER_UP")).ok();
        poll_until(START_LIMIT, START_POLL, is_open)
            .with_context(|| format!("`{program}` has not started; see {}", log.display()))
    }
}

fn shell(namespace: &Namespace, script: &str) -> Result<()> {
    namespace.command("sh", &["-ec", script]).map(drop)
}
