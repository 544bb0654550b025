//! Resolves the parts of a value that depend on the machine on which the command runs.
//!
//! A Java client reads relative paths from its working directory, and replaces the references of config
//! providers in every key. A node has another working directory, and resolves references only in credentials
//! and certificates.

use std::path::{Path, PathBuf};

use kafka::config::properties;
use kafka::config::secret::is_reference;
use kafka::text::decode_exact;
use settings::key::Key;
use settings::validate::providers::{ProviderKind, Providers, Reference, takes_references};

use super::{Place, Setting, file};

/// Returns the value to send to the node, and a warning for each change.
pub(super) fn resolve(
    setting: &Setting,
    key: &Key,
    providers: &Providers,
) -> Result<(String, Vec<String>), String> {
    let place = setting.place.as_ref();
    let mut warnings = Vec::new();
    let mut value = providers.replace(&setting.value, |reference| {
        let Reference { alias, kind, path, key: name } = reference;
        if !takes_references(&setting.name, key) {
            let warning =
                "the reference was resolved once on this machine, and its result is stored and shown";
            warnings.push(warning.to_owned());
            return look_up(reference, place);
        }
        Ok(match kind {
            ProviderKind::Variable => format!("${{{alias}:{name}}}"),
            _ => format!("${{{alias}:{}:{name}}}", for_nodes(path, place, &mut warnings)?),
        })
    })?;
    let is_path = settings::validate::lookup::takes_path(&setting.name);
    if is_path && place.is_some() && !["", "probe"].contains(&value.as_str()) && !is_reference(&value) {
        value = for_nodes(&value, place, &mut warnings)?;
    }
    warnings.dedup();
    Ok((value, warnings))
}

/// Returns the absolute form of a path that the nodes will read.
fn for_nodes(path: &str, place: Option<&Place>, warnings: &mut Vec<String>) -> Result<String, String> {
    if Path::new(path).is_absolute() {
        return Ok(path.to_owned());
    }
    let path = absolute(path, place)?.display().to_string();
    warnings.push(format!("the relative path is stored as {path}, which must exist on every node"));
    Ok(path)
}

/// Resolves a relative path against the working directory or, if the path exists only there, against the
/// directory of the file that contains the path.
fn absolute(path: &str, place: Option<&Place>) -> Result<PathBuf, String> {
    let directory = place.and_then(|place| place.file.as_deref()?.parent());
    let beside = directory.map(|directory| directory.join(path));
    let chosen = beside.filter(|beside| beside.exists() && !Path::new(path).exists());
    std::path::absolute(chosen.unwrap_or_else(|| path.into()))
        .map_err(|error| format!("cannot make the path absolute: {error}"))
}

/// Returns the value of a reference, as Kafka's provider would on this machine.
fn look_up(
    Reference { kind, path, key, .. }: Reference<'_>,
    place: Option<&Place>,
) -> Result<String, String> {
    let read = |path: PathBuf| file::read(Some(&path)).map_err(|failure| failure.message);
    let value = match kind {
        ProviderKind::Variable => std::env::var(key)
            .map_err(|_| format!("the variable {key} is not set in the environment of this command"))?,
        ProviderKind::Directory => {
            let bytes = read(absolute(path, place)?.join(key))?;
            decode_exact(&bytes).map_err(|error| format!("cannot read {path}/{key}: {error}"))?.into_owned()
        }
        ProviderKind::File => {
            let found = properties::parse(&read(absolute(path, place)?)?);
            let value = found.get(key).map_err(|error| format!("cannot read {path}: {error}"))?;
            value.ok_or_else(|| format!("{path} has no property '{key}'"))?.to_owned()
        }
    };
    Ok(value.trim().to_owned())
}
