//! Derives a caller's name and role from the claims of a verified token.

use std::sync::Arc;

use api_model::names::USER_PREFIX;
use operations::caller::Role;
use serde_json::Value;

use crate::config::RoleRule;

/// The claims that can name the caller, most readable first.
const NAME_CLAIMS: [&str; 3] = ["preferred_username", "email", "sub"];
/// OpenID Connect sets this limit for `sub`.
const NAME_BYTES_MAX: usize = 255;

/// Returns the caller's name for events and the audit log.
pub(super) fn name(claims: &Value) -> Option<Arc<str>> {
    let is_usable =
        |name: &&str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let name = NAME_CLAIMS.iter().filter_map(|claim| find(claims, claim)?.as_str()).find(is_usable)?;
    Some(format!("{USER_PREFIX}{name}").into())
}

/// Returns the highest role of the rules that match.
pub(super) fn role(claims: &Value, rules: &[RoleRule]) -> Option<Role> {
    let matches = |rule: &&RoleRule| {
        splits(&rule.condition, ':')
            .any(|(claim, wanted)| find(claims, claim).is_some_and(|value| holds(value, wanted)))
    };
    rules.iter().filter(matches).map(|rule| rule.role).max()
}

/// Looks up a claim by its whole name, or else as a path with dots, such as `realm_access.roles`.
fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    // Many providers let users enter any address.
    if name == "email" && !holds(&claims["email_verified"], "true") {
        return None;
    }
    claims.get(name).or_else(|| splits(name, '.').find_map(|(outer, inner)| find(claims.get(outer)?, inner)))
}

fn holds(value: &Value, wanted: &str) -> bool {
    match value {
        Value::String(text) => text == wanted,
        Value::Array(items) => items.iter().any(|item| holds(item, wanted)),
        Value::Bool(flag) => wanted.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == wanted,
        Value::Null | Value::Object(_) => false,
    }
}

/// Returns each way to split `text` in two at a separator.
fn splits(text: &str, separator: char) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices(separator).map(|(at, found)| (&text[..at], &text[at + found.len()..]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rule_matches_a_whole_value_of_its_own_claim() {
        for (condition, claims, is_match) in [
            ("groups:sre", json!({"groups": ["a", "sre"]}), true),
            ("groups:sre", json!({"groups": "sre"}), true),
            ("groups:sre", json!({"groups": ["SRE", "sre-guests", "former sre"], "name": "sre"}), false),
            ("realm_access.roles:sre", json!({"realm_access": {"roles": ["sre"]}}), true),
            ("resource_access.a.b.roles:sre", json!({"resource_access": {"a.b": {"roles": ["sre"]}}}), true),
            ("cognito:groups:kafka:sre", json!({"cognito:groups": ["kafka:sre"]}), true),
            ("https://example.com/roles:sre", json!({"https://example.com/roles": ["sre"]}), true),
            ("email:a@example.com", json!({"email": "a@example.com", "email_verified": true}), true),
            ("email:a@example.com", json!({"email": "a@example.com", "email_verified": false}), false),
            ("team:7", json!({"team": 7}), true),
            ("team:null", json!({"team": null}), false),
        ] {
            let rule = RoleRule::parse(&format!("{condition}=admin")).unwrap();
            assert_eq!(role(&claims, &[rule]).is_some(), is_match, "{condition} in {claims}");
        }
    }

    #[test]
    fn the_name_is_the_first_claim_that_is_fit_for_a_log() {
        for (claims, expected) in [
            (json!({"sub": "1", "preferred_username": "zoë"}), Some("oidc:zoë")),
            (
                json!({"sub": "1", "email": "a@example.com", "email_verified": true}),
                Some("oidc:a@example.com"),
            ),
            (json!({"sub": "1", "email": "a@example.com"}), Some("oidc:1")),
            (json!({"sub": "1", "preferred_username": "a\nb"}), Some("oidc:1")),
            (json!({"sub": "1", "preferred_username": "a".repeat(256)}), Some("oidc:1")),
            (json!({"sub": ""}), None),
        ] {
            assert_eq!(name(&claims).as_deref(), expected);
        }
    }
}
