//! Writes the file for `apply`. A secret becomes a reference to its key in the client file, or else a variable.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use cli::Failure;
use cli::declarative::file::{self, ClusterSpec, Document, LinkSpec, Variables};
use kafka::config::properties;
use kafka::config::secret::has_placeholder;
use serde_json::{Value, json};
use settings::cluster_keys::{SASL_JAAS_CONFIG, connection_keys};
use settings::secrets::redact;
use settings::selection;
use settings::validate::lookup::canonical_name;
use settings::validate::providers::takes_references;

use super::client_file::ClientFile;

/// Returns the sentences that say what the written file depends on.
pub fn write(
    path: &Path,
    source: &ClientFile,
    destination: &ClientFile,
    link: String,
    configs: &BTreeMap<String, String>,
) -> Result<Vec<String>, Failure> {
    let mut notes = vec![format!("Wrote {} with the link '{link}'.", path.display())];
    let mut variables = Variables::default();
    let clusters = [source, destination].map(|client| cluster(client, &mut variables, &mut notes));
    let link = LinkSpec {
        name: link,
        source: Some(source.cluster.clone()),
        destination: destination.cluster.clone(),
        configs: configs.iter().map(|(name, value)| (name.clone(), file::written(name, value))).collect(),
        mirrors: Vec::new(),
    };
    save(path, &Document { clusters: clusters.into(), links: vec![link] }, configs)?;
    Ok(notes)
}

/// Replaces a file only to add exclusions, because it may have an operator's edits. `configs` are those of the link.
fn save(path: &Path, document: &Document, configs: &BTreeMap<String, String>) -> Result<(), Failure> {
    let text = document.to_yaml()?;
    let failure = |why: String| Failure::new(format!("cannot write {}: {why}", path.display()));
    match File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        result => return result.map_err(|error| failure(error.to_string())),
    }
    match path.is_file().then(|| file::read_text(path)) {
        Some(Ok(old)) if old == text => Ok(()),
        Some(Ok(old)) if with_exclusions(&old, configs) == Some(json!(document)) => {
            fs::write(path, text).map_err(|error| failure(error.to_string()))
        }
        _ => Err(failure("it exists with other content; delete it, or choose another name".to_owned())),
    }
}

/// Returns the document in `text` with the exclusions of `configs`. Returns `None` if writing it again would lose
/// something, such as a comment.
fn with_exclusions(text: &str, configs: &BTreeMap<String, String>) -> Option<Value> {
    let mut document = file::parse_yaml::<Document>(text).ok()?.pop()?;
    if document.to_yaml().ok()? != text {
        return None;
    }
    let link = document.links.first_mut()?;
    let mut own =
        BTreeMap::from_iter(link.configs.iter().map(|(name, value)| (name.clone(), value.to_string())));
    selection::add_exclusions(&mut own, configs);
    for (name, value) in link.configs.iter_mut().filter(|(_, value)| value.is_object()) {
        *value = file::written(name, &own[name]);
    }
    Some(json!(document))
}

fn cluster(client: &ClientFile, variables: &mut Variables, notes: &mut Vec<String>) -> ClusterSpec {
    let path = referable_path(&client.path);
    let mut configs = BTreeMap::new();
    let mut has_reference = false;
    for (name, value) in &client.configs {
        let written = if value.is_empty() || redact(name, value) == *value {
            value.clone().into()
        } else if let Some(reference) = path.as_ref().and_then(|path| reference(path, name, value)) {
            has_reference = true;
            reference.into()
        } else {
            let variable = variables.assign(&client.cluster, name);
            notes.push(format!(
                "Before you apply it, set the variable {variable} to the value of {name} in {}.",
                client.path.display()
            ));
            file::from_env(&variable)
        };
        configs.insert(name.clone(), written);
    }
    if let Some(path) = path.filter(|_| has_reference) {
        notes.push(format!("Every node must be able to read the secrets in {}.", path.display()));
    }
    ClusterSpec { name: client.cluster.clone(), configs }
}

/// Returns the absolute path, if a reference can name the file and a node can read it again.
fn referable_path(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let is_stream =
        !path.is_file() || ["/dev/stdin", "/dev/fd", "/proc"].iter().any(|start| path.starts_with(start));
    (!is_stream && !path.to_str()?.contains([':', '}'])).then_some(path)
}

/// Returns a reference that a node resolves to `value`. A node neither trims a property nor expands references in it.
fn reference(path: &Path, name: &str, value: &str) -> Option<String> {
    let key = connection_keys().find(|key| key.name == name)?;
    let entries = properties::parse(&fs::read(path).ok()?).entries;
    let entry = entries.iter().rfind(|entry| canonical_name(&entry.key) == name)?;
    let resolved = if name == SASL_JAAS_CONFIG.name { entry.value.trim_ascii() } else { &entry.value };
    let is_usable = resolved == value && takes_references(name, key) && !has_placeholder(value);
    is_usable.then(|| format!("${{file:{}:{}}}", path.display(), entry.key))
}

#[cfg(test)]
mod tests {
    use cli::declarative::wanted::Reader;
    use kafka::config::access::SecretAccess;
    use kafka::config::secret::SecretValue;

    use super::*;
    use crate::commands::check::client_file::AddressFlag;

    const PLAIN: &str = "sasl.mechanism=PLAIN\nsasl.username=u\nsasl.password=hunter2";
    const JAAS: &str = "sasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \\\r\n  required password=\"hunter2\"";
    const OAUTH: &str = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.client.id=u\n\
        sasl.oauthbearer.client.credentials.client.secret=hunter2\nsasl.oauthbearer.token.endpoint.url=https://a.invalid/t";

    #[test]
    fn each_secret_becomes_a_reference_to_the_same_value_or_a_variable() {
        for (name, login, variables) in [
            ("east", PLAIN.to_owned(), 0),
            ("a:b", PLAIN.to_owned(), 1),
            ("east", format!("{PLAIN}  "), 1),
            ("east", format!("{PLAIN}\nunknown.token=hunter2"), 0),
            ("east", format!("{PLAIN}\nssl.keystore.location=/k.p12\nssl.keystore.password=hunter2"), 0),
            ("east", format!("{PLAIN}\nschema.registry.url=https://u:hunter2@a.invalid"), 0),
            ("east", format!("{JAAS} username=\"u\"; "), 0),
            ("east", format!("{JAAS} username=\"${{env:USER}}\";"), 1),
            ("east", OAUTH.to_owned(), 0),
            ("east", format!("{OAUTH}?key=hunter2"), 1),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join(name);
            fs::write(
                &path,
                format!("\u{feff}bootstrap.servers=a.invalid:1\r\nsecurity.protocol=SASL_SSL\n{login}\n"),
            )
            .unwrap();
            let client = ClientFile::read(&path, "east".into(), AddressFlag::default()).unwrap();
            let clusters = vec![cluster(&client, &mut Variables::default(), &mut Vec::new())];
            let document = Document { clusters, links: Vec::new() };
            let text = document.to_yaml().unwrap();
            assert!(!text.contains("hunter2"), "{text}");
            assert_eq!(text.matches(file::FROM_ENV).count(), variables, "{text}");

            let variable = |name: &str| {
                client.configs.get(&name["EAST_".len()..].to_lowercase().replace('_', ".")).cloned()
            };
            let mut reader = Reader::new(&variable);
            reader.add("link.yaml", document);
            assert_eq!([reader.problems, reader.warnings].concat(), Vec::<String>::new());
            let mut applied = reader.state.clusters["east"].clone();
            for value in applied.values_mut().filter(|value| value.starts_with("${file:")) {
                let secret =
                    SecretValue::new("key", value).unwrap().resolve_text(&SecretAccess::default()).unwrap();
                *value = secret.reveal_text().replace("; ", ";");
            }
            assert_eq!(applied, client.configs);
        }
    }

    #[test]
    fn a_file_is_replaced_only_to_add_exclusions() {
        let directory = tempfile::tempdir().unwrap();
        let (path, client) = (directory.path().join("link.yaml"), directory.path().join("east"));
        fs::write(&client, "bootstrap.servers=a.invalid:1").unwrap();
        let client = ClientFile::read(&client, "east".into(), AddressFlag::default()).unwrap();
        let is_written = |selected: Value| {
            let selected = selection::for_new_link(&serde_json::from_value(selected).unwrap(), &[]).unwrap();
            let configs = selected.configs.into_iter().map(|entry| (entry.name, entry.value)).collect();
            write(&path, &client, &client, "l".into(), &configs).is_ok()
        };
        let excluding = |topics: &[&str]| is_written(json!({"all": true, "exclude_topics": topics}));
        assert!(excluding(&[]) && excluding(&[]) && excluding(&["one"]) && excluding(&["two", "one"]));
        let text = fs::read_to_string(&path).unwrap();
        assert!(["name: one", "name: two"].iter().all(|part| text.contains(part)), "{text}");
        assert!(!excluding(&["one"]));
        assert!(!is_written(json!({"all": true, "topics": ["a"], "exclude_topics": ["two", "one"]})));
        for edited in [format!("# mine\n{text}"), text.replace("a.invalid", "b.invalid")] {
            fs::write(&path, &edited).unwrap();
            assert!(!excluding(&["two", "one", "three"]));
            assert_eq!(fs::read_to_string(&path).unwrap(), edited);
        }
    }
}
