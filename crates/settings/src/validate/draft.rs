//! Builds configs from the entries of a request, and collects every warning and problem on the way.

use std::collections::BTreeMap;

use api_model::ConfigEntry;
use api_model::error::InvalidRequest;
use kafka::ClientConfig;
use kafka::config::{Mechanism, kerberos};

use super::lookup::{Lookup, MIRROR_MAKER, Owner, canonical_name, is_mirror_maker, is_tolerated};
use super::problems::{Problems, is_quoted, line};
use super::providers::Providers;
use super::{ValidatedConfigs, check_sizes, registry, values};
use crate::cluster_keys::{
    BOOTSTRAP_SERVERS, SASL_JAAS_CONFIG, SASL_MECHANISM, SASL_PASSWORD, SASL_USERNAME, SECURITY_PROTOCOL,
};
use crate::link_keys;

/// Replaces an invalid address while the other keys are validated. Nothing connects to it.
const VALID_ADDRESS: &str = "broker.invalid:9092";

/// Configs whose values are valid one by one. Their combination is not validated yet.
#[derive(Debug)]
pub struct Draft {
    pub configs: BTreeMap<String, String>,
    pub problems: Problems,
    warnings: Vec<String>,
    /// The tolerated keys whose values were unusable, each with the cause.
    left_out: Vec<(&'static str, String)>,
}

/// Returns the warning for a name that is [`Lookup::Ignored`] or [`Lookup::Unknown`].
pub fn ignored_warning(name: &str) -> &'static str {
    match name {
        "enable.ssl.certificate.verification" => {
            "was ignored, because Lockstep always verifies certificates; put the broker's CA into \
             ssl.truststore.location"
        }
        _ if link_keys::all().any(|key| key.name == name) => {
            "has no effect on a cluster and was ignored; set it on a link"
        }
        _ => "has no effect in Lockstep and was ignored",
    }
}

impl Draft {
    /// Applies `entries` to `configs`, which are empty for a new cluster or link.
    ///
    /// # Errors
    /// Fails if the entries are too large or belong to MirrorMaker 2. Other problems are collected.
    pub fn new(
        owner: Owner,
        configs: BTreeMap<String, String>,
        entries: &[ConfigEntry],
    ) -> Result<Self, InvalidRequest> {
        check_sizes(entries)?;
        let pairs = || entries.iter().map(|entry| (entry.name.trim(), entry.value.trim()));
        if is_mirror_maker(&pairs().map(|(name, _)| name).collect::<Vec<_>>()) {
            return Err(InvalidRequest::field("configs", MIRROR_MAKER));
        }
        let mut draft =
            Self { configs, problems: Problems::default(), warnings: Vec::new(), left_out: Vec::new() };
        let mut last = BTreeMap::new();
        for (name, value) in pairs() {
            if last.insert(canonical_name(name), (name, value)).is_some() {
                draft.warn(name, "appears more than once; the last value is used");
            }
        }
        if last.get(SASL_JAAS_CONFIG.name).is_some_and(|(_, value)| !value.is_empty()) {
            // Kafka's Java client reads only the JAAS line of a file that also serves librdkafka.
            for name in [SASL_USERNAME.name, SASL_PASSWORD.name] {
                if last.get(name).is_some_and(|(_, value)| !value.is_empty()) {
                    last.insert(name, (name, ""));
                    draft.warn(name, "has no effect beside sasl.jaas.config and was ignored");
                }
            }
        }
        let providers = Providers::new(pairs());
        for (name, value) in last.into_values() {
            if is_quoted(value) {
                draft.problems.mark_quoted(canonical_name(name));
            }
            draft.set(owner, name, value, &providers);
        }
        Ok(draft)
    }

    fn set(&mut self, owner: Owner, name: &str, value: &str, providers: &Providers) {
        match owner.lookup(name) {
            Lookup::Declared(key) => match values::normalize(name, key, value, providers) {
                Ok((value, warnings)) => {
                    warnings.iter().for_each(|warning| self.warn(name, warning));
                    match value {
                        Some(value) => self.configs.insert(key.name.to_owned(), value),
                        None => self.configs.remove(key.name),
                    };
                }
                Err(problem) if is_tolerated(name) => {
                    self.warn(name, &format!("was ignored: {problem}"));
                    self.left_out.push((key.name, problem));
                }
                Err(problem) => self.problems.add(key.name, problem),
            },
            Lookup::Provider => {}
            Lookup::Misspelled(known) => {
                self.problems.add(name, owner.unknown_key(Some(known)));
                if !self.configs.contains_key(canonical_name(known)) {
                    self.problems.cover(canonical_name(known));
                }
            }
            Lookup::Unknown if owner == Owner::Link => self.problems.add(name, owner.unknown_key(None)),
            Lookup::Ignored | Lookup::Unknown => self.warn(name, ignored_warning(name)),
        }
    }

    fn warn(&mut self, name: &str, message: &str) {
        self.warnings.push(line(name, message));
    }

    /// Validates the combination of the client keys.
    ///
    /// A key that the chosen `security.protocol` does not use is left out, as other clients ignore it. Without
    /// `security.protocol`, such a key is a problem, because the protocol was probably forgotten.
    pub fn check_client_keys(&mut self) {
        let has_protocol = self.configs.contains_key(SECURITY_PROTOCOL.name);
        let is_protocol_unusable = !has_protocol && self.problems.covers(SECURITY_PROTOCOL.name);
        if !has_protocol && self.has_idle_mechanism() {
            self.ignore(SASL_MECHANISM.name, "has no effect without security.protocol and a password");
        }
        // The parser stops at its first error, so each round takes the key of that error out of its way.
        let mut rest = self.configs.clone();
        let mut is_incomplete = false;
        while let Err(error) = ClientConfig::from_configs(&rest) {
            let key = error.key.as_str();
            if key == BOOTSTRAP_SERVERS.name {
                self.problems.add(key, &error.message);
                match rest.insert(key.to_owned(), VALID_ADDRESS.to_owned()).as_deref() {
                    Some(VALID_ADDRESS) => break,
                    _ => continue,
                }
            }
            let was_given = rest.remove(key).is_some();
            if error.is_unused_key() && is_protocol_unusable {
                break;
            }
            if error.is_unused_key() && has_protocol && was_given {
                let cause = error.message.split(';').next().unwrap_or_default();
                self.warn(key, &format!("{cause}, and was ignored"));
                self.configs.remove(key);
                continue;
            }
            if was_given || !is_incomplete {
                self.problems.add(key, &error.message);
            }
            if key.starts_with("ssl.") && !error.is_unused_key() {
                // The TLS keys depend on each other, and the other keys do not depend on them.
                let count = rest.len();
                rest.retain(|name, _| !name.starts_with("ssl."));
                if was_given || rest.len() < count {
                    continue;
                }
            }
            if !was_given || key == SECURITY_PROTOCOL.name {
                break;
            }
            is_incomplete |=
                !["request.timeout.ms", "connections.max.idle.ms", "client.id", "client.rack"].contains(&key);
        }
        self.warnings.extend(registry::review(&mut self.configs));
        self.settle_kerberos();
    }

    /// Returns true if the only SASL key is a mechanism that needs a password. Templates often leave such a line.
    fn has_idle_mechanism(&self) -> bool {
        let mechanism = self.configs.get(SASL_MECHANISM.name).map(|name| name.to_ascii_uppercase());
        matches!(mechanism.as_deref(), Some("PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512"))
            && self.configs.keys().filter(|key| key.starts_with("sasl.")).count() == 1
            && !self.left_out.iter().any(|(name, _)| name.starts_with("sasl."))
    }

    /// Stores an implied GSSAPI, because the JAAS line that implies it is stored encrypted. Any other login loses the
    /// Kerberos keys, which many files have from a template.
    fn settle_kerberos(&mut self) {
        let Ok(config) = ClientConfig::from_configs(&self.configs) else { return };
        if config.security.sasl.is_some_and(|sasl| sasl.mechanism == Mechanism::Gssapi) {
            self.configs
                .entry(SASL_MECHANISM.name.to_owned())
                .or_insert_with(|| Mechanism::Gssapi.name().to_owned());
            // Without its keytab or principal, the login would fall back to another identity.
            for (name, problem) in self.left_out.iter().filter(|(name, _)| kerberos::KEYS.contains(name)) {
                self.problems.add(name, problem);
            }
        } else {
            kerberos::KEYS
                .iter()
                .for_each(|key| self.ignore(key, "has no effect without sasl.mechanism GSSAPI"));
        }
    }

    /// Leaves out a key with a warning, if it is set.
    pub fn ignore(&mut self, key: &str, reason: &str) {
        if self.configs.remove(key).is_some() {
            self.warnings.push(line(key, format!("was ignored, because it {reason}")));
        }
    }

    /// Returns the configs and warnings, or one error with all problems.
    pub fn finish(self) -> Result<ValidatedConfigs, InvalidRequest> {
        self.problems.into_result()?;
        Ok(ValidatedConfigs { configs: self.configs, warnings: self.warnings })
    }
}
