//! Parses the Kerberos keys of librdkafka, and the options of Java's `Krb5LoginModule`. If a file has both, the JAAS
//! line decides. That line may be a reference, so the settings are combined at each dial.

use super::Keys;
use super::cloud::reject;
use super::oauth::{HANDLER, describe_class};
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::jaas::Jaas;
use crate::config::secret::SecretValue;

pub const SERVICE_KEY: &str = "sasl.kerberos.service.name";
pub const PRINCIPAL_KEY: &str = "sasl.kerberos.principal";
pub const KEYTAB_KEY: &str = "sasl.kerberos.keytab";
pub const KEYS: [&str; 3] = [SERVICE_KEY, PRINCIPAL_KEY, KEYTAB_KEY];
pub(crate) const MODULE: &str = "Krb5LoginModule";
const JAAS: &str = "sasl.jaas.config";
const SERVICE_DEFAULT: &str = "kafka";

/// The GSSAPI settings as they were configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosSettings {
    service: Option<String>,
    principal: Option<String>,
    keytab: Option<SecretValue>,
    jaas: Option<SecretValue>,
}

/// The GSSAPI settings as they were resolved for one dial.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KerberosOptions {
    pub service: String,
    pub principal: Option<String>,
    pub source: TicketSource<SecretValue>,
}

/// The origin of the first ticket. `F` is the reference to a file, or its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TicketSource<F> {
    Keytab(F),
    CacheFile(F),
    DefaultCache,
}

/// Returns true if keys without a mechanism describe a Kerberos login. GSSAPI is the default of other clients, but
/// beside a password the mechanism was probably forgotten.
pub(super) fn is_implied(keys: &Keys<'_>) -> bool {
    match keys.get(JAAS).map(Jaas::parse) {
        Some(Ok(jaas)) => jaas.module() == MODULE,
        _ => keys.get("sasl.username").is_none() && KEYS.iter().any(|key| keys.get(key).is_some()),
    }
}

impl KerberosSettings {
    pub(super) fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        reject(keys, &["sasl.username", "sasl.password"], "with sasl.mechanism GSSAPI")?;
        if let Some(class) = keys.keyword(HANDLER)? {
            let message = format!(
                "{} is not supported with sasl.mechanism GSSAPI; use a keytab",
                describe_class(class)
            );
            return Err(ConfigError::new(HANDLER, message));
        }
        let jaas = keys.value(JAAS)?;
        if jaas.is_some() {
            reject(keys, &[PRINCIPAL_KEY, KEYTAB_KEY], "beside sasl.jaas.config")?;
        }
        let settings = Self {
            service: name(SERVICE_KEY, keys.keyword(SERVICE_KEY)?)?,
            principal: name(PRINCIPAL_KEY, keys.keyword(PRINCIPAL_KEY)?)?,
            keytab: keys.get(KEYTAB_KEY).map(|path| file(KEYTAB_KEY, "the keytab", path)).transpose()?,
            jaas,
        };
        if settings.jaas.as_ref().is_none_or(SecretValue::is_literal) {
            settings.resolve(&SecretAccess::default())?;
        }
        Ok(settings)
    }

    /// Resolves the JAAS line, and reads no keytab or cache. This may block on the file system.
    pub(crate) fn resolve(&self, secrets: &SecretAccess) -> Result<KerberosOptions, ConfigError> {
        let (service, principal, source) = match &self.jaas {
            None => (
                None,
                self.principal.clone(),
                self.keytab.clone().map_or(TicketSource::DefaultCache, TicketSource::Keytab),
            ),
            Some(line) => {
                let jaas = Jaas::read(line, secrets)?;
                (name(JAAS, jaas.get("serviceName"))?, name(JAAS, jaas.get("principal"))?, source_of(&jaas)?)
            }
        };
        if service.is_some() && self.service.is_some() && service != self.service {
            return Err(ConfigError::new(
                SERVICE_KEY,
                "differs from serviceName in sasl.jaas.config; remove one of them",
            ));
        }
        let service = service.or_else(|| self.service.clone()).unwrap_or_else(|| SERVICE_DEFAULT.to_owned());
        if service.contains(['/', '@']) {
            return Err(ConfigError::new(
                SERVICE_KEY,
                "must be only the first part of the brokers' principals, such as kafka",
            ));
        }
        Ok(KerberosOptions { service, principal, source })
    }
}

/// A keytab takes precedence over a ticket cache, because only a keytab keeps working unattended.
fn source_of(jaas: &Jaas) -> Result<TicketSource<SecretValue>, ConfigError> {
    if jaas.module() != MODULE {
        return Err(ConfigError::new(JAAS, format!("sasl.mechanism GSSAPI needs {MODULE}")));
    }
    let is_on = |option: &str| jaas.get(option).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    match (
        jaas.get("keyTab").filter(|_| is_on("useKeyTab")),
        is_on("useTicketCache"),
        jaas.get("ticketCache"),
    ) {
        (Some(path), ..) => file(JAAS, "keyTab", path).map(TicketSource::Keytab),
        (None, true, Some(path)) => file(JAAS, "ticketCache", path).map(TicketSource::CacheFile),
        (None, true, None) => Ok(TicketSource::DefaultCache),
        (None, false, _) => {
            Err(ConfigError::new(JAAS, "set useKeyTab=true and keyTab=\"/PATH\", or useTicketCache=true"))
        }
    }
}

fn name(key: &str, text: Option<&str>) -> Result<Option<String>, ConfigError> {
    match text.map(str::trim).filter(|text| !text.is_empty()) {
        Some(text) if text.contains(char::is_control) => {
            Err(ConfigError::new(key, "a name must not contain a control character"))
        }
        text => Ok(text.map(str::to_owned)),
    }
}

fn file(key: &'static str, what: &str, text: &str) -> Result<SecretValue, ConfigError> {
    let text = text.trim();
    let path = ["FILE:", "file://", "file:"].into_iter().find_map(|prefix| text.strip_prefix(prefix));
    SecretValue::from_file(key, path.unwrap_or(text))
        .map_err(|error| ConfigError::new(key, format!("{what} {}", error.message)))
}
