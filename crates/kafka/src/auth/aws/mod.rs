//! Signs in to Amazon MSK with IAM. Both mechanisms, AWS_MSK_IAM and OAUTHBEARER, send a presigned request
//! for the action `kafka-cluster:Connect`.
//!
//! The broker receives the access key id, the session token and a signature that is valid for 15 minutes. It
//! never receives the secret key. Temporary keys are cached for the whole node, and each login gets
//! a new signature.
//!
//! While AWS cannot issue new keys, it may accept old ones beyond their stated expiry. A node therefore signs with
//! its last key until it gets another, and the broker decides.

mod fetch;
mod profile;
mod sigv4;
mod sources;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use crate::auth::dial::Dial;
use crate::auth::http::HttpError;
use crate::auth::machine::Machine;
use crate::auth::oauth::{Cache, FetchFuture, Renewal, Token};
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::aws::{AwsCredentials, AwsSettings, AwsSource, REGION, SOURCE, is_region};
use crate::config::secret::{Secret, SecretValue};
use fetch::{IssuedKey, Sts};
use runtime::address::host_of;
use sigv4::{AccessKey, Signer};
use sources::{Chain, Origin, Role};

const JAAS: &str = "sasl.jaas.config";
const VERSION: &str = "2020_10_22";
const USER_AGENT: &str = "lockstep";
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);
/// The time for which a key without an expiry is cached.
const KEY_LIFETIME_DEFAULT: Duration = Duration::from_secs(900);
/// The time for which a key is cached that had already expired when it was issued. The service has no newer key,
/// so asking again at each login would only add to its load.
const EXPIRED_KEY_LIFETIME: Duration = Duration::from_secs(60);
/// The value of `awsStsRegion` that selects the global endpoint.
const GLOBAL: &str = "aws-global";

/// The temporary keys of a node.
pub(crate) type KeyCache = Cache<KeyRequest, IssuedKey>;

/// Everything that a temporary key is fetched with.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct KeyRequest {
    chain: Chain,
    sts: Sts,
}

/// Returns the value of an option in the JAAS line.
pub(crate) type JaasOption<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The AWS settings as they were resolved for one login.
#[derive(Clone)]
pub(crate) struct AwsLogin {
    chain: Chain,
    configured_region: Option<String>,
    /// The region in the node's AWS settings. The broker's name takes precedence over it.
    node_region: Option<String>,
    sts_region: Option<String>,
    sts_url: Option<String>,
    uses_fips: bool,
}

impl AwsLogin {
    /// Finds the source of the credentials. This may block on the file system, and sends no request.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names what was tried.
    pub fn read(
        settings: &AwsSettings,
        option: JaasOption<'_>,
        access: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        Self::read_on(access, settings, option, access)
    }

    fn read_on(
        machine: &dyn Machine,
        settings: &AwsSettings,
        option: JaasOption<'_>,
        access: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        let option = |name: &str| option(name).filter(|value| !value.is_empty());
        let sts_region = option("awsStsRegion");
        if sts_region.as_deref().is_some_and(|region| region != GLOBAL && !is_region(region)) {
            return Err(ConfigError::new(JAAS, "awsStsRegion must be an AWS region such as eu-west-1"));
        }
        let chain = read_chain(machine, &settings.credentials, &option, access)?;
        // These variables only refine a login, so a node that hides them still signs in with a configured
        // key.
        let variable = |name: &str| machine.get(name).ok().flatten();
        let fips = option("awsShouldUseFips").or_else(|| variable("AWS_USE_FIPS_ENDPOINT"));
        Ok(Self {
            chain,
            configured_region: settings.region.clone(),
            node_region: sources::region(machine, option("awsProfileName").as_deref()),
            sts_region,
            sts_url: variable("AWS_ENDPOINT_URL_STS").or_else(|| variable("AWS_ENDPOINT_URL")),
            uses_fips: fips.is_some_and(|value| value.eq_ignore_ascii_case("true")),
        })
    }

    /// Returns the message of the mechanism AWS_MSK_IAM for the broker at `address`.
    ///
    /// # Errors
    /// Returns an error if the region is unknown or no access key can be obtained.
    pub async fn payload(&self, dial: &Arc<dyn Dial>, address: &str) -> Result<Vec<u8>, HttpError> {
        let region = self.region(address)?;
        let issued = self.key(dial, region).await?;
        Ok(payload(&issued.key, host_of(address), region, dial.now()))
    }

    /// Returns the OAUTHBEARER token for the broker at `address`.
    ///
    /// # Errors
    /// Returns the same errors as [`payload`](Self::payload).
    pub async fn token(&self, dial: &Arc<dyn Dial>, address: &str) -> Result<Token, HttpError> {
        let region = self.region(address)?;
        let issued = self.key(dial, region).await?;
        let now = dial.now();
        let signature_expiry = now + SIGNATURE_LIFETIME;
        // librdkafka refuses a token whose expiry has passed.
        let key_expiry = issued.expires_at.filter(|expiry| *expiry > now);
        let expires_at = key_expiry.map_or(signature_expiry, |expiry| expiry.min(signature_expiry));
        Ok(Token { value: token(&issued.key, region, now), expires_at })
    }

    /// Records the verdict of the broker at `address`, so that a temporary key that it refuses is replaced.
    pub fn report(&self, dial: &Arc<dyn Dial>, address: &str, is_accepted: bool) {
        if self.static_key().is_none()
            && let Ok(region) = self.region(address)
        {
            dial.login_context().aws.report(&self.request(region), |_| true, is_accepted);
        }
    }

    /// Returns the problem of the temporary key that the broker at `address` has refused, if one is known.
    pub fn key_problem(&self, dial: &Arc<dyn Dial>, address: &str) -> Option<String> {
        let region = self.region(address).ok().filter(|_| self.static_key().is_none())?;
        let (issued, error) = dial.login_context().aws.last(&self.request(region));
        let has_expired = issued?.expires_at.is_some_and(|expiry| expiry <= dial.now());
        match (has_expired, error) {
            (true, Some(error)) => Some(format!("the access key has expired and cannot be renewed: {error}")),
            (false, Some(error)) => Some(format!("the access key cannot be renewed: {error}")),
            (true, None) => Some("AWS issued an access key that has expired by this machine's clock".into()),
            (false, None) => None,
        }
    }

    fn region<'a>(&'a self, address: &'a str) -> Result<&'a str, HttpError> {
        let node_region = self.node_region.as_deref().filter(|region| is_region(region));
        let region = self.configured_region.as_deref().or_else(|| region_in_name(host_of(address)));
        region.or(node_region).ok_or_else(|| {
            HttpError::permanent(format!(
                "no AWS region was found in the broker's name or the node's AWS settings; set {REGION}"
            ))
        })
    }

    fn static_key(&self) -> Option<&AccessKey> {
        match &self.chain.origin {
            Origin::Key(key) if self.chain.roles.is_empty() => Some(key),
            _ => None,
        }
    }

    fn request(&self, cluster_region: &str) -> KeyRequest {
        let region = self.sts_region.as_deref().unwrap_or(cluster_region);
        let url = match (&self.sts_url, region.split('-').next()) {
            (Some(url), _) => url.trim_end_matches('/').to_owned(),
            _ if region == GLOBAL => "https://sts.amazonaws.com".to_owned(),
            (None, Some("cn")) => format!("https://sts.{region}.amazonaws.com.cn"),
            (None, Some("eusc")) => format!("https://sts.{region}.amazonaws.eu"),
            // The ordinary endpoints of GovCloud are FIPS endpoints.
            _ if self.uses_fips && !region.starts_with("us-gov-") => {
                format!("https://sts-fips.{region}.amazonaws.com")
            }
            _ => format!("https://sts.{region}.amazonaws.com"),
        };
        let region = if region == GLOBAL { "us-east-1" } else { region };
        KeyRequest { chain: self.chain.clone(), sts: Sts { url, region: region.to_owned() } }
    }

    async fn key(&self, dial: &Arc<dyn Dial>, region: &str) -> Result<IssuedKey, HttpError> {
        if let Some(key) = self.static_key() {
            return Ok(IssuedKey { key: key.clone(), expires_at: None });
        }
        let request = self.request(region);
        let inputs = (dial.clone(), request.clone());
        let fetch = move || -> FetchFuture<IssuedKey> { Box::pin(issue(inputs.0.clone(), inputs.1.clone())) };
        let renewal = Renewal { keeps_last_value: true, ..Renewal::new(Arc::new(fetch)) };
        dial.login_context().aws.get(&request, renewal).await
    }
}

/// Fetches a temporary key and returns it with its remaining lifetime.
async fn issue(dial: Arc<dyn Dial>, request: KeyRequest) -> Result<(IssuedKey, Duration), HttpError> {
    let issued = fetch::fetch(&dial, &request.chain, &request.sts).await?;
    let lifetime = match issued.expires_at {
        None => KEY_LIFETIME_DEFAULT,
        Some(expiry) => expiry.duration_since(dial.now()).unwrap_or(EXPIRED_KEY_LIFETIME),
    };
    Ok((issued, lifetime))
}

fn read_chain(
    machine: &dyn Machine,
    credentials: &AwsCredentials,
    option: JaasOption<'_>,
    access: &SecretAccess,
) -> Result<Chain, ConfigError> {
    let find = |list: &[AwsSource], profile: Option<&str>| {
        sources::find(machine, list, profile).map_err(|message| ConfigError::new(SOURCE, message))
    };
    let conflict = |name: &str| {
        ConfigError::new(
            JAAS,
            format!("{name} conflicts with the credentials in the sasl.aws keys; remove one"),
        )
    };
    // As in AWS's Java client, a named profile takes precedence over the role options.
    if let Some(name) = option("awsProfileName") {
        return match credentials {
            AwsCredentials::DefaultChain | AwsCredentials::Source(AwsSource::Profile) => {
                find(&[AwsSource::Profile], Some(name.as_str()))
            }
            _ => Err(conflict("awsProfileName")),
        };
    }
    let role = option("awsRoleArn").map(|arn| {
        Role::new(&arn, option("awsRoleSessionName").as_deref(), option("awsRoleExternalId").as_deref())
    });
    let role_key = match (option("awsRoleAccessKeyId"), option("awsRoleSecretAccessKey")) {
        (None, None) => None,
        (Some(id), Some(secret)) if role.is_some() => {
            Some(AccessKey::new(&id, &secret, option("awsRoleSessionToken").as_deref()))
        }
        _ => {
            let message = "awsRoleAccessKeyId and awsRoleSecretAccessKey need each other and awsRoleArn";
            return Err(ConfigError::new(JAAS, message));
        }
    };
    let text = |value: &SecretValue| {
        value.resolve_text(access).map(|text| String::from_utf8_lossy(text.reveal()).trim().to_owned())
    };
    let mut chain = match (credentials, role_key) {
        (AwsCredentials::DefaultChain, Some(key)) => Chain::from(Origin::Key(key)),
        (_, Some(_)) => return Err(conflict("awsRoleAccessKeyId")),
        (AwsCredentials::DefaultChain, None) => find(&AwsSource::DEFAULT_CHAIN, None)?,
        (AwsCredentials::Source(source), None) => find(&[*source], None)?,
        (AwsCredentials::Static { id, secret, session_token }, None) => {
            let session_token = session_token.as_ref().map(text).transpose()?;
            Chain::from(Origin::Key(AccessKey::new(&text(id)?, &text(secret)?, session_token.as_deref())))
        }
    };
    chain.roles.extend(role);
    Ok(chain)
}

/// Returns the last label of `host` that is a region. The compass point tells a region from a name such as
/// `my-broker-1`.
fn region_in_name(host: &str) -> Option<&str> {
    let has_direction = |label: &str| {
        let word = label.rsplit('-').nth(1).unwrap_or_default();
        ["north", "south", "east", "west", "central"].iter().any(|end| word.ends_with(*end))
    };
    host.rsplit('.').find(|label| is_region(label) && has_direction(label))
}

fn presign(key: &AccessKey, host: &str, region: &str, now: SystemTime) -> Vec<(&'static str, String)> {
    let signer = Signer::new(key, region, "kafka-cluster", now);
    signer.presign(host, "kafka-cluster:Connect", SIGNATURE_LIFETIME.as_secs())
}

fn payload(key: &AccessKey, host: &str, region: &str, now: SystemTime) -> Vec<u8> {
    let mut fields = presign(key, host, region, now);
    let unsigned = [("version", VERSION), ("host", host), ("user-agent", USER_AGENT)];
    fields.extend(unsigned.map(|(name, value)| (name, value.to_owned())));
    let fields = fields.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), Value::String(value)));
    Value::Object(fields.collect::<Map<String, Value>>()).to_string().into_bytes()
}

fn token(key: &AccessKey, region: &str, now: SystemTime) -> Secret {
    let host = format!("kafka.{region}.amazonaws.com");
    let query = sigv4::encode_pairs(&presign(key, &host, region, now));
    URL_SAFE_NO_PAD.encode(format!("https://{host}/?{query}&User-Agent={USER_AGENT}")).as_str().into()
}

/// Checks the broker's last message of the mechanism AWS_MSK_IAM.
///
/// # Errors
/// Returns a description of the problem if the message does not confirm the login.
pub(crate) fn check_confirmation(message: &[u8]) -> Result<(), String> {
    let json: Value = serde_json::from_slice(message).unwrap_or_default();
    if json["version"] == VERSION && json["request-id"].is_string() {
        return Ok(());
    }
    Err(format!("the broker's response is not a confirmation in version {VERSION} of the mechanism"))
}

/// Returns true if a broker's error message says that it limits the rate of new IAM connections.
pub(crate) fn is_rate_limit(message: &str) -> bool {
    message.contains("Too many connects")
}

#[cfg(test)]
mod tests;
