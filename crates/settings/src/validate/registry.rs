//! Validates the keys of a cluster's schema registry.
//!
//! Many client files name a registry that no link uses. An unusable setting is therefore only a warning, until a
//! link turns the schema sync on.

use std::collections::BTreeMap;

use kafka::registry::{RegistryConfig, URL_KEY};

use super::problems::line;
use crate::cluster_keys::REGISTRY_KEYS;

type Configs = BTreeMap<String, String>;

/// Returns the warnings about the registry keys. Without a URL, the other keys are removed.
pub(super) fn review(configs: &mut Configs) -> Vec<String> {
    match RegistryConfig::from_configs(configs) {
        Ok(None) => leave_out(configs),
        Ok(Some(config)) if config.exposes_credentials() => {
            vec![line(URL_KEY, "a schema sync would send the credentials unencrypted; use https")]
        }
        Ok(Some(_)) => Vec::new(),
        Err(error) => {
            vec![line(&error.key, format!("{}; no link can sync schemas until this is fixed", error.message))]
        }
    }
}

/// Removes the registry keys. Returns a warning for each.
fn leave_out(configs: &mut Configs) -> Vec<String> {
    let removed = REGISTRY_KEYS.keys.iter().filter(|key| configs.remove(key.name).is_some());
    removed.map(|key| line(key.name, format!("has no effect without {URL_KEY}, and was ignored"))).collect()
}

#[cfg(test)]
mod tests {
    use api_model::ConfigEntry;

    use crate::filters::{EVERY_GROUP, EVERY_SUBJECT, subject_filters};
    use crate::validate::{check_cluster, check_link};

    fn entries(text: &str) -> Vec<ConfigEntry> {
        let pairs = text.split(' ').filter_map(|entry| entry.split_once('='));
        pairs.map(|(name, value)| ConfigEntry { name: name.into(), value: value.into() }).collect()
    }

    #[test]
    fn registry_keys_are_stored_under_one_name() {
        let file = "bootstrap.servers=a:1 schema.registry.url=https://r schema.registry.basic.auth.user.info=u:p \
                    schema.registry.ssl.ca.location=/ca.pem";
        let checked = check_cluster(&entries(file)).unwrap();
        assert_eq!(checked.configs["basic.auth.user.info"], "u:p");
        assert_eq!(checked.configs["schema.registry.ssl.truststore.location"], "/ca.pem");
        assert_eq!(checked.warnings, [""; 0]);
        assert_eq!(check_link(&entries(file)).unwrap().0, checked);
    }

    #[test]
    fn no_registry_setting_makes_a_client_file_invalid() {
        for (rest, warning) in [
            ("mock://scope", "no link can sync schemas"),
            ("https://r bearer.auth.credentials.source=CUSTOM", "no link can sync schemas"),
            ("https://r schema.registry.ssl.keystore.type=PKCS11", "no link can sync schemas"),
            ("https://r basic.auth.user.info=file:relative", "no link can sync schemas"),
            ("https://r schema.registry.urls=x", "has no effect"),
            (
                "https://r bearer.auth.token=${v:a:b} config.providers=v config.providers.v.class=a.Vault",
                "was ignored",
            ),
            ("http://r basic.auth.user.info=u:p", "unencrypted"),
        ] {
            let with = |first: &str| entries(&format!("{first} schema.registry.url={rest}"));
            let warnings = check_cluster(&with("bootstrap.servers=a:1")).unwrap().warnings;
            assert!(warnings.len() == 1 && warnings[0].contains(warning), "{rest}: {warnings:?}");
            assert!(check_link(&with("source.cluster=east")).unwrap().0.configs.is_empty(), "{rest}");
        }
    }

    #[test]
    fn contexts_and_subject_filters_are_validated() {
        let link = |entry: &str| check_link(&entries(&format!("source.cluster=east schema.sync.{entry}")));
        let is_valid =
            ["east", ".east", ".", "..east", ":.east:"].map(|name| link(&format!("context={name}")).is_ok());
        assert_eq!(is_valid, [true, true, true, false, false]);
        assert!(link(&format!("subject.filters={EVERY_GROUP}")).is_err());
        let (checked, _) = link(&format!("subject.filters={}", EVERY_SUBJECT.replace('*', "a/b"))).unwrap();
        let filters = subject_filters(&checked.configs).unwrap().unwrap();
        assert_eq!(["a/b", "a"].map(|subject| filters.includes(subject)), [true, false]);
        assert_eq!(subject_filters(&link("enable=true").unwrap().0.configs), Ok(None));
    }
}
