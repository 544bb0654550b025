//! Parses the `Authorization` header.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// An API key as a client sent it. The type has no `Debug`, because it holds a secret.
pub(super) struct Credentials {
    /// `None` for a bearer token that is only the secret.
    pub name: Option<String>,
    pub secret: String,
}

impl Credentials {
    /// Parses `Basic base64(NAME:SECRET)`, `Bearer NAME:SECRET` or `Bearer SECRET`.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let (scheme, rest) = std::str::from_utf8(header).ok()?.trim().split_once(' ')?;
        let credentials = if scheme.eq_ignore_ascii_case("basic") {
            let text = String::from_utf8(STANDARD.decode(rest.trim()).ok()?).ok()?;
            Self::with_name(&text)?
        } else if scheme.eq_ignore_ascii_case("bearer") {
            let token = rest.trim();
            Self::with_name(token).unwrap_or_else(|| Self { name: None, secret: token.to_owned() })
        } else {
            return None;
        };
        (!credentials.secret.is_empty()).then_some(credentials)
    }

    /// Returns the bearer token if it has the three parts of a signed JWT.
    pub fn jwt(&self) -> Option<&str> {
        (self.name.is_none() && self.secret.split('.').count() == 3).then_some(&self.secret)
    }

    fn with_name(text: &str) -> Option<Self> {
        let (name, secret) = text.split_once(':')?;
        Some(Self { name: Some(name.to_owned()), secret: secret.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(header: &str) -> Option<(Option<String>, String)> {
        Credentials::parse(header.as_bytes()).map(|given| (given.name, given.secret))
    }

    #[test]
    fn other_schemes_and_empty_secrets_are_not_credentials() {
        // "YTo=" is "a:" and "YQ==" is "a".
        for header in
            ["", "Basic", "Bearer ", "Bearer a:", "Basic YTo=", "Basic YQ==", "Basic a:b", "Digest a:b"]
        {
            assert_eq!(parse(header), None, "{header}");
        }
    }

    proptest! {
        #[test]
        fn every_form_yields_the_secret(name in "[a-z.-]{1,9}", secret in "[a-z0-9_]{1,70}") {
            let named = Some((Some(name.clone()), secret.clone()));
            let key = format!("{name}:{secret}");
            assert_eq!(parse(&format!("bASIC  {}", STANDARD.encode(&key))), named);
            assert_eq!(parse(&format!("Bearer {key}")), named);
            assert_eq!(parse(&format!("bearer {secret}")), Some((None, secret)));
        }

        #[test]
        fn no_header_yields_an_empty_secret(scheme in "(Basic |Bearer )?", rest in any::<Vec<u8>>()) {
            let header = [scheme.as_bytes(), rest.as_slice()].concat();
            assert!(Credentials::parse(&header).is_none_or(|given| !given.secret.is_empty()));
        }
    }
}
