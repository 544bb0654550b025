//! Builds the Debian package from the content of the archive and the files in `deploy/debian`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use harness::workspace_root;

use super::{BINARY, MAN_PAGES, NOTICES, TemporaryDirectory, copy, files_in, write_file};
use crate::exec;

/// Each entry has a file's path in the archive, and its path on the system.
pub(super) const PLACES: [(&str, &str); 17] = [
    (BINARY, "usr/bin/lockstep"),
    ("CHANGELOG.md", "usr/share/doc/lockstep/CHANGELOG.md"),
    (NOTICES, "usr/share/doc/lockstep/copyright"),
    ("completions/lockstep.bash", "usr/share/bash-completion/completions/lockstep"),
    ("completions/lockstep.fish", "usr/share/fish/vendor_completions.d/lockstep.fish"),
    ("completions/_lockstep", "usr/share/zsh/vendor-completions/_lockstep"),
    ("deploy/flink/CheckpointReceipts.java", "usr/share/lockstep/flink/CheckpointReceipts.java"),
    ("deploy/flink/ChooseCheckpoint.java", "usr/share/lockstep/flink/ChooseCheckpoint.java"),
    ("deploy/monitoring/alerts.yaml", "usr/share/lockstep/alerts.yaml"),
    ("deploy/monitoring/dashboard.json", "usr/share/lockstep/dashboard.json"),
    ("deploy/monitoring/recovery-point.yaml", "usr/share/lockstep/recovery-point.yaml"),
    ("deploy/systemd/lockstep-relay.env", "etc/lockstep/lockstep-relay.env"),
    ("deploy/systemd/lockstep-relay.service", "usr/lib/systemd/system/lockstep-relay.service"),
    ("deploy/systemd/lockstep.env", "etc/lockstep/lockstep.env"),
    ("deploy/systemd/lockstep.service", "usr/lib/systemd/system/lockstep.service"),
    ("deploy/systemd/lockstep.sysusers", "usr/lib/sysusers.d/lockstep.conf"),
    ("deploy/systemd/lockstep.toml", "usr/share/lockstep/lockstep.toml"),
];
/// These files may hold passwords, so only root can read them.
pub(super) const PRIVATE_FILES: [&str; 2] = ["etc/lockstep/lockstep.env", "etc/lockstep/lockstep-relay.env"];

/// Writes the package into `output`, and returns its file name.
pub(super) fn pack(content: &Path, version: &str, output: &Path) -> Result<String> {
    let work = TemporaryDirectory::new("debian")?;
    // The tools of dpkg expect this layout.
    let debian = work.path().join("debian");
    let root = debian.join("tmp");
    let sources = workspace_root().join("deploy/debian");
    copy(&sources.join("control"), &debian.join("control"))?;
    // A tilde sorts a development version before its release.
    let changelog = changelog(&sources.join("control"), &version.replace('-', "~"))?;
    write_file(&debian.join("changelog"), &changelog)?;

    for (from, to) in PLACES {
        copy(&content.join(from), &root.join(to))?;
    }
    for page in files_in(&content.join(MAN_PAGES))? {
        copy(&content.join(MAN_PAGES).join(&page), &root.join("usr/share/man/man1").join(&page))?;
    }
    let installed_changelog = "usr/share/doc/lockstep/changelog";
    write_file(&root.join(installed_changelog), &changelog)?;
    exec::run(Command::new("gzip").args(["-9nr", "usr/share/man", installed_changelog]).current_dir(&root))?;

    let mut find = Command::new("find");
    find.args(["usr", "-type", "f", "-exec", "md5sum", "{}", "+"]);
    write_file(&root.join("DEBIAN/md5sums"), &exec::output(find.current_dir(&root))?)?;
    let settings: Vec<String> =
        files_in(&root.join("etc"))?.iter().map(|file| format!("/etc/{file}\n")).collect();
    write_file(&root.join("DEBIAN/conffiles"), &settings.concat())?;
    for script in ["postinst", "postrm", "prerm"] {
        copy(&sources.join(script), &root.join("DEBIAN").join(script))?;
    }
    exec::run(Command::new("dpkg-shlibdeps").arg("debian/tmp/usr/bin/lockstep").current_dir(work.path()))?;
    exec::run(Command::new("dpkg-gencontrol").current_dir(work.path()))?;
    exec::run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&root))?;
    exec::run(Command::new("chmod").arg("0600").args(PRIVATE_FILES).current_dir(&root))?;

    let architecture = exec::output(Command::new("dpkg").arg("--print-architecture"))?;
    let name = format!("lockstep_{version}_{}.deb", architecture.trim());
    let mut build = Command::new("dpkg-deb");
    exec::run(build.args(["--root-owner-group", "-Zxz", "--build"]).arg(&root).arg(output.join(&name)))?;
    Ok(name)
}

/// Returns the changelog from which dpkg takes the package's version.
fn changelog(control: &Path, version: &str) -> Result<String> {
    let control = fs::read_to_string(control).with_context(|| format!("read {}", control.display()))?;
    let maintainer = control.lines().find_map(|line| line.strip_prefix("Maintainer: "));
    let maintainer = maintainer.context("the control file names no maintainer")?;
    let date = exec::output(Command::new("date").args(["--utc", "--rfc-email"]))?;
    Ok(format!(
        "lockstep ({version}) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- {maintainer}  {date}"
    ))
}
