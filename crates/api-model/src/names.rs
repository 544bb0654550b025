//! Validates the names of clusters, links and topics.
//!
//! Names appear in URL paths, metric labels and topic names, so they are validated before they reach the
//! catalog.

use crate::error::InvalidRequest;

const NAME_CHARS_MAX: usize = 200;
/// Kafka's limit on the length of a topic name.
const TOPIC_CHARS_MAX: usize = 249;

fn has_only_legal_chars(name: &str) -> bool {
    name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
}

/// Validates the name of a link or a registered cluster.
pub fn check_name(field: &str, name: &str) -> Result<(), InvalidRequest> {
    // In a path, `-` selects all objects. HTTP clients remove `.` and `..` when they normalize a path.
    if ["-", ".", ".."].contains(&name) {
        return Err(InvalidRequest::field(field, format!("'{name}' is reserved; choose another name")));
    }
    if name.is_empty() || name.len() > NAME_CHARS_MAX || !has_only_legal_chars(name) {
        let rule = format!("must be 1 to {NAME_CHARS_MAX} of the characters a-z A-Z 0-9 . _ -");
        return Err(InvalidRequest::field(field, rule));
    }
    Ok(())
}

/// The start of a caller's name that comes from a token. No API key has it, because [`check_name`] refuses a colon.
pub const USER_PREFIX: &str = "oidc:";

/// Validates a prefix for topic names.
pub fn check_prefix(field: &str, prefix: &str) -> Result<(), InvalidRequest> {
    if prefix.is_empty() || prefix.len() > NAME_CHARS_MAX || !has_only_legal_chars(prefix) {
        let rule = format!("must be 1 to {NAME_CHARS_MAX} of the characters a-z A-Z 0-9 . _ -");
        return Err(InvalidRequest::field(field, rule));
    }
    Ok(())
}

pub fn check_topic(field: &str, name: &str) -> Result<(), InvalidRequest> {
    if name.is_empty()
        || name.len() > TOPIC_CHARS_MAX
        || !has_only_legal_chars(name)
        || [".", ".."].contains(&name)
    {
        let rule = format!(
            "must be a Kafka topic name: 1 to {TOPIC_CHARS_MAX} of the characters a-z A-Z 0-9 . _ -, \
             and neither '.' nor '..'"
        );
        return Err(InvalidRequest::field(field, rule));
    }
    Ok(())
}
