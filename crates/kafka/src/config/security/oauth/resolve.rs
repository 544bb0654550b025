//! Combines the config keys and the JAAS options into a token source and SASL extensions.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::assertion::KEY_FILE;
use super::{
    ASSERTION_FILE, CLIENT_ID, CLIENT_SECRET, ENDPOINT, EXTENSIONS, Field, JAAS, JWT_BEARER, OAuthLogin,
    OAuthSettings, SCOPE, TokenRequest, TokenSource, file_url, trust_store,
};
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::jaas::Jaas;
use crate::config::secret::Secret;
use crate::config::url::Endpoint;

const CLIENT_ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// The prefixes of the JAAS options that are SASL extensions.
const EXTENSION_PREFIXES: [&str; 3] = ["extension_", "oauth.sasl.extension.", "unsecuredLoginExtension_"];

impl OAuthSettings {
    /// Resolves the references. Token files, assertion files and private keys are read later, when they are
    /// needed. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key.
    pub(crate) fn resolve(&self, secrets: &SecretAccess) -> Result<OAuthLogin, ConfigError> {
        let mut values = BTreeMap::new();
        for (key, value) in &self.values {
            values.insert(*key, value.resolve_text(secrets)?.reveal_text());
        }
        let line = values.get(JAAS).map_or("OAuthBearerLoginModule required;", String::as_str);
        let jaas = Jaas::parse(line).map_err(|message| ConfigError::new(JAAS, message))?;
        if jaas.module() != "OAuthBearerLoginModule" {
            return Err(ConfigError::new(JAAS, "sasl.mechanism OAUTHBEARER needs OAuthBearerLoginModule"));
        }
        let resolved = Resolved { settings: self, values, jaas };
        Ok(OAuthLogin { source: resolved.source()?, extensions: resolved.extensions()? })
    }
}

struct Resolved<'a> {
    settings: &'a OAuthSettings,
    values: BTreeMap<&'static str, String>,
    jaas: Jaas,
}

impl Resolved<'_> {
    fn option(&self, name: &str) -> Option<&str> {
        self.jaas.get(name).filter(|value| !value.trim().is_empty())
    }

    /// Returns the value of the config key, or else of the first of the JAAS options that is set. Like Java, it
    /// trims the value.
    fn setting(&self, key: &str, options: &[&str]) -> Option<&str> {
        let value = self.values.get(key).map(String::as_str);
        value.or_else(|| options.iter().find_map(|name| self.option(name))).map(str::trim)
    }

    /// Returns the value of a Strimzi option, or the file that the option `NAME.location` names.
    fn text_or_file(&self, name: &str) -> Result<Option<Field>, ConfigError> {
        match self.option(&format!("{name}.location")) {
            Some(path) => Ok(Some(Field::File(file_url(JAAS, path)?))),
            None => Ok(self.option(name).map(text)),
        }
    }

    fn source(&self) -> Result<TokenSource, ConfigError> {
        if let Some(file) = &self.settings.token_file {
            return Ok(TokenSource::Given(Field::File(file.clone())));
        }
        if let Some(token) = self.text_or_file("oauth.access.token")? {
            return Ok(TokenSource::Given(token));
        }
        match self.setting(ENDPOINT, &["oauth.token.endpoint.uri"]) {
            Some(url) if url.starts_with("file:") => {
                Ok(TokenSource::Given(Field::File(file_url(ENDPOINT, url)?)))
            }
            Some(url) => Ok(TokenSource::Endpoint(Box::new(self.request(url)?))),
            None => self.unsecured()?.ok_or_else(|| {
                ConfigError::new(
                    ENDPOINT,
                    "required: the URL of the token endpoint, or file:PATH for a token file",
                )
            }),
        }
    }

    fn request(&self, url: &str) -> Result<TokenRequest, ConfigError> {
        Endpoint::parse(url, false).map_err(|message| ConfigError::new(ENDPOINT, message))?;
        let mut request = TokenRequest {
            url: url.to_owned(),
            trust: self.trust()?,
            authorization: None,
            form: Vec::new(),
            timeout: self.settings.request_timeout,
        };
        let assertion = self.assertion()?;
        if self.settings.is_jwt_bearer {
            let assertion = assertion.ok_or_else(|| {
                ConfigError::new(
                    KEY_FILE,
                    format!("required for the jwt-bearer grant, unless {ASSERTION_FILE} is set"),
                )
            })?;
            request.form = vec![("grant_type", text(JWT_BEARER)), ("assertion", assertion)];
        } else {
            request.form = self.grant()?;
            self.authenticate_client(&mut request, assertion)?;
        }
        request
            .form
            .extend(self.setting(SCOPE, &["scope", "oauth.scope"]).map(|scope| ("scope", text(scope))));
        request.form.extend(self.option("oauth.audience").map(|audience| ("audience", text(audience))));
        Ok(request)
    }

    /// Returns the form fields of the client credentials grant, or of another grant that Strimzi's options select.
    fn grant(&self) -> Result<Vec<(&'static str, Field)>, ConfigError> {
        if let Some(token) = self.text_or_file("oauth.refresh.token")? {
            return Ok(vec![("grant_type", text("refresh_token")), ("refresh_token", token)]);
        }
        match (self.option("oauth.password.grant.username"), self.option("oauth.password.grant.password")) {
            (Some(username), Some(password)) => Ok(vec![
                ("grant_type", text("password")),
                ("username", text(username)),
                ("password", text(password)),
            ]),
            (Some(_), None) => Err(ConfigError::new(JAAS, "oauth.password.grant.password=\"…\" is missing")),
            (None, _) => {
                let grant =
                    self.option("oauth.client.credentials.grant.type").unwrap_or("client_credentials");
                Ok(vec![("grant_type", text(grant))])
            }
        }
    }

    /// An assertion file takes precedence over a private key.
    fn assertion(&self) -> Result<Option<Field>, ConfigError> {
        match (&self.settings.assertion_file, &self.settings.assertion) {
            (Some(file), _) => Ok(Some(Field::File(file.clone()))),
            (None, Some(assertion)) => Ok(Some(Field::Signed(assertion.clone()))),
            (None, None) => self.text_or_file("oauth.client.assertion"),
        }
    }

    /// An assertion takes precedence over a secret. Only the grants that have a user need neither.
    fn authenticate_client(
        &self,
        request: &mut TokenRequest,
        assertion: Option<Field>,
    ) -> Result<(), ConfigError> {
        let id = self.setting(CLIENT_ID, &["clientId", "oauth.client.id"]);
        let secret = self.setting(CLIENT_SECRET, &["clientSecret", "oauth.client.secret"]);
        let has_user = request.form.iter().any(|(name, _)| ["refresh_token", "username"].contains(name));
        match (assertion, id, secret) {
            (Some(assertion), ..) => {
                let kind = self.option("oauth.client.assertion.type").unwrap_or(CLIENT_ASSERTION_TYPE);
                request.form.extend([("client_assertion_type", text(kind)), ("client_assertion", assertion)]);
                request.form.extend(id.map(|id| ("client_id", text(id))));
            }
            (None, Some(id), Some(secret)) => request.authorization = Some(self.basic(id, secret)),
            (None, Some(id), None) if has_user => request.form.push(("client_id", text(id))),
            (None, Some(_), None) => {
                let message =
                    format!("required: the client's secret, unless {KEY_FILE} or {ASSERTION_FILE} is set");
                return Err(ConfigError::new(CLIENT_SECRET, message));
            }
            (None, None, _) => {
                return Err(ConfigError::new(
                    CLIENT_ID,
                    "required: set this key, or clientId in sasl.jaas.config",
                ));
            }
        }
        Ok(())
    }

    fn basic(&self, id: &str, secret: &str) -> Secret {
        let encode = |part: &str| -> String {
            if self.settings.encodes_header {
                form_urlencoded::byte_serialize(part.as_bytes()).collect()
            } else {
                part.to_owned()
            }
        };
        format!("Basic {}", STANDARD.encode(format!("{}:{}", encode(id), encode(secret)))).as_str().into()
    }

    fn trust(&self) -> Result<Option<super::TlsSettings>, ConfigError> {
        match &self.settings.trust {
            Some(trust) => Ok(Some((**trust).clone())),
            None => {
                let kafka = self.jaas.with_prefix("ssl.truststore.");
                trust_store(JAAS, kafka.chain(self.jaas.with_prefix("oauth.ssl.truststore.")))
            }
        }
    }

    /// Reads the options of Kafka's default handler, which is meant for development.
    fn unsecured(&self) -> Result<Option<TokenSource>, ConfigError> {
        let not_a_number = |option: &str| ConfigError::new(JAAS, format!("{option} must be a number"));
        let mut claims = Map::new();
        for (name, value) in self.jaas.with_prefix("unsecuredLoginStringClaim_") {
            claims.insert(name.to_owned(), value.into());
        }
        for (name, value) in self.jaas.with_prefix("unsecuredLoginNumberClaim_") {
            let number =
                value.trim().parse().map_err(|_| not_a_number("each unsecuredLoginNumberClaim option"))?;
            claims.insert(name.to_owned(), Value::Number(number));
        }
        for (name, value) in self.jaas.with_prefix("unsecuredLoginListClaim_") {
            // The first character is the separator.
            let items: Vec<&str> =
                value.chars().next().map_or(Vec::new(), |c| value.split(c).skip(1).collect());
            claims.insert(name.to_owned(), items.into());
        }
        let option = "unsecuredLoginLifetimeSeconds";
        let seconds: u32 =
            self.option(option).unwrap_or("3600").trim().parse().map_err(|_| not_a_number(option))?;
        let lifetime = Duration::from_secs(seconds.into());
        Ok((!claims.is_empty()).then_some(TokenSource::Unsecured { claims, lifetime }))
    }

    fn extensions(&self) -> Result<Vec<(String, String)>, ConfigError> {
        let mut extensions = BTreeMap::new();
        for (name, value) in EXTENSION_PREFIXES.into_iter().flat_map(|prefix| self.jaas.with_prefix(prefix)) {
            check_extension(JAAS, name, value)?;
            extensions.insert(name.to_owned(), value.to_owned());
        }
        for entry in self.values.get(EXTENSIONS).into_iter().flat_map(|list| split_list(list)) {
            let (name, value) = entry.split_once('=').ok_or_else(|| {
                ConfigError::new(EXTENSIONS, "must be NAME=VALUE, or several separated by commas")
            })?;
            check_extension(EXTENSIONS, name.trim(), value.trim())?;
            extensions.insert(name.trim().to_owned(), value.trim().to_owned());
        }
        Ok(extensions.into_iter().collect())
    }
}

fn text(value: &str) -> Field {
    Field::Text(value.into())
}

/// Splits a list at its commas and drops blank entries. As in librdkafka, a backslash escapes the next character.
fn split_list(list: &str) -> Vec<String> {
    let (mut entries, mut entry, mut chars) = (Vec::new(), String::new(), list.chars());
    while let Some(c) = chars.next() {
        match c {
            ',' => entries.push(std::mem::take(&mut entry)),
            '\\' => entry.extend(chars.next()),
            c => entry.push(c),
        }
    }
    entries.push(entry);
    entries.retain(|entry| !entry.trim().is_empty());
    entries
}

/// Checks the rules of RFC 7628, section 3.1. They keep a value from adding fields to the SASL message.
fn check_extension(key: &str, name: &str, value: &str) -> Result<(), ConfigError> {
    if name.is_empty() || name == "auth" || !name.chars().all(|c| c.is_ascii_alphabetic()) {
        return Err(ConfigError::new(
            key,
            "the name of an extension must consist of letters and must not be 'auth'",
        ));
    }
    if value.is_empty() || !value.chars().all(|c| c.is_ascii_graphic() || " \t\r\n".contains(c)) {
        return Err(ConfigError::new(
            key,
            "the value of an extension must be printable ASCII and must not be empty",
        ));
    }
    Ok(())
}
