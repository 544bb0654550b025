//! Parses a list of principals, such as `acl.sync.own.principals`.

use std::collections::BTreeSet;

/// The maximum number of principals in one list.
const PRINCIPALS_MAX: usize = 20;

/// Parses a list of principals. The separator is `;`, because certificate names contain commas.
///
/// # Errors
/// Returns a message for the user if the list is empty, too long or has an invalid principal.
pub fn principals(list: &str) -> Result<BTreeSet<String>, String> {
    let given: BTreeSet<String> =
        list.split(';').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect();
    let is_principal = |name: &String| name.split_once(':').is_some_and(|(kind, _)| !kind.is_empty());
    match given.iter().find(|name| !is_principal(name)) {
        Some(name) => {
            Err(format!("'{name}' is not a principal; use User:NAME, and separate several with ';'"))
        }
        None if given.is_empty() => {
            Err("the list is empty; use User:NAME, and separate several with ';'".to_owned())
        }
        None if given.len() > PRINCIPALS_MAX => {
            Err(format!("{} principals were given, and the limit is {PRINCIPALS_MAX}", given.len()))
        }
        None => Ok(given),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_may_have_commas_and_must_have_a_type() {
        let given = principals("User:CN=lockstep,O=Us; User:mirror").expect("two");
        assert_eq!(given.into_iter().collect::<Vec<_>>(), ["User:CN=lockstep,O=Us", "User:mirror"]);
        for wrong in ["", "mirror", ":mirror", "User:a;b"] {
            principals(wrong).expect_err(wrong);
        }
    }
}
