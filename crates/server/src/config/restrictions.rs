//! The files, variables and token endpoints that a client config may use on this node.

use std::path::PathBuf;

use clap::Args as _;
use kafka::config::access::Restrictions;

use super::fleet::FILE_REFERENCE;
use super::{ServerArgs, Settings};

/// The CLI's key for the API. An operator may have set it in the environment from which the node was started.
const API_KEY_VARIABLE: &str = "LOCKSTEP_API_KEY";
/// What references may read on a node with API keys, unless it has `--secrets-allow`.
const SECRETS_ALLOW: [&str; 2] = ["/etc/lockstep/secrets", "env:KAFKA_"];

impl Settings {
    /// With API keys, the callers are not the node's own user, so both allow-lists have a default.
    pub(crate) fn restrictions(&self) -> Restrictions {
        let or_default = |list: &Option<Vec<String>>, default: &[&str]| {
            let default = || default.iter().copied().map(str::to_owned).collect();
            list.clone().or_else(|| self.identifies_callers().then(default))
        };
        Restrictions {
            own_paths: self.own_paths(),
            own_variables: own_variables(),
            secrets_allow: or_default(&self.secrets_allow, &SECRETS_ALLOW),
            token_endpoints_allow: or_default(&self.token_endpoints_allow, &[]),
        }
    }
}

/// Returns the file from which the CLI takes its key in the node's environment, as in a pod of the Helm chart.
pub(super) fn cli_key_file(variable: &impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    variable(API_KEY_VARIABLE)?
        .strip_prefix(FILE_REFERENCE)
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
}

/// Returns the variable of each flag of `lockstep server`. Other variables that start with `LOCKSTEP_` belong to
/// the operator.
fn own_variables() -> Vec<String> {
    let server = ServerArgs::augment_args(clap::Command::new("server"));
    let flags = server.get_arguments().filter_map(clap::Arg::get_long);
    let variables = flags.map(|flag| format!("LOCKSTEP_{}", flag.replace('-', "_").to_ascii_uppercase()));
    variables.chain([API_KEY_VARIABLE.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use kafka::config::access::SecretAccess;

    use super::*;
    use crate::config::tests::settings;

    const KEYS: &str = "--api-keys-file=keys";

    /// Returns the refusals of a file and a variable beyond the default, of both within it, and of an endpoint.
    fn refusals(flags: &[&str], variables: &[(&str, &str)]) -> [Option<String>; 5] {
        let settings = settings(&[&["--data-dir=/data"], flags].concat(), variables, None).unwrap();
        let access = SecretAccess::restricted(settings.restrictions()).unwrap();
        let checks = [
            access.check_file("/srv/password".as_ref()),
            access.check_variable("PASSWORD"),
            access.check_file("/etc/lockstep/secrets/east".as_ref()),
            access.check_variable("KAFKA_PASSWORD"),
            access.check_endpoint("https://login.invalid/token"),
        ];
        checks.map(Result::err)
    }

    #[test]
    fn a_node_that_identifies_callers_has_allow_lists() {
        let sign_on = ["--oidc-issuer=https://login.invalid", "--oidc-audience=a", "--oidc-roles=a:b=admin"];
        for flags in [&[KEYS][..], &sign_on] {
            let [Some(file), Some(variable), None, None, Some(endpoint)] = refusals(flags, &[]) else {
                panic!("{:?}", refusals(flags, &[]));
            };
            assert!(file.contains("--secrets-allow") && variable.contains("--secrets-allow"));
            assert!(endpoint.contains("--token-endpoints-allow"), "{endpoint}");
        }
        assert_eq!(refusals(&[], &[]), [const { None }; 5]);
    }

    #[test]
    fn a_list_replaces_its_default() {
        let wide = [KEYS, "--secrets-allow=/,env:", "--token-endpoints-allow=https://login.invalid"];
        assert_eq!(refusals(&wide, &[]), [const { None }; 5]);
        assert!(refusals(&[KEYS, "--secrets-allow=none"], &[]).iter().all(Option::is_some));
    }

    #[test]
    fn no_list_allows_the_key_file_of_the_cli() {
        let [file, ..] = refusals(&[KEYS, "--secrets-allow=/"], &[(API_KEY_VARIABLE, "file:/srv/password")]);
        assert!(file.is_some_and(|refusal| refusal.contains("the node's own")));
    }

    #[test]
    fn only_the_variables_of_settings_belong_to_the_node() {
        let own = own_variables();
        for name in ["LOCKSTEP_JOIN_TOKEN", "LOCKSTEP_CONFIG", "LOCKSTEP_SECRET_KEY_FILE", "LOCKSTEP_API_KEY"]
        {
            assert!(own.iter().any(|own| own == name), "{name}");
        }
        assert!(!own.iter().any(|own| own == "LOCKSTEP_PASSWORD"));
    }
}
