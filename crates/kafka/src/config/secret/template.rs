//! Text with the placeholders of Kafka's config providers (KIP-297 and KIP-887).
//!
//! As in Kafka, a value replaces its placeholder without escaping, and is not searched for placeholders again.
//! Unlike in Kafka, a placeholder without a value is an error.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::{Secret, file_error, is_variable_name, non_empty, read_variable, text_of, without_controls};
use crate::config::access::{FILE_BYTES_MAX, SecretAccess};
use crate::config::properties;

/// Each placeholder may read a file for each new connection.
const PLACEHOLDERS_MAX: usize = 32;
const STARTS: [&str; 3] = ["${file:", "${directory:", "${env:"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template(Arc<[Part]>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Text(Secret),
    Property { path: Arc<Path>, key: Arc<str> },
    File(Arc<Path>),
    Variable(Arc<str>),
}

/// Returns the position of the first placeholder.
pub(super) fn find(text: &str) -> Option<Range<usize>> {
    let has_provider = |at: &usize| STARTS.iter().any(|form| text[*at..].starts_with(form));
    let start = text.match_indices("${").map(|(at, _)| at).find(has_provider)?;
    Some(start..start + text[start..].find('}')? + 1)
}

pub(super) fn is_one_placeholder(text: &str) -> bool {
    find(text) == Some(0..text.len())
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some(found) = find(rest) {
            if parts.len() == 2 * PLACEHOLDERS_MAX {
                return Err(format!("must not contain more than {PLACEHOLDERS_MAX} references"));
            }
            parts.push(Part::Text(rest[..found.start].into()));
            parts.push(parse_placeholder(&rest[found.start + 2..found.end - 1])?);
            rest = &rest[found.end..];
        }
        parts.push(Part::Text(rest.into()));
        Ok(Self(parts.into()))
    }

    pub(super) fn parts(&self) -> &[Part] {
        &self.0
    }

    pub(super) fn expand(&self, access: &SecretAccess, is_text: bool) -> Result<Secret, String> {
        let mut bytes = Vec::new();
        for part in self.parts() {
            match part {
                Part::Text(text) => bytes.extend_from_slice(text.reveal()),
                Part::Variable(name) => bytes.extend_from_slice(read_variable(name, access)?.as_bytes()),
                Part::File(path) => {
                    let content = access.read_file(path).map_err(|e| file_error(path, &e))?;
                    let content = match text_of(path, &content) {
                        Ok(text) => text.into_bytes(),
                        Err(error) if is_text => return Err(error),
                        // A binary secret keeps its bytes.
                        Err(_) => content,
                    };
                    bytes.extend(non_empty(path, content)?);
                }
                Part::Property { path, key } => {
                    let content = access.read_file(path).map_err(|e| file_error(path, &e))?;
                    let file = properties::parse(&content);
                    let missing =
                        || file_error(path, &format!("it has no property '{}'", without_controls(key)));
                    let value = file.get(key).map_err(|error| file_error(path, &error.to_string()))?;
                    bytes.extend_from_slice(value.ok_or_else(missing)?.as_bytes());
                }
            }
            if bytes.len() as u64 > FILE_BYTES_MAX {
                return Err(format!("the references resolve to more than {FILE_BYTES_MAX} bytes"));
            }
        }
        if bytes.is_empty() {
            return Err("the reference resolves to an empty value".to_owned());
        }
        Ok(bytes.into())
    }
}

/// Parses the text between `${` and `}`.
fn parse_placeholder(inner: &str) -> Result<Part, String> {
    if let Some(name) = inner.strip_prefix("env:") {
        // Kafka also accepts an empty path before the name.
        let name = name.strip_prefix(':').unwrap_or(name);
        if !is_variable_name(name) {
            return Err("${env:NAME} needs the name of an environment variable".to_owned());
        }
        return Ok(Part::Variable(name.into()));
    }
    if let Some(rest) = inner.strip_prefix("directory:") {
        return match rest.split_once(':') {
            Some((folder, name))
                if Path::new(folder).is_absolute() && !name.is_empty() && !name.contains('/') =>
            {
                Ok(Part::File(Path::new(folder).join(name).into()))
            }
            _ => Err("${directory:PATH:FILE} needs the absolute path of a folder and a file name".to_owned()),
        };
    }
    match inner.strip_prefix("file:").and_then(|rest| rest.split_once(':')) {
        Some((path, key)) if Path::new(path).is_absolute() && !key.is_empty() => {
            Ok(Part::Property { path: Path::new(path).into(), key: key.into() })
        }
        _ => Err("${file:PATH:KEY} needs the absolute path of a properties file and a key in it".to_owned()),
    }
}
