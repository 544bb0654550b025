//! Decides where the AWS credentials come from. It reads variables and files, and sends no request.
//!
//! Error messages name variables and settings, but never their values.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use hyper::Uri;

use super::profile::{self, Profile};
use super::sigv4::AccessKey;
use crate::auth::machine::Machine;
use crate::config::aws::{AwsSource, KEY_ID, SECRET_KEY, SOURCE};
use crate::config::secret::Secret;

/// The role session name if none is configured. It is constant, so the principal stays the same at a renewal.
const SESSION_NAME_DEFAULT: &str = "lockstep";
/// The limit for a chain of `source_profile` settings, which also ends a cycle.
const ROLES_MAX: usize = 4;
const ECS_ENDPOINT: &str = "http://169.254.170.2";
/// The agents of ECS and of EKS Pod Identity. They are the only hosts beside loopback that may use plain
/// HTTP.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";

/// The steps that yield an access key. Each role is assumed with the key of the step before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chain {
    pub origin: Origin,
    pub roles: Vec<Role>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Key(AccessKey),
    WebIdentity { token: PlatformToken, role: Role },
    Container { url: String, authorization: Option<PlatformToken> },
    Instance { endpoint: String },
}

/// A token with which the node proves its identity. The platform rotates a token file, so all tokens of one file
/// are equal, and the cached access key survives a rotation.
#[derive(Clone, Debug, Eq)]
pub(super) struct PlatformToken {
    pub value: Secret,
    file: Option<PathBuf>,
}

impl PartialEq for PlatformToken {
    fn eq(&self, other: &Self) -> bool {
        self.file == other.file && (self.file.is_some() || self.value == other.value)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Role {
    pub arn: String,
    pub session_name: String,
    pub external_id: Option<Secret>,
}

impl Role {
    pub fn new(arn: &str, session_name: Option<&str>, external_id: Option<&str>) -> Self {
        Self {
            arn: arn.to_owned(),
            session_name: session_name.unwrap_or(SESSION_NAME_DEFAULT).to_owned(),
            external_id: external_id.map(Secret::from),
        }
    }
}

impl From<Origin> for Chain {
    fn from(origin: Origin) -> Self {
        Self { origin, roles: Vec::new() }
    }
}

/// The reason why a source yields nothing.
enum Miss {
    /// The source is not set up, or the node does not allow it. The default chain continues.
    Absent(String),
    /// The source is set up wrongly. The default chain ends, so that it does not use another identity.
    Broken(String),
}

/// Returns the steps of the first source in `sources` that is set up.
///
/// # Errors
/// Returns what was tried and how to name other credentials.
pub(super) fn find(
    machine: &dyn Machine,
    sources: &[AwsSource],
    profile_name: Option<&str>,
) -> Result<Chain, String> {
    let mut tried = Vec::new();
    for source in sources {
        let found = match source {
            AwsSource::Environment => environment(machine),
            AwsSource::WebIdentity => web_identity(machine),
            AwsSource::Profile => from_profile(machine, profile_name),
            AwsSource::Container => container(machine),
            AwsSource::InstanceMetadata => instance(machine),
        };
        match found {
            Ok(chain) => return Ok(chain),
            Err(Miss::Absent(reason)) => tried.push(format!("{} ({reason})", source.name())),
            Err(Miss::Broken(reason)) => {
                return Err(format!("cannot use the AWS credentials source {}: {reason}", source.name()));
            }
        }
    }
    Err(format!(
        "no AWS credentials were found on this node. Tried: {}. Set up one of these, or set {KEY_ID} and \
         {SECRET_KEY}. The role of an EC2 instance is used only with {SOURCE}=instance-metadata",
        tried.join(", ")
    ))
}

/// Returns the region in the node's AWS settings, as far as the node allows them to be read.
pub(super) fn region(machine: &dyn Machine, profile_name: Option<&str>) -> Option<String> {
    let variable = |name: &str| machine.get(name).ok().flatten();
    variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")).or_else(|| {
        let name = profile_name.map(str::to_owned).or_else(|| variable("AWS_PROFILE"));
        read_profiles(machine).ok()?.0.get(name.as_deref().unwrap_or("default"))?.get("region").cloned()
    })
}

fn optional(machine: &dyn Machine, name: &str) -> Result<Option<String>, Miss> {
    machine.get(name).map_err(|reason| Miss::Absent(format!("cannot read {name}: {reason}")))
}

fn required(machine: &dyn Machine, name: &str, miss: fn(String) -> Miss) -> Result<String, Miss> {
    optional(machine, name)?.ok_or_else(|| miss(format!("{name} is not set")))
}

fn token_file(machine: &dyn Machine, setting: &str, path: &str) -> Result<PlatformToken, Miss> {
    let broken = |reason: &str| Miss::Broken(format!("cannot read the file that {setting} names: {reason}"));
    match machine.checked_text(Path::new(path)).map_err(|reason| broken(&reason))?.trim() {
        "" => Err(broken("it is empty")),
        token => Ok(PlatformToken { value: token.into(), file: Some(path.into()) }),
    }
}

fn environment(machine: &dyn Machine) -> Result<Chain, Miss> {
    let id = required(machine, "AWS_ACCESS_KEY_ID", Miss::Absent)?;
    let secret = required(machine, "AWS_SECRET_ACCESS_KEY", Miss::Broken)?;
    let session_token = optional(machine, "AWS_SESSION_TOKEN")?;
    Ok(Origin::Key(AccessKey::new(&id, &secret, session_token.as_deref())).into())
}

fn web_identity(machine: &dyn Machine) -> Result<Chain, Miss> {
    let path = required(machine, "AWS_WEB_IDENTITY_TOKEN_FILE", Miss::Absent)?;
    let arn = required(machine, "AWS_ROLE_ARN", Miss::Broken)?;
    let role = Role::new(&arn, optional(machine, "AWS_ROLE_SESSION_NAME")?.as_deref(), None);
    let token = token_file(machine, "AWS_WEB_IDENTITY_TOKEN_FILE", &path)?;
    Ok(Origin::WebIdentity { token, role }.into())
}

/// Returns the profiles, and the reason for each file that could not be read.
fn read_profiles(machine: &dyn Machine) -> Result<(BTreeMap<String, Profile>, Vec<String>), Miss> {
    let mut problems = Vec::new();
    let mut read = |variable: &str, name: &str| -> Result<String, Miss> {
        let (path, shown) = match optional(machine, variable)? {
            Some(path) => (Some(PathBuf::from(path)), format!("the file that {variable} names")),
            None => (machine.home().map(|home| home.join(".aws").join(name)), format!("~/.aws/{name}")),
        };
        let text = path.ok_or_else(|| "there is no home directory".to_owned()).and_then(|p| machine.text(&p));
        let text = text.unwrap_or_else(|reason| {
            problems.push(format!("cannot read {shown}: {reason}"));
            String::new()
        });
        profile::check(&text).map_err(|error| Miss::Broken(format!("cannot read {shown}: {error}")))?;
        Ok(text)
    };
    let credentials = read("AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
    let config = read("AWS_CONFIG_FILE", "config")?;
    Ok((profile::parse(&config, &credentials), problems))
}

fn from_profile(machine: &dyn Machine, name: Option<&str>) -> Result<Chain, Miss> {
    let (named_by, name) = match name {
        Some(name) => ("awsProfileName", Some(name.to_owned())),
        None => ("AWS_PROFILE", optional(machine, "AWS_PROFILE")?),
    };
    let (profiles, mut problems) = read_profiles(machine)?;
    if let Some(chain) = follow_profile(machine, &profiles, name.as_deref().unwrap_or("default"), 0)? {
        return Ok(chain);
    }
    if name.is_some() {
        problems.insert(0, format!("the profile that {named_by} names is missing or has no credentials"));
        return Err(Miss::Broken(problems.join("; ")));
    }
    if problems.len() < 2 {
        problems.insert(0, "the default profile is missing or has no credentials".to_owned());
    }
    Err(Miss::Absent(problems.join("; ")))
}

/// Returns `None` if the profile is missing or has no credentials.
fn follow_profile(
    machine: &dyn Machine,
    profiles: &BTreeMap<String, Profile>,
    name: &str,
    depth: usize,
) -> Result<Option<Chain>, Miss> {
    let Some(profile) = profiles.get(name) else { return Ok(None) };
    let get = |setting: &str| profile.get(setting).map(String::as_str);
    let broken = |reason: &str| Miss::Broken(reason.to_owned());
    let own_key = || match (get("aws_access_key_id"), get("aws_secret_access_key")) {
        (Some(id), Some(secret)) => {
            Ok(Some(Chain::from(Origin::Key(AccessKey::new(id, secret, get("aws_session_token"))))))
        }
        (None, None) => Ok(None),
        _ => Err(broken("the profile needs both aws_access_key_id and aws_secret_access_key")),
    };
    let unsupported =
        ["credential_process", "credential_source", "sso_session", "sso_start_url", "mfa_serial"];
    if let Some(setting) = unsupported.into_iter().find(|setting| profile.contains_key(*setting)) {
        return Err(Miss::Broken(format!(
            "the profile uses {setting}, which is not supported; use a profile with an access key, or set \
             {SOURCE} and the JAAS option awsRoleArn"
        )));
    }
    let Some(arn) = get("role_arn") else { return own_key() };
    let role = Role::new(arn, get("role_session_name"), get("external_id"));
    if let Some(path) = get("web_identity_token_file") {
        let token = token_file(machine, "web_identity_token_file", path)?;
        return Ok(Some(Origin::WebIdentity { token, role }.into()));
    }
    let source = match get("source_profile") {
        None => return Err(broken("role_arn needs source_profile or web_identity_token_file")),
        Some(source) if source == name => own_key()?,
        Some(_) if depth == ROLES_MAX => {
            return Err(broken("the source_profile settings form a cycle or too long a chain"));
        }
        Some(source) => follow_profile(machine, profiles, source, depth + 1)?,
    };
    let mut chain = source.ok_or_else(|| broken("the source_profile is missing or has no credentials"))?;
    chain.roles.push(role);
    Ok(Some(chain))
}

fn container(machine: &dyn Machine) -> Result<Chain, Miss> {
    let url = match optional(machine, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")? {
        Some(path) => format!("{ECS_ENDPOINT}/{}", path.trim_start_matches('/')),
        None => optional(machine, "AWS_CONTAINER_CREDENTIALS_FULL_URI")?.ok_or_else(|| {
            Miss::Absent("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI and _FULL_URI are not set".to_owned())
        })?,
    };
    if !is_container_endpoint(&url) {
        let reason = "the URL must use https, or name loopback or the agent of ECS or EKS";
        return Err(Miss::Broken(reason.to_owned()));
    }
    let authorization = match optional(machine, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")? {
        Some(path) => Some(token_file(machine, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &path)?),
        None => optional(machine, "AWS_CONTAINER_AUTHORIZATION_TOKEN")?
            .map(|token| PlatformToken { value: token.as_str().into(), file: None }),
    };
    Ok(Origin::Container { url, authorization }.into())
}

fn is_container_endpoint(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default();
    let is_loopback = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    uri.scheme_str() == Some("https") || is_loopback || host == "localhost" || CONTAINER_HOSTS.contains(&host)
}

/// A node whose `secrets_allow` hides these variables does not lend its instance role to a config.
fn instance(machine: &dyn Machine) -> Result<Chain, Miss> {
    let disabled = optional(machine, "AWS_EC2_METADATA_DISABLED")?;
    if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(Miss::Broken("AWS_EC2_METADATA_DISABLED is true on this node".to_owned()));
    }
    let endpoint = optional(machine, "AWS_EC2_METADATA_SERVICE_ENDPOINT")?;
    let endpoint = endpoint.as_deref().unwrap_or(INSTANCE_ENDPOINT).trim_end_matches('/').to_owned();
    Ok(Origin::Instance { endpoint }.into())
}
