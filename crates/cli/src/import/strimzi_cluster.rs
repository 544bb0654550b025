//! Rewrites a cluster of Strimzi's resource, with its TLS settings and its login, into client keys.

use serde_json::Value;

use super::settings::{Settings, items, text_of};

/// The folder in which the nodes are expected to mount each Kubernetes Secret under its name.
const SECRETS: &str = "/etc/lockstep/secrets";
/// The fields of an OAuth login that no client key can express.
const OTHER_OAUTH_FIELDS: [&str; 6] =
    ["accessToken", "refreshToken", "clientAssertion", "passwordSecret", "audience", "grantType"];

/// The client keys of one cluster, and what its user must do to provide their files.
struct ClientKeys<'a> {
    alias: &'a str,
    keys: Vec<(&'static str, String)>,
    instructions: Vec<String>,
}

/// Adds the cluster's keys under the prefix `scope`. `place` begins their labels.
pub fn add(
    settings: &mut Settings,
    scope: &str,
    place: &str,
    alias: &str,
    cluster: &Value,
) -> Result<(), String> {
    let (login, tls) = (&cluster["authentication"], &cluster["tls"]);
    let keys = vec![("bootstrap.servers", text_of(&cluster["bootstrapServers"]))];
    let mut client = ClientKeys { alias, keys, instructions: Vec::new() };
    let has_sasl = client
        .trust("ssl.truststore.location", &tls["trustedCertificates"], "trusted")
        .and_then(|()| client.log_in(login))
        .map_err(|problem| format!("cluster '{alias}': {problem}"))?;
    let protocol = match (has_sasl, tls.is_null()) {
        (false, true) => "PLAINTEXT",
        (false, false) => "SSL",
        (true, true) => "SASL_PLAINTEXT",
        (true, false) => "SASL_SSL",
    };
    client.keys.push(("security.protocol", protocol.into()));
    let configs = [&cluster["config"], &login["config"]].into_iter().filter_map(Value::as_object).flatten();
    let configs = configs.map(|(key, value)| (key.as_str(), text_of(value)));
    for (key, value) in client.keys.into_iter().map(|(key, value)| (key as &str, value)).chain(configs) {
        settings.add(format!("{scope}{alias}.{key}"), &value, format!("{place}cluster '{alias}': {key}"));
    }
    client.instructions.dedup();
    settings.warnings.extend(client.instructions.iter().map(|text| format!("cluster '{alias}': {text}")));
    Ok(())
}

impl ClientKeys<'_> {
    /// Returns the path of the file that `field` names in a Secret, or the Secret's folder if it names none.
    fn path(&mut self, secret: &Value, field: &str) -> Result<String, String> {
        let name = secret["secretName"].as_str().ok_or("a secretName is missing")?;
        self.instructions.push(format!("mount the Secret '{name}' at {SECRETS}/{name} on every node"));
        let file = secret[field].as_str().map(|key| format!("/{key}")).unwrap_or_default();
        Ok(format!("{SECRETS}/{name}{file}"))
    }

    fn refer(&mut self, key: &'static str, secret: &Value, field: &str) -> Result<(), String> {
        let path = self.path(secret, field)?;
        self.keys.push((key, format!("file:{path}")));
        Ok(())
    }

    /// Sets `key` to the trusted certificates. Those of several Secrets must be gathered under `name`.
    fn trust(&mut self, key: &'static str, certificates: &Value, name: &str) -> Result<(), String> {
        let path = match items(certificates) {
            [] => return Ok(()),
            [one] => self.path(one, "certificate")?,
            _ => {
                let path = format!("{SECRETS}/{}-{name}", self.alias);
                self.instructions.push(format!("put all trusted certificates into {path}"));
                path
            }
        };
        self.keys.push((key, path));
        Ok(())
    }

    /// Adds the keys of a login. Returns true if the login uses SASL.
    fn log_in(&mut self, login: &Value) -> Result<bool, String> {
        match login["type"].as_str() {
            None => Ok(false),
            Some("custom") => Ok(login["sasl"] == true),
            Some("tls") => {
                self.refer("ssl.keystore.certificate.chain", &login["certificateAndKey"], "certificate")?;
                self.refer("ssl.keystore.key", &login["certificateAndKey"], "key").map(|()| false)
            }
            Some(mechanism @ ("plain" | "scram-sha-256" | "scram-sha-512")) => {
                self.keys.push(("sasl.mechanism", mechanism.to_ascii_uppercase()));
                self.keys.push(("sasl.username", text_of(&login["username"])));
                self.refer("sasl.password", &login["passwordSecret"], "password").map(|()| true)
            }
            Some("oauth") => self.log_in_with_oauth(login).map(|()| true),
            Some(other) => {
                Err(format!("authentication type '{other}' is not imported; write it as type 'custom'"))
            }
        }
    }

    fn log_in_with_oauth(&mut self, login: &Value) -> Result<(), String> {
        if let Some(field) = OTHER_OAUTH_FIELDS.iter().find(|field| !login[**field].is_null()) {
            return Err(format!(
                "authentication.{field} is not imported; write the login as type 'custom', with sasl.jaas.config"
            ));
        }
        self.keys.push(("sasl.mechanism", "OAUTHBEARER".into()));
        for (field, key, scheme) in [
            ("tokenEndpointUri", "sasl.oauthbearer.token.endpoint.url", ""),
            ("accessTokenLocation", "sasl.oauthbearer.token.endpoint.url", "file:"),
            ("clientId", "sasl.oauthbearer.client.id", ""),
            ("scope", "sasl.oauthbearer.scope", ""),
            ("clientAssertionLocation", "sasl.oauthbearer.assertion.file", ""),
        ] {
            self.keys.extend(login[field].as_str().map(|value| (key, format!("{scheme}{value}"))));
        }
        if let Some(extensions) = login["saslExtensions"].as_object() {
            let pairs: Vec<String> =
                extensions.iter().map(|(name, value)| format!("{name}={}", text_of(value))).collect();
            self.keys.push(("sasl.oauthbearer.extensions", pairs.join(",")));
        }
        if !login["clientSecret"].is_null() {
            self.refer("sasl.oauthbearer.client.secret", &login["clientSecret"], "key")?;
        }
        self.trust("https.ca.location", &login["tlsTrustedCertificates"], "oauth-trusted")
    }
}
