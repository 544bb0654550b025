//! The CLI's side of a secured API: the flags for keys and certificates, and the HTTP agent that uses them.
//!
//! `address` shows URLs without their credentials. `tls_errors` explains a failed TLS handshake.

pub mod address;
#[cfg(test)]
mod tests;
pub mod tls_errors;

use std::convert::Infallible;
use std::fmt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use rustls::pki_types::CertificateDer;
use settings::file::read_text;
use settings::pem::PemFile;
use ureq::http::HeaderValue;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use super::failure::Failure;

const KEY_VARIABLE: &str = "LOCKSTEP_API_KEY";

// The paths are strings, because clap rejects an empty variable for a path. An empty value means unset.
#[derive(Clone, Debug, Default, Args)]
pub struct CredentialArgs {
    /// API key or OIDC token, as file:PATH or env:NAME. The variable may also hold the key itself [env: LOCKSTEP_API_KEY]
    #[arg(long, value_name = "KEY", value_parser = KeyArgument::parse, global = true)]
    api_key: Option<KeyArgument>,
    /// PEM certificates of the authorities to trust for https URLs (default: the system's authorities)
    #[arg(long, env = "LOCKSTEP_CA_FILE", value_name = "FILE", global = true)]
    ca_file: Option<String>,
    /// PEM client certificate, for a node that runs with --tls-client-ca
    #[arg(long, env = "LOCKSTEP_CLIENT_CERT", value_name = "FILE", global = true)]
    client_cert: Option<String>,
    /// Unencrypted PEM private key for --client-cert (default: the key in the certificate's file)
    #[arg(long, env = "LOCKSTEP_CLIENT_KEY", value_name = "FILE", global = true)]
    client_key: Option<String>,
}

/// The value of `--api-key`. Parsing it never fails, because clap would repeat the value in its error.
#[derive(Clone)]
struct KeyArgument(String);

impl KeyArgument {
    fn parse(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for KeyArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// The key and the certificates with which the CLI connects.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The value of the `Authorization` header.
    pub authorization: Option<HeaderValue>,
    authorities: Vec<Certificate<'static>>,
    identity: Option<ClientCert>,
    pub warnings: Vec<String>,
}

impl CredentialArgs {
    /// Reads the key and the certificates for requests to `urls`.
    ///
    /// # Errors
    /// Fails if a file or a variable is missing or invalid.
    pub fn load(
        &self,
        urls: &[String],
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Credentials, Failure> {
        let mut warnings = Vec::new();
        let argument = self.api_key.as_ref().map(|key| key.0.trim()).filter(|key| !key.is_empty());
        if argument.is_some_and(|key| !key.starts_with("file:") && !key.starts_with("env:")) {
            warnings.push(format!(
                "--api-key: other users of this machine can see a key that is written in an argument; use \
                 file:PATH, env:NAME or {KEY_VARIABLE}"
            ));
        }
        let authorization = match (argument, variable(KEY_VARIABLE).filter(|key| !key.trim().is_empty())) {
            (Some(key), _) => Some(authorization("--api-key", key, variable)?),
            (None, Some(key)) => Some(authorization(KEY_VARIABLE, key.trim(), variable)?),
            (None, None) => None,
        };
        for url in urls.iter().filter(|url| address::is_unencrypted_remote(url)) {
            if authorization.is_some() || address::has_credentials(url) {
                let url = address::shown(url);
                warnings
                    .push(format!("{url}: the API key is sent over the network unencrypted; use https://"));
            }
        }
        if !urls.iter().any(|url| address::is_https(url)) {
            return Ok(Credentials { authorization, warnings, ..Credentials::default() });
        }
        Ok(Credentials {
            authorization,
            authorities: self.authorities()?,
            identity: self.identity()?,
            warnings,
        })
    }

    fn authorities(&self) -> anyhow::Result<Vec<Certificate<'static>>> {
        let Some(file) = path(self.ca_file.as_deref()) else {
            // If the system has no authorities, the handshake fails with a hint to use --ca-file.
            return Ok(for_ureq(&rustls_native_certs::load_native_certs().certs));
        };
        let file = PemFile::read("--ca-file", file)?;
        // ureq would skip a damaged certificate without an error.
        file.authorities()?;
        Ok(for_ureq(&file.certificates()?))
    }

    fn identity(&self) -> Result<Option<ClientCert>, Failure> {
        let (cert, key) = match (path(self.client_cert.as_deref()), path(self.client_key.as_deref())) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Err(Failure::usage("--client-key: needs --client-cert")),
            (Some(cert), key) => (PemFile::read("--client-cert", cert)?, key),
        };
        let key = key.map_or_else(|| Ok(cert.clone()), |key| PemFile::read("--client-key", key))?;
        // ureq panics if the key is unsupported or belongs to another certificate, so this check comes first.
        let chain = for_ureq(&cert.with_key(&key)?.cert);
        let private =
            PrivateKey::from_pem(key.bytes()).map_err(|_| key.error("the file is not valid PEM"))?;
        Ok(Some(ClientCert::new_with_certs(&chain, private)))
    }
}

impl Credentials {
    pub fn tls_config(&self) -> TlsConfig {
        TlsConfig::builder()
            .unversioned_rustls_crypto_provider(kafka::crypto_provider())
            .root_certs(RootCerts::new_with_certs(&self.authorities))
            .client_cert(self.identity.clone())
            .build()
    }

    /// Returns true if requests carry a key or a client certificate.
    pub fn identifies_caller(&self) -> bool {
        self.authorization.is_some() || self.identity.is_some()
    }
}

fn path(value: Option<&str>) -> Option<&Path> {
    value.filter(|value| !value.is_empty()).map(Path::new)
}

fn for_ureq(certificates: &[CertificateDer<'_>]) -> Vec<Certificate<'static>> {
    certificates.iter().map(|der| Certificate::from_der(der).to_owned()).collect()
}

/// Returns the `Authorization` header for a key or a reference to one. `origin` is the flag or the variable.
fn authorization(
    origin: &str,
    given: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<HeaderValue, Failure> {
    let key = match given.split_once(':') {
        Some(("file", file)) => read_text(Path::new(file)).map_err(|error| {
            // A single word may be the secret of a key that is named `file`.
            let file = if file.contains(['/', '.']) { file } else { "after 'file:'" };
            Failure::new(format!("{origin}: cannot read the file {file}: {error}"))
        })?,
        Some(("env", name)) => variable(name)
            .ok_or_else(|| Failure::usage(format!("{origin}: the variable after 'env:' is not set")))?,
        _ => given.to_owned(),
    };
    let invalid = || {
        Failure::usage(format!("{origin}: the key must be one line of the form NAME:SECRET"))
            .hint("use the line that 'lockstep api-key create' printed, not the node's file of keys")
    };
    let key = key.trim();
    if key.is_empty() || key.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(invalid());
    }
    let header =
        if key.contains(':') { format!("Basic {}", STANDARD.encode(key)) } else { format!("Bearer {key}") };
    let mut header = HeaderValue::from_str(&header).map_err(|_| invalid())?;
    header.set_sensitive(true);
    Ok(header)
}
