//! Checks a new version against the live versions of its subject.

use serde_json::Value;

use crate::content::Content;
use crate::context::Context;
use crate::error::{Error, Result};

impl Context {
    pub fn check_compatibility(&self, subject: &str, new: &Content) -> Result<()> {
        let level = self.setting(subject, "compatibilityLevel").and_then(Value::as_str).unwrap_or("BACKWARD");
        let count = if level.ends_with("_TRANSITIVE") { usize::MAX } else { 1 };
        for old in self.versions(subject, false).unwrap_or_default().into_iter().rev().take(count) {
            let is_compatible = match level.trim_end_matches("_TRANSITIVE") {
                "BACKWARD" => can_read(new, &old.content),
                "FORWARD" => can_read(&old.content, new),
                "FULL" => can_read(new, &old.content) && can_read(&old.content, new),
                _ => true,
            };
            if !is_compatible {
                return Err(Error::INCOMPATIBLE);
            }
        }
        Ok(())
    }
}

fn can_read(reader: &Content, writer: &Content) -> bool {
    let written = fields(writer);
    fields(reader).iter().all(|field| match written.iter().find(|other| other["name"] == field["name"]) {
        Some(other) => other["type"] == field["type"],
        None => field.get("default").is_some(),
    })
}

fn fields(content: &Content) -> Vec<Value> {
    let text = content.fields["schema"].as_str().unwrap_or_default();
    let schema: Value = serde_json::from_str(text).unwrap_or_default();
    schema["fields"].as_array().cloned().unwrap_or_default()
}
