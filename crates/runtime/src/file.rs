//! Replaces a file atomically and durably, so that a reader or a crash finds either the old or the new version.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{self, Path, PathBuf};

/// Who may use a file after its replacement. A new file is always private.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only the user of this process, with the mode 0600.
    Private,
    /// The file keeps its owner, group and mode, so that a node can still read it after root has changed it.
    Unchanged,
}

/// Replaces or creates the file. The content is durable when this returns. This function blocks.
///
/// # Errors
/// Fails if the file or its directory cannot be written. No temporary file is then left.
pub fn replace(path: &Path, content: &[u8], access: Access) -> io::Result<()> {
    let (directory, prefix) = place_of_unfinished(path)?;
    let mut new = tempfile::Builder::new().prefix(&prefix).tempfile_in(&directory)?;
    if access == Access::Unchanged {
        copy_access(path, new.as_file())?;
    }
    new.write_all(content)?;
    new.as_file().sync_all()?;
    new.persist(path)?;
    File::open(directory)?.sync_all()
}

/// Removes the temporary files that a crash during [`replace`] has left, which are named `NAME.new*`.
///
/// # Errors
/// Fails if the directory cannot be listed or changed.
pub fn remove_unfinished(path: &Path) -> io::Result<()> {
    let (directory, prefix) = place_of_unfinished(path)?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(prefix.as_encoded_bytes()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Returns the directory of a file's temporary files, and the start of their names.
fn place_of_unfinished(path: &Path) -> io::Result<(PathBuf, OsString)> {
    let mut directory = path::absolute(path)?;
    let mut prefix = directory.file_name().ok_or(io::ErrorKind::InvalidFilename)?.to_owned();
    prefix.push(".new");
    directory.pop();
    Ok((directory, prefix))
}

fn copy_access(from: &Path, to: &File) -> io::Result<()> {
    let old = match fs::metadata(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    let new = to.metadata()?;
    if (new.uid(), new.gid()) != (old.uid(), old.gid()) {
        fchown(to, Some(old.uid()), Some(old.gid())).map_err(|error| {
            io::Error::other(format!("cannot keep its owner and group: {error}; run as root"))
        })?;
    }
    to.set_permissions(Permissions::from_mode(old.mode() & 0o777))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<OsString> {
        let mut names =
            Vec::from_iter(fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()));
        names.sort();
        names
    }

    #[test]
    fn a_file_is_private_unless_it_is_to_keep_its_access() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        let replaced = |content: &str, access| {
            replace(&path, content.as_bytes(), access).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
            fs::metadata(&path).unwrap().mode() & 0o777
        };
        assert_eq!(replaced("first", Access::Unchanged), 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        assert_eq!(replaced("second", Access::Unchanged), 0o640);
        assert_eq!(replaced("third", Access::Private), 0o600);
        assert_eq!(names(directory.path()), ["keys"]);
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        fs::create_dir(&path).unwrap();
        assert!(replace(&path, b"new", Access::Private).is_err());
        assert_eq!(names(directory.path()), ["keys"]);
    }

    #[test]
    fn only_the_temporary_files_of_this_file_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["keys", "keys.new", "keys.newAb12Cd", "keys.old", "other.new"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        remove_unfinished(&directory.path().join("keys")).unwrap();
        assert_eq!(names(directory.path()), ["keys", "keys.old", "other.new"]);
    }
}
