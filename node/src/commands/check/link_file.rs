//! Writes the file for `apply`. A secret becomes a reference to its key in the client file, or else a variable.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use cli::Failure;
use cli::declarative::file::{self, ClusterSpec, Document, LinkSpec, Variables};
use kafka::config::properties;
use kafka::config::secret::has_placeholder;
use settings::cluster_keys::{SASL_JAAS_CONFIG, connection_keys};
use settings::secrets::redact;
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
    save(path, &Document { clusters: clusters.into(), links: vec![link] }.to_yaml()?)?;
    Ok(notes)
}

/// Never replaces a file, which may have an operator's edits.
fn save(path: &Path, text: &str) -> Result<(), Failure> {
    let why = match File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() != ErrorKind::AlreadyExists => error.to_string(),
        Err(_) if path.is_file() && file::read_text(path).is_ok_and(|old| old == text) => return Ok(()),
        Err(_) => "it exists with other content; delete it, or choose another name".to_owned(),
    };
    Err(Failure::new(format!("cannot write {}: {why}", path.display())))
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
            let client = ClientFile::read(&path, "east".into(), true).unwrap();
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
                    SecretValue::new("key", value).unwrap().resolve(&SecretAccess::default()).unwrap();
                *value = secret.reveal_text().replace("; ", ";");
            }
            assert_eq!(applied, client.configs);
        }
    }

    #[test]
    fn a_file_with_other_content_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("link.yaml");
        assert_eq!(["a", "a", "b"].map(|text| save(&path, text).is_ok()), [true, true, false]);
        assert_eq!(fs::read_to_string(path).unwrap(), "a");
    }
}
