//! Reads the client properties file of one cluster, as `cluster create` does.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api_model::names::check_name;
use api_model::{ConfigEntry, CreateCluster};
use catalog::relays::relay_of;
use cli::Failure;
use cli::configs::Input;
use settings::validate;

/// The name of the link joins two such names, and the reverse link adds a suffix.
const NAME_BYTES_MAX: usize = 90;

pub struct ClientFile {
    pub path: PathBuf,
    pub cluster: String,
    /// The configs in the form that a node stores, with their secrets.
    pub configs: BTreeMap<String, String>,
    input: Input,
}

impl ClientFile {
    /// Prints the file's warnings, unless `is_quiet`.
    pub fn read(path: &Path, cluster: String, is_quiet: bool) -> Result<Self, Failure> {
        let mut input = Input::of_client_file(path)?;
        if is_quiet {
            input.discard_warnings();
        }
        let entries = input.entries()?;
        let mut file = Self { path: path.to_owned(), cluster, configs: BTreeMap::new(), input };
        let checked =
            validate::check_cluster(&entries).map_err(|error| Failure::new(file.locate(&error.message)))?;
        if relay_of(&checked.configs).is_some() {
            return Err(Failure::new(file.locate(
                "a relay connects only to a node; create the link there, and run 'lockstep doctor --link LINK'",
            )));
        }
        if !is_quiet {
            file.input.warn(&checked.warnings);
        }
        file.configs = checked.configs;
        Ok(file)
    }

    pub fn to_request(&self) -> CreateCluster {
        let configs = self.configs.clone().into_iter().map(|(name, value)| ConfigEntry { name, value });
        CreateCluster { name: self.cluster.clone(), configs: configs.collect(), cluster_id: None }
    }

    /// Adds the file to each problem in the message, and the line if it concerns a key in the file.
    pub fn locate(&self, message: &str) -> String {
        let locate = |problem: &str| match self.input.explain(Failure::new(problem)).message {
            located if located == problem => format!("{}: {problem}", self.path.display()),
            located => located,
        };
        Vec::from_iter(message.lines().map(locate)).join("\n")
    }
}

/// Names the clusters after their files, or after their roles if the files do not give two usable names.
pub fn cluster_names(source: &Path, destination: &Path) -> [String; 2] {
    let name_of = |path: &Path| {
        let stem = path.file_stem()?.to_str()?;
        let is_word = stem.starts_with(|c: char| c.is_ascii_alphabetic());
        (is_word && stem.len() <= NAME_BYTES_MAX && check_name("name", stem).is_ok()).then(|| stem.to_owned())
    };
    match (name_of(source), name_of(destination)) {
        (Some(source), Some(destination)) if source != destination => [source, destination],
        _ => ["source", "destination"].map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_without_two_usable_names_give_the_roles() {
        let names = |source: &str| cluster_names(Path::new(source), Path::new("b/west.properties"));
        assert_eq!(names("a/east.properties"), ["east", "west"]);
        for source in ["a/west.conf", "east (1).properties", "/dev/fd/63"] {
            assert_eq!(names(source), ["source", "destination"], "{source}");
        }
    }
}
