//! Reads the files that configs name, and keeps them away from the node's own files.
//!
//! A path is first resolved one name at a time. Each step is checked before the next name is looked up, so a
//! refusal does not depend on what exists behind it. The resolved path is then opened without following any
//! link, and the opened file is checked again. A link that changes in between makes the read fail.

use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, openat};

use super::FILE_BYTES_MAX;

/// The limit of Linux.
const LINKS_MAX: usize = 40;
const PATH_BYTES_MAX: usize = 4096;
/// The most entries of the node's own folders that are compared with a file that has several names.
const OWN_ENTRIES_MAX: usize = 10_000;

const OWN_FILE: &str = "a reference must not lead to the node's own data directory, settings, keys or tokens; \
                        keep the secret in another folder";
const SYSTEM_FILE: &str = "a reference must not lead into /proc, /sys or /dev; use a regular file";
const NOT_ALLOWED: &str = "it is outside the folders that the node's --secrets-allow lists";
const NOT_REGULAR: &str = "it is not a regular file";

/// Opening a pipe must not block, and opening a terminal must not attach it.
const READ: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);
/// Passing through a folder needs no permission to list it.
#[cfg(target_os = "linux")]
const PASS: OFlags = OFlags::PATH;
#[cfg(not(target_os = "linux"))]
const PASS: OFlags = OFlags::RDONLY;

/// The device and the inode.
type Identity = (u64, u64);

fn identity(metadata: &Metadata) -> Identity {
    (metadata.dev(), metadata.ino())
}

#[derive(Debug)]
pub(super) struct FileRules {
    /// Absolute paths. They are resolved at each use, because a rotation may replace a file or a link.
    pub(super) own: Vec<PathBuf>,
    pub(super) allowed: Option<Vec<PathBuf>>,
}

impl FileRules {
    pub(super) fn check(&self, path: &Path) -> Result<(), String> {
        let own = OwnFiles::find(&self.own);
        let resolved = self.locate(path, &own)?;
        match std::fs::symlink_metadata(resolved) {
            Ok(metadata) if metadata.is_file() => own.check_file(&metadata),
            // The file may exist only on the nodes that connect.
            _ => Ok(()),
        }
    }

    pub(super) fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        let own = OwnFiles::find(&self.own);
        let resolved = self.locate(path, &own)?;
        if !std::fs::symlink_metadata(&resolved).map_err(|e| e.to_string())?.is_file() {
            return Err(NOT_REGULAR.to_owned());
        }
        let file = open_without_links(&resolved).map_err(|e| e.to_string())?;
        own.check_file(&file.metadata().map_err(|e| e.to_string())?)?;
        if is_kernel_file(&file).map_err(|e| e.to_string())? {
            return Err(SYSTEM_FILE.to_owned());
        }
        read_bounded(file)
    }

    /// Returns the path without links and `..`, unless a rule refuses it.
    fn locate(&self, path: &Path, own: &OwnFiles) -> Result<PathBuf, String> {
        if !path.is_absolute() || path.as_os_str().len() > PATH_BYTES_MAX {
            return Err(format!("the path must be absolute and have at most {PATH_BYTES_MAX} bytes"));
        }
        let resolved = resolve(path, &|step: &Path| {
            if own.contains(step) {
                return Err(OWN_FILE);
            }
            if is_system_path(step) { Err(SYSTEM_FILE) } else { Ok(()) }
        })?;
        let is_inside = |folder: &PathBuf| resolve_freely(folder).is_some_and(|at| resolved.starts_with(at));
        if self.allowed.as_ref().is_some_and(|folders| !folders.iter().any(is_inside)) {
            return Err(NOT_ALLOWED.to_owned());
        }
        Ok(resolved)
    }
}

/// The node's own files and folders as they are now.
struct OwnFiles {
    paths: Vec<PathBuf>,
    identities: Vec<Identity>,
}

impl OwnFiles {
    fn find(configured: &[PathBuf]) -> Self {
        let paths: Vec<PathBuf> =
            configured.iter().map(|path| resolve_freely(path).unwrap_or_else(|| path.clone())).collect();
        let found = configured.iter().filter_map(|path| std::fs::metadata(path).ok());
        Self { identities: found.map(|metadata| identity(&metadata)).collect(), paths }
    }

    /// The identity also recognizes a folder that is mounted in a second place.
    fn contains(&self, step: &Path) -> bool {
        self.paths.iter().any(|own| step.starts_with(own))
            || std::fs::symlink_metadata(step).is_ok_and(|found| self.identities.contains(&identity(&found)))
    }

    /// Refuses a file that is one of the node's own under any name.
    fn check_file(&self, file: &Metadata) -> Result<(), String> {
        let is_own = self.identities.contains(&identity(file))
            || (file.nlink() > 1 && self.folders_hold(identity(file))?);
        if is_own { Err(OWN_FILE.to_owned()) } else { Ok(()) }
    }

    fn folders_hold(&self, wanted: Identity) -> Result<bool, String> {
        let failed = || {
            "it has several hard links, and the node cannot rule out that one is in its data directory; use a \
             copy of the file"
                .to_owned()
        };
        let mut folders: Vec<PathBuf> = self.paths.iter().filter(|path| path.is_dir()).cloned().collect();
        let mut seen = 0;
        while let Some(folder) = folders.pop() {
            let entries = match std::fs::read_dir(folder) {
                Ok(entries) => entries,
                // A volume's `lost+found` belongs to root, and holds nothing that the node wrote.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
                Err(_) => return Err(failed()),
            };
            for entry in entries {
                seen += 1;
                let entry = entry.ok().filter(|_| seen <= OWN_ENTRIES_MAX).ok_or_else(failed)?;
                match entry.metadata() {
                    Ok(found) if found.is_dir() => folders.push(entry.path()),
                    Ok(found) if identity(&found) == wanted => return Ok(true),
                    // An entry may be renamed while the folder is read.
                    _ => {}
                }
            }
        }
        Ok(false)
    }
}

/// `/dev/shm` is an ordinary file system in memory, and a common place for secrets.
fn is_system_path(step: &Path) -> bool {
    let is_device = step.starts_with("/dev") && step != Path::new("/dev") && !step.starts_with("/dev/shm");
    is_device || step.starts_with("/proc") || step.starts_with("/sys")
}

/// Returns true for a file of procfs or sysfs, wherever it is mounted.
#[cfg(target_os = "linux")]
fn is_kernel_file(file: &File) -> io::Result<bool> {
    const SYSFS_MAGIC: rustix::fs::FsWord = 0x6265_6572;
    let kind = rustix::fs::fstatfs(file)?.f_type;
    Ok(kind == rustix::fs::PROC_SUPER_MAGIC || kind == SYSFS_MAGIC)
}

#[cfg(not(target_os = "linux"))]
fn is_kernel_file(_: &File) -> io::Result<bool> {
    Ok(false)
}

fn resolve_freely(path: &Path) -> Option<PathBuf> {
    resolve(path, &|_: &Path| Ok(())).ok()
}

/// Resolves the links and `..` of an absolute path, and calls `check` with each step. A name that does not
/// exist is treated like a folder.
fn resolve(path: &Path, check: &dyn Fn(&Path) -> Result<(), &'static str>) -> Result<PathBuf, &'static str> {
    let reversed = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let (mut resolved, mut remaining, mut links) = (PathBuf::from("/"), reversed(path), 0);
    while let Some(name) = remaining.pop() {
        if name == ".." {
            resolved.pop();
        } else if name != "." {
            // The name `/`, which starts an absolute path, replaces everything before it.
            resolved.push(name);
            check(&resolved)?;
            if let Ok(target) = std::fs::read_link(&resolved) {
                links += 1;
                if links > LINKS_MAX {
                    return Err("the path has too many symbolic links");
                }
                resolved.pop();
                remaining.extend(reversed(&target));
            }
        }
    }
    Ok(resolved)
}

fn open_without_links(resolved: &Path) -> io::Result<File> {
    let (Some(parent), Some(name)) = (resolved.parent(), resolved.file_name()) else {
        return Err(io::Error::other(NOT_REGULAR));
    };
    let pass = PASS | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut folder = openat(CWD, "/", pass, Mode::empty())?;
    for step in parent.iter().skip(1) {
        folder = openat(&folder, step, pass, Mode::empty())?;
    }
    Ok(openat(&folder, name, READ | OFlags::NOFOLLOW, Mode::empty())?.into())
}

pub(super) fn read_unrestricted(path: &Path) -> Result<Vec<u8>, String> {
    if !std::fs::metadata(path).map_err(|e| e.to_string())?.is_file() {
        return Err(NOT_REGULAR.to_owned());
    }
    let file = openat(CWD, path, READ, Mode::empty()).map_err(|e| io::Error::from(e).to_string())?;
    read_bounded(file.into())
}

/// Accepts only a regular file, because the first connection would consume the content of a pipe or a terminal.
fn read_bounded(file: File) -> Result<Vec<u8>, String> {
    if !file.metadata().map_err(|e| e.to_string())?.is_file() {
        return Err(NOT_REGULAR.to_owned());
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|e| e.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("it is longer than {FILE_BYTES_MAX} bytes"));
    }
    Ok(bytes)
}
