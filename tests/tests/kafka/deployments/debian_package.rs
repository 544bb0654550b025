//! Installs the Debian package on three machines that systemd has booted, with the commands of the manual.

use std::fs;

use anyhow::{Context, Result, ensure};
use tests::support::sandbox::{PACKAGE_VARIABLE, Sandbox};
use tests::support::scenario::Scenario;

use super::{Clusters, documented, eventually, links_file, unpack_release, wait_for_fleet};

const GUIDE: &str = "docs/deploy.md";
const SETTINGS: &str = "/etc/lockstep/lockstep.toml";
/// Its input is closed, so any question of dpkg makes this command fail.
const INSTALL: &str = "apt-get install --yes /shared/current.deb";
/// The clusters have no passwords, so the fleet would have no key without this command.
const CREATE_FLEET_KEY: &str = "secret-key rotate --yes";

#[test]
#[ignore = "needs root and the package in LOCKSTEP_PACKAGE"]
fn three_new_machines_form_one_fleet_and_survive_restarts() {
    with_machines("package-install", |scenario, machines| {
        let [first, second, third] = machines;
        for machine in machines {
            machine.run(INSTALL)?;
            machine.set_address()?;
        }
        create_secrets(machines)?;
        check_that_a_new_node_needs_a_choice(first)?;
        let key = second.wrapping_key()?;
        ensure!(key != first.wrapping_key()?, "two machines have the same wrapping key");
        second.run(&documented("docs/security.md", "install -m 0640 -g lockstep /dev/stdin")?)?;
        ensure!(second.wrapping_key()? == key, "the manual's command has replaced the key");
        for machine in machines {
            machine.edit("s/^# bootstrap/bootstrap/")?;
            // The first two starts must return although their peers are not running.
            machine.enable()?;
        }
        let warnings = first.journal("warning..warning")?;
        ensure!(
            warnings.contains("waiting instead of creating a fleet") && !warnings.contains(" INFO "),
            "{warnings}"
        );
        let clusters = start_mirroring(scenario, first, 3)?;
        first.cli(CREATE_FLEET_KEY)?;
        machines.iter().try_for_each(|machine| machine.check_fleet_key(true))?;

        first.run("systemctl restart lockstep")?;
        first.wait_for_fleet(3, 0)?;
        second.run("systemctl kill --signal=KILL lockstep")?;
        eventually("systemd has restarted the node", || {
            second.run("systemctl show lockstep | grep -x NRestarts=1 && systemctl is-active lockstep")
        })?;
        first.wait_for_fleet(3, 0)?;
        third.reboot()?;
        third.wait_for_fleet(3, 1)?;
        clusters.check_mirroring("after a restart, a kill and a reboot")
    });
}

#[test]
#[ignore = "needs root, the package in LOCKSTEP_PACKAGE and the released binary in LOCKSTEP_OLDER_BIN"]
fn an_upgrade_keeps_the_settings() {
    with_machines("package-upgrade", |scenario, machines| {
        let [first, second, third] = machines;
        unpack_release(&scenario.directory().join("released"))?;
        first.sandbox.run("released-package.sh released /scratch/shared/released.deb")?;
        for machine in machines {
            machine.run("apt-get install --yes /shared/released.deb")?;
        }
        // The first machine has no `bootstrap_peers`, so the upgrade must warn about it.
        first.edit("s/^# bootstrap = /bootstrap = /")?;
        for machine in [second, third] {
            machine.set_address()?;
            machine.edit("s/^# join = /join = /")?;
        }
        create_secrets(machines)?;
        machines.iter().try_for_each(Machine::enable)?;
        let clusters = start_mirroring(scenario, first, 0)?;
        first.cli(CREATE_FLEET_KEY)?;

        for machine in machines {
            machine.check_fleet_key(false)?;
            machine.run(&format!("cp {SETTINGS} /root/before.toml"))?;
            let printed = machine.run(INSTALL)?;
            ensure!(printed.contains("still runs the previous binary"), "{printed}");
            ensure!(printed.contains("a fleet of its own") == (machine.number == 1), "{printed}");
            machine.run(&format!("cmp {SETTINGS} /root/before.toml"))?;
            machine.run(
                "dpkg --search /usr/lib/systemd/system/lockstep.service && systemctl restart lockstep",
            )?;
            machine.wait_for_fleet(machine.number, 0)?;
            machine.check_fleet_key(true)?;
            clusters.check_mirroring(&format!("after the upgrade of machine {}", machine.number))?;
        }
        second.reboot()?;
        second.wait_for_fleet(3, 0)?;

        let key = third.wrapping_key()?;
        third.run(&format!(
            "apt-get purge --yes lockstep && test ! -e {SETTINGS} && ! systemctl is-active lockstep"
        ))?;
        third.run(INSTALL)?;
        ensure!(third.wrapping_key()? == key, "the data directory has lost its wrapping key");
        // The new file advertises the address of the first machine.
        third.check_refused_start("is the address of the running node 'lockstep-1'")?;
        third.set_address()?;
        third.edit("s/^# bootstrap = /bootstrap = /")?;
        third.enable()?;
        third.wait_for_fleet(3, 1)?;
        clusters.check_mirroring("after a reboot, a purge and a new installation")
    });
}

fn with_machines(name: &str, body: impl FnOnce(&Scenario, &[Machine<'_>; 3]) -> Result<()> + Send) {
    Scenario::share(name, |scenario| {
        let package =
            std::env::var_os(PACKAGE_VARIABLE).with_context(|| format!("{PACKAGE_VARIABLE} is not set"))?;
        let shared = scenario.directory().join("shared");
        fs::create_dir(&shared)?;
        fs::copy(package, shared.join("current.deb"))?;
        fs::write(shared.join("links.yaml"), links_file())?;
        Sandbox::with(scenario.directory(), |sandbox| {
            let machines = [1, 2, 3].map(|number| Machine { sandbox, number });
            machines.iter().try_for_each(Machine::boot)?;
            body(scenario, &machines).inspect_err(|_| {
                for machine in &machines {
                    // A machine that is down has no journal to show.
                    let _ = machine.run("journalctl --unit lockstep >/shared/journal-$HOSTNAME.log");
                }
            })
        })
    });
}

/// Creates the secrets on the first machine, and copies them so that only root can read them.
fn create_secrets(machines: &[Machine<'_>; 3]) -> Result<()> {
    machines[0].run(
        &(documented(GUIDE, "certificate() {")? + &documented(GUIDE, "certificate /etc/lockstep/api")?),
    )?;
    machines[0].run("cp -r /etc/lockstep/{api,join-token} ~/admin.key /shared")?;
    for machine in &machines[1..] {
        machine.run("umask 077; cp -r /shared/{api,join-token} /etc/lockstep; cp /shared/admin.key ~")?;
    }
    Ok(())
}

fn check_that_a_new_node_needs_a_choice(machine: &Machine<'_>) -> Result<()> {
    machine.check_refused_start("set bootstrap or join")?;
    eventually("the unit gives up", || {
        machine.run("systemctl restart lockstep || journalctl --unit lockstep | grep 'repeated too quickly'")
    })?;
    machine.run("systemctl reset-failed lockstep").map(drop)
}

fn start_mirroring<'a>(
    scenario: &'a Scenario,
    machine: &Machine<'_>,
    upgraded: usize,
) -> Result<Clusters<'a>> {
    machine.wait_for_fleet(upgraded, 0)?;
    let clusters = Clusters::start(scenario)?;
    machine.cli("apply --file /shared/links.yaml")?;
    machine.wait_for_fleet(upgraded, 1)?;
    clusters.check_mirroring("after the installation")?;
    Ok(clusters)
}

struct Machine<'a> {
    sandbox: &'a Sandbox,
    number: usize,
}

impl Machine<'_> {
    fn run(&self, script: &str) -> Result<String> {
        self.sandbox.run_with(r#"machine.sh run "$@""#, &[&self.number.to_string(), script])
    }

    fn boot(&self) -> Result<()> {
        self.sandbox.run(&format!("machine.sh boot {}", self.number))?;
        eventually("the machine has booted", || self.run("systemctl is-active multi-user.target")).map(drop)
    }

    fn reboot(&self) -> Result<()> {
        // The delay lets this command end before the machine does.
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")?;
        let is_off = format!("grep 'populated 0' /sys/fs/cgroup/lockstep-{}/cgroup.events", self.number);
        eventually("the machine is off", || self.sandbox.run(&is_off))?;
        self.boot()
    }

    fn edit(&self, sed_script: &str) -> Result<()> {
        self.run(&format!("sed -i '{sed_script}' {SETTINGS}")).map(drop)
    }

    fn set_address(&self) -> Result<()> {
        self.edit(&format!("/^advertise/s/lockstep-1/lockstep-{}/", self.number))
    }

    fn enable(&self) -> Result<()> {
        self.run(&documented(GUIDE, "systemctl start lockstep\n")?).map(drop)
    }

    fn check_refused_start(&self, reason: &str) -> Result<()> {
        ensure!(self.enable().is_err(), "the start succeeded, although {reason:?} was expected");
        eventually("the journal has the reason as an error", || {
            let errors = self.journal("err")?;
            ensure!(errors.contains(reason), "{errors}");
            Ok(())
        })?;
        self.run("systemctl stop lockstep").map(drop)
    }

    /// Returns the generated key, which only root and the node may read.
    fn wrapping_key(&self) -> Result<String> {
        self.run(
            "cd /etc/lockstep; [[ $(stat -c %U:%G:%a secret-key) == root:lockstep:640 ]]; cat secret-key",
        )
    }

    fn check_fleet_key(&self, is_wrapped: bool) -> Result<()> {
        let check = format!(r#"grep '"wrapped": {is_wrapped}' /var/lib/lockstep/secret-keys.json"#);
        eventually("the fleet's key is stored as expected", || self.run(&check)).map(drop)
    }

    fn journal(&self, priority: &str) -> Result<String> {
        self.run(&format!("journalctl --identifier lockstep --output cat --priority {priority}"))
    }

    fn cli(&self, arguments: &str) -> Result<String> {
        let commands = documented(GUIDE, "export LOCKSTEP_URL")?;
        self.run(&commands.replace("lockstep status", &format!("lockstep {arguments}")))
    }

    fn wait_for_fleet(&self, upgraded: usize, owned_min: u64) -> Result<()> {
        wait_for_fleet(upgraded, owned_min, |arguments| self.cli(arguments))
    }
}
