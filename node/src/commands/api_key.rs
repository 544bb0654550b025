//! `lockstep api-key`: edits an API keys file. The command contacts no node.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cli::Failure;
use cli::output::{self, Format};
use operations::caller::Role;
use runtime::entropy::Entropy;
use runtime::file::Access;
use serde_json::{Value, json};
use server::api::auth::key_file::{self, ApiKey, FILE_BYTES_MAX, KeySet};

const EXAMPLE: &str = "\
Examples:
  lockstep api-key create alice --role admin --file /etc/lockstep/api-keys
  lockstep api-key list --file /etc/lockstep/api-keys
  lockstep api-key delete alice --file /etc/lockstep/api-keys";

const CREATE_EXAMPLE: &str = "\
Examples:
  lockstep api-key create alice --role admin --file api-keys > alice.key
  lockstep api-key create team-west --role operator --cluster west --source east --file api-keys";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct ApiKeyCommand {
    #[command(subcommand)]
    operation: Operation,
}

#[derive(Debug, Subcommand)]
enum Operation {
    /// Add a key and print it as NAME:SECRET. The secret cannot be shown again
    #[command(after_help = CREATE_EXAMPLE)]
    Create {
        /// Name of the key, which appears in events and in the log
        name: String,
        /// Role of the key
        #[arg(long, value_enum, ignore_case = true)]
        role: Role,
        /// Limit the key to this destination cluster, given by registered name or Kafka cluster id. Can be
        /// repeated (default: all clusters)
        #[arg(long = "cluster", value_name = "CLUSTER", value_delimiter = ',')]
        clusters: Vec<String>,
        /// Also limit the key to links from this source cluster, given by registered name or Kafka cluster id.
        /// Needs --cluster. Can be repeated (default: all sources)
        #[arg(long = "source", value_name = "CLUSTER", value_delimiter = ',', requires = "clusters")]
        sources: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// List the keys with their roles, clusters and sources
    #[command(after_help = "Example:\n  lockstep api-key list --file api-keys")]
    List {
        #[command(flatten)]
        target: Target,
    },
    /// Delete a key. A node that reads the file refuses the key from its next request on
    #[command(after_help = "Example:\n  lockstep api-key delete alice --file api-keys")]
    Delete {
        /// Name of the key
        name: String,
        #[command(flatten)]
        target: Target,
        /// Accepted for scripts. This command asks for no confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Target {
    /// The API keys file, which a node reads with --api-keys-file
    #[arg(long, env = "LOCKSTEP_API_KEYS_FILE", value_name = "FILE")]
    file: PathBuf,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

impl ApiKeyCommand {
    pub fn run(self) -> Result<(), Failure> {
        match self.operation {
            Operation::Create { name, role, clusters, sources, target } => {
                let generated = ApiKey::generate(&name, role, &clusters, Entropy::system().bytes());
                let (key, secret) = generated.map_err(Failure::usage)?;
                let key = key.with_sources(&sources).map_err(Failure::usage)?;
                add(&target.file, &key)?;
                let (mut data, credentials) = (describe(&key), format!("{name}:{secret}"));
                data["key"] = json!(credentials);
                output::show(target.output, &data, || credentials)?;
                output::print_message(&format!(
                    "Added API key '{name}' to {}. Store the key now, because it cannot be shown again.",
                    target.file.display()
                ));
                Ok(())
            }
            Operation::List { target } => {
                let text = key_file::read(&target.file).map_err(|e| cannot("read", &target.file, &e))?;
                let keys = parse(&target.file, &text)?;
                let data = Value::Array(keys.iter().map(describe).collect());
                output::show(target.output, &data, || {
                    output::table(&["NAME", "ROLE", "CLUSTERS", "SOURCES"], keys.iter().map(table_row))
                })
            }
            Operation::Delete { name, target, yes: _ } => {
                let key = remove(&target.file, &name)?;
                output::print_message(&format!("Deleted API key '{name}' from {}.", target.file.display()));
                output::show(target.output, &describe(&key), String::new)
            }
        }
    }
}

fn describe(key: &ApiKey) -> Value {
    let mut data = json!({"name": &*key.name, "role": key.role, "clusters": key.clusters.as_deref()});
    if let Some(sources) = key.sources.as_deref() {
        data["sources"] = json!(sources);
    }
    data
}

fn table_row(key: &ApiKey) -> Vec<String> {
    let list = |names: Option<&[String]>| names.map_or_else(|| "(all)".to_owned(), |names| names.join(","));
    vec![
        key.name.to_string(),
        key.role.to_string(),
        list(key.clusters.as_deref()),
        list(key.sources.as_deref()),
    ]
}

fn add(path: &Path, key: &ApiKey) -> Result<(), Failure> {
    let file = LockedFile::open(path).map_err(|e| cannot("open", path, &e))?;
    let mut text = match key_file::read(&file.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        other => other.map_err(|e| cannot("read", path, &e))?,
    };
    if parse(path, &text)?.iter().any(|other| other.name == key.name) {
        let message = format!("API key '{}' already exists in {}", key.name, path.display());
        return Err(Failure::new(message).hint("choose another name, or delete the key first"));
    }
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text.push_str(&key.line());
    text.push('\n');
    if text.len() > FILE_BYTES_MAX {
        let message = format!("{} would be larger than {FILE_BYTES_MAX} bytes", path.display());
        return Err(Failure::new(message).hint("delete keys that are no longer used"));
    }
    file.replace(&text).map_err(|e| cannot("write", path, &e))
}

/// Deletes a key from the file, and returns the key.
fn remove(path: &Path, name: &str) -> Result<ApiKey, Failure> {
    let file = LockedFile::open(path).map_err(|e| cannot("open", path, &e))?;
    let text = key_file::read(&file.path).map_err(|e| cannot("read", path, &e))?;
    let Some(key) = parse(path, &text)?.into_iter().find(|key| &*key.name == name) else {
        // The argument may be a whole key, whose secret must not be printed.
        let name = name.split_once(':').map_or_else(|| name.to_owned(), |(name, _)| format!("{name}:..."));
        let message = format!("API key '{}' was not found in {}", name.escape_debug(), path.display());
        return Err(Failure::new(message).hint("run 'lockstep api-key list' to see the names"));
    };
    file.replace(&key_file::without_key(&text, name)).map_err(|e| cannot("write", path, &e))?;
    Ok(key)
}

fn parse(path: &Path, text: &str) -> Result<Vec<ApiKey>, Failure> {
    let set = KeySet::parse(text).map_err(|error| Failure::new(format!("{}: {error}", path.display())))?;
    Ok(set.keys)
}

fn cannot(verb: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot {verb} the API keys file {}: {error}", path.display()))
}

/// An API keys file that no other `lockstep api-key` command changes while this value exists. Without the
/// lock, a concurrent `create` could bring back a key that was just deleted.
struct LockedFile {
    /// The file's path, with symbolic links resolved.
    path: PathBuf,
    /// The lock is on the directory, because the file itself is replaced.
    _directory: File,
}

impl LockedFile {
    fn open(path: &Path) -> io::Result<Self> {
        let path = match fs::canonicalize(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => std::path::absolute(path)?,
            other => other?,
        };
        let directory = File::open(path.parent().unwrap_or(&path))?;
        directory.lock()?;
        Ok(Self { path, _directory: directory })
    }

    /// Replaces the file atomically, so that a node reads either the old or the new version.
    fn replace(&self, text: &str) -> io::Result<()> {
        runtime::file::replace(&self.path, text.as_bytes(), Access::Unchanged)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use super::*;

    fn key(number: u8) -> ApiKey {
        ApiKey::generate(&format!("key-{number}"), Role::Viewer, &[], [number; 32]).unwrap().0
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn a_new_file_is_private_and_an_existing_file_keeps_its_mode_comments_and_links() {
        let directory = tempfile::tempdir().unwrap();
        let (path, link) = (directory.path().join("keys"), directory.path().join("link"));
        add(&path, &key(1)).unwrap();
        assert_eq!(mode(&path), 0o600);

        fs::write(&path, format!("{}\n# No line break", key(1).line())).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        add(&link, &key(2)).unwrap();
        assert_eq!(remove(&link, "key-1"), Ok(key(1)));
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("# No line break\n{}\n", key(2).line()));
        assert_eq!((mode(&path), fs::read_dir(directory.path()).unwrap().count()), (0o640, 2));
    }

    #[test]
    fn a_refused_change_leaves_the_file_as_it_was() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        add(&path, &key(1)).unwrap();
        assert!(add(&path, &key(1)).unwrap_err().message.starts_with("API key 'key-1' already exists"));
        let missing = remove(&path, "key-1:hunter2").unwrap_err().message;
        assert!(missing.starts_with("API key 'key-1:...' was not found"), "{missing}");
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}\n", key(1).line()));

        fs::write(&path, "another file").unwrap();
        assert!(add(&path, &key(2)).unwrap_err().message.contains("keys: line 1: must be NAME ROLE"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "another file");
    }

    #[test]
    fn concurrent_changes_lose_no_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("keys");
        std::thread::scope(|scope| {
            for number in 0..8 {
                scope.spawn(move || add(path, &key(number)).unwrap());
            }
        });
        assert_eq!(parse(path, &fs::read_to_string(path).unwrap()).unwrap().len(), 8);
    }
}
