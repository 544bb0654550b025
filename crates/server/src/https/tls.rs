//! The API's TLS configuration, which follows its files without a restart.
//!
//! The files are compared by content. This also detects a swapped symbolic link, as in a Kubernetes volume,
//! and a change that keeps the modification time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use peers::pki::validity::Validity;
use runtime::clock::WallClock;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use settings::pem::PemFile;
use tokio_rustls::TlsAcceptor;

use crate::config::ApiTls;
use crate::metrics::table;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of the TLS files at one time.
#[derive(Clone, PartialEq, Eq)]
struct Files {
    cert: PemFile,
    key: PemFile,
    client_ca: Option<PemFile>,
}

impl Files {
    fn read(paths: &ApiTls) -> anyhow::Result<Self> {
        let client_ca = paths.client_ca.as_deref().map(|path| PemFile::read("--tls-client-ca", path));
        Ok(Self {
            cert: PemFile::read("--tls-cert", &paths.cert)?,
            key: PemFile::read("--tls-key", &paths.key)?,
            client_ca: client_ca.transpose()?,
        })
    }

    /// Returns the server configuration and the validity period of its certificate.
    fn build(&self) -> anyhow::Result<(Arc<ServerConfig>, Validity)> {
        let identity = self.cert.with_key(&self.key)?;
        let validity = identity.cert.first().and_then(Validity::of);
        let validity = validity.ok_or_else(|| self.cert.error("the certificate has no valid dates"))?;
        let provider = kafka::crypto_provider();
        let verifier = match &self.client_ca {
            Some(file) => {
                let roots = Arc::new(file.authorities()?);
                WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build()?
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        // Each configuration has its own session cache, so a client of a removed authority cannot resume.
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok((Arc::new(config), validity))
    }
}

struct State {
    files: Files,
    config: Arc<ServerConfig>,
    expires_at_ms: i64,
    /// The error of the last reload, so that each error is logged once.
    last_error: Option<String>,
}

/// The TLS configuration for new connections. Clones share it.
#[derive(Clone)]
pub struct ServerTls {
    paths: ApiTls,
    clock: WallClock,
    state: Arc<Mutex<State>>,
}

impl ServerTls {
    /// Reads the files. An expired certificate gets only a warning, so that it does not stop the mirrors.
    ///
    /// # Errors
    /// Fails if a file cannot be read or is invalid, or if the key does not belong to the certificate.
    pub fn load(paths: &ApiTls, clock: WallClock) -> anyhow::Result<Self> {
        let files = Files::read(paths)?;
        let (config, validity) = files.build()?;
        if validity.not_after_ms < clock.now_ms() {
            tracing::warn!(file = %paths.cert.display(), "the API certificate has expired; replace the file");
        }
        let state = State { files, config, expires_at_ms: validity.not_after_ms, last_error: None };
        let tls = Self { paths: paths.clone(), clock, state: Arc::new(Mutex::new(state)) };
        tls.record_expiry();
        Ok(tls)
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.state.lock().config.clone())
    }

    /// Applies changes of the files until the task is aborted.
    pub async fn follow_files(self) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let tls = self.clone();
            // A read from a network file system can block. The panic hook logs a panic of the closure.
            let _ = tokio::task::spawn_blocking(move || tls.reload_and_log()).await;
            self.record_expiry();
        }
    }

    fn reload_and_log(&self) {
        let error = self.reload().err().map(|error| format!("{error:#}"));
        let previous = std::mem::replace(&mut self.state.lock().last_error, error.clone());
        if let Some(error) = error.filter(|error| Some(error) != previous.as_ref()) {
            tracing::warn!(%error, "cannot reload the API's TLS files; keeping the previous version");
        }
    }

    /// Switches to the current files if they have changed. After an error, the previous version stays in use.
    pub(super) fn reload(&self) -> anyhow::Result<()> {
        let files = Files::read(&self.paths)?;
        if files == self.state.lock().files {
            return Ok(());
        }
        let (config, validity) = files.build()?;
        // A change of only the client authorities must apply, even if the certificate in use has expired.
        if files.cert != self.state.lock().files.cert {
            let now_ms = self.clock.now_ms();
            ensure!(now_ms <= validity.not_after_ms, files.cert.error("the certificate has expired"));
            ensure!(now_ms >= validity.not_before_ms, files.cert.error("the certificate is not valid yet"));
        }
        {
            let mut state = self.state.lock();
            state.files = files;
            state.config = config;
            state.expires_at_ms = validity.not_after_ms;
        }
        tracing::info!(file = %self.paths.cert.display(), "reloaded the API's TLS files");
        Ok(())
    }

    fn record_expiry(&self) {
        let remaining_ms = self.state.lock().expires_at_ms.saturating_sub(self.clock.now_ms());
        table::API_CERTIFICATE_EXPIRY.series([]).set((remaining_ms / 1_000) as f64);
    }
}
