//! The content of a schema, reformatted as the imitated registry stores it.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::{Value, json};

use crate::Flavor;
use crate::error::{Error, Result};

#[derive(Debug)]
pub struct Content {
    /// The fields that a response shows.
    pub fields: Value,
    /// The subject and the version of each reference.
    pub references: Vec<(String, i32)>,
    /// A hash of the fields. Two schemas are the same if their GUIDs are equal.
    pub guid: String,
}

impl Content {
    pub fn parse(body: &Value, flavor: Flavor, keeps_rule_sets: bool, normalizes: bool) -> Result<Content> {
        let text = body["schema"].as_str().filter(|text| !text.is_empty()).ok_or(Error::INVALID_SCHEMA)?;
        let schema_type = body["schemaType"].as_str().unwrap_or("AVRO");
        let is_karapace = flavor == Flavor::Karapace;
        let text = match (schema_type, serde_json::from_str::<Value>(text)) {
            ("PROTOBUF", _) if is_karapace => text.to_owned(),
            ("PROTOBUF", _) => without_comments(text),
            ("AVRO" | "JSON", Ok(parsed)) if is_karapace || normalizes => sorted(parsed).to_string(),
            ("AVRO" | "JSON", Ok(_)) => without_white_space(text),
            _ => return Err(Error::INVALID_SCHEMA),
        };
        let listed = body["references"].as_array().into_iter().flatten();
        let references: Vec<_> = listed.map(reference).collect::<Option<_>>().ok_or(Error::INVALID_SCHEMA)?;
        if is_karapace && schema_type == "JSON" && !references.is_empty() {
            return Err(Error::INVALID_SCHEMA);
        }
        let mut fields = json!({ "schema": text });
        for (key, is_kept) in [
            ("schemaType", schema_type != "AVRO"),
            ("references", !references.is_empty()),
            ("metadata", !is_karapace),
            ("ruleSet", keeps_rule_sets),
        ] {
            if is_kept && !body[key].is_null() {
                fields[key] = sorted(body[key].clone());
            }
        }
        let guid = guid(&fields.to_string());
        if !is_karapace {
            fields["guid"] = json!(guid);
        }
        Ok(Content { fields, references, guid })
    }
}

fn reference(listed: &Value) -> Option<(String, i32)> {
    listed["name"].as_str()?;
    Some((listed["subject"].as_str()?.to_owned(), listed["version"].as_i64()?.try_into().ok()?))
}

fn sorted(mut value: Value) -> Value {
    value.sort_all_objects();
    value
}

fn guid(text: &str) -> String {
    let [high, low] = [0, 1].map(|salt| {
        let mut hasher = DefaultHasher::new();
        (salt, text).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    });
    [&high[..8], &high[8..12], &high[12..], &low[..4], &low[4..]].join("-")
}

fn without_white_space(json: &str) -> String {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_kept = |letter: &char| {
        is_quoted ^= *letter == '"' && !is_escaped;
        is_escaped = *letter == '\\' && !is_escaped;
        is_quoted || !letter.is_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

/// Drops the comments that start with `// `. A descriptor in base64 has no space, so it stays as it is.
fn without_comments(protobuf: &str) -> String {
    let code = protobuf.lines().map(|line| line.split("// ").next().unwrap_or_default().trim_end());
    code.filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}
