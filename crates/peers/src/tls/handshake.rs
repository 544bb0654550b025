//! Performs the TLS handshake on a byte stream, and returns what it established about the peer.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use runtime::stream::BoxedStream;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::version::TLS13;
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Security, TlsConfigs, trust};
use crate::join::Channel;
use crate::join::proof::{ChannelBinding, EXPORTER_LABEL};
use crate::pki::validity::Validity;

/// Returns a placeholder server name. rustls requires one, but node certificates are not checked against host
/// names.
fn any_name() -> ServerName<'static> {
    ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
}

/// The channel binding of a connection without TLS, which only the simulation uses.
pub(super) const UNPROTECTED: ChannelBinding = [0; 32];

pub(crate) struct SecuredStream {
    pub stream: BoxedStream,
    /// The peer's certificate. Its chain leads to a trusted authority, except after [`join`], which verifies nothing.
    pub certificate: Option<CertificateDer<'static>>,
    /// The TLS configuration at the time of the handshake.
    pub configs: Option<Arc<TlsConfigs>>,
    pub binding: ChannelBinding,
    /// The earliest expiry of either node's certificates. The connection must be closed by then. It is `None`
    /// if there are no certificates or their validity cannot be read.
    pub expires: Option<Instant>,
}

impl SecuredStream {
    fn unprotected(stream: BoxedStream) -> Self {
        Self { stream, certificate: None, configs: None, binding: UNPROTECTED, expires: None }
    }

    fn new<S, D>(stream: S, chain: Option<&[CertificateDer<'_>]>, binding: ChannelBinding, configs: D) -> Self
    where
        S: runtime::stream::ByteStream + 'static,
        D: Into<Option<Arc<TlsConfigs>>>,
    {
        let (chain, configs) = (chain.unwrap_or_default(), configs.into());
        let own_chain = configs.iter().flat_map(|configs| &configs.material.chain);
        let expires = chain.iter().chain(own_chain).filter_map(expiry).min();
        let certificate = chain.first().map(|first| first.clone().into_owned());
        Self { stream: Box::new(stream), certificate, configs, binding, expires }
    }
}

/// Returns when the certificate expires, or `None` if its validity cannot be read or is beyond the clock's
/// range.
fn expiry(certificate: &CertificateDer<'_>) -> Option<Instant> {
    let expires_ms = u64::try_from(Validity::of(certificate)?.not_after_ms).unwrap_or(0);
    let left =
        Duration::from_millis(expires_ms).saturating_sub(Duration::from_secs(UnixTime::now().as_secs()));
    Instant::now().checked_add(left)
}

/// Completes when a connection's certificates expire.
pub(crate) async fn expired(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Performs the client handshake with a member.
pub(crate) async fn connect(security: &Security, stream: BoxedStream) -> io::Result<SecuredStream> {
    let Security::Tls(tls) = security else { return Ok(SecuredStream::unprotected(stream)) };
    let configs = tls.configs();
    let stream = TlsConnector::from(configs.client.clone()).connect(any_name(), stream).await?;
    let session = &stream.get_ref().1;
    let certificate = session.peer_certificates().map(<[_]>::to_vec);
    let binding =
        session.export_keying_material(UNPROTECTED, EXPORTER_LABEL, None).map_err(io::Error::other)?;
    Ok(SecuredStream::new(stream, certificate.as_deref(), binding, configs))
}

/// Performs the client handshake for a joiner. The member's certificate is not verified, because the member
/// authenticates with the join proof.
pub(crate) async fn join(channel: Channel, stream: BoxedStream) -> io::Result<SecuredStream> {
    if channel == Channel::UnprotectedForSimulation {
        return Ok(SecuredStream::unprotected(stream));
    }
    let provider = trust::provider();
    let accept_any =
        trust::PeerCertVerifier { roots: None, algorithms: provider.signature_verification_algorithms };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(accept_any))
        .with_no_client_auth();
    config.enable_sni = false;
    let stream = TlsConnector::from(Arc::new(config)).connect(any_name(), stream).await?;
    let session = &stream.get_ref().1;
    let binding =
        session.export_keying_material(UNPROTECTED, EXPORTER_LABEL, None).map_err(io::Error::other)?;
    let chain = session.peer_certificates().map(<[_]>::to_vec);
    Ok(SecuredStream::new(stream, chain.as_deref(), binding, None))
}

/// Performs the server handshake.
///
/// # Errors
/// Returns the error together with the underlying stream, on which the TLS alert has been sent.
pub(crate) async fn accept(
    security: &Security,
    stream: BoxedStream,
) -> Result<SecuredStream, (io::Error, BoxedStream)> {
    let Security::Tls(tls) = security else { return Ok(SecuredStream::unprotected(stream)) };
    let configs = tls.configs();
    let stream = TlsAcceptor::from(configs.server.clone()).accept(stream).into_fallible().await?;
    let session = &stream.get_ref().1;
    let certificate = session.peer_certificates().map(<[_]>::to_vec);
    match session.export_keying_material(UNPROTECTED, EXPORTER_LABEL, None) {
        Ok(binding) => Ok(SecuredStream::new(stream, certificate.as_deref(), binding, configs)),
        Err(error) => Err((io::Error::other(error), stream.into_inner().0)),
    }
}
