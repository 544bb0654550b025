//! TLS 1.3 without trusted certificates, for a protocol whose two ends prove a shared secret afterwards.
//!
//! Each proof must cover the session's [`ChannelBinding`]. Until both are verified, the peer may be anyone.

use std::io;
use std::sync::Arc;

use catalog::{FleetId, NodeId};
use runtime::stream::BoxedStream;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use tokio_rustls::TlsAcceptor;

use super::{handshake, trust};
use crate::join::Channel;
pub use crate::join::proof::ChannelBinding;
use crate::join::proof::EXPORTER_LABEL;
use crate::pki::names;

/// Performs the client's handshake.
///
/// # Errors
/// Returns the error of the handshake.
pub async fn connect(channel: Channel, stream: BoxedStream) -> io::Result<(BoxedStream, ChannelBinding)> {
    handshake::join(channel, stream).await.map(|secured| (secured.stream, secured.binding))
}

/// Returns the fleet and the node that the server's certificate names. Nothing verifies this claim, so it must grant no
/// access. A node without a fleet claims nothing, and neither does a certificate that an operator has provided.
pub async fn claimed_identity(stream: BoxedStream) -> Option<(FleetId, NodeId)> {
    let secured = handshake::join(Channel::Tls, stream).await.ok()?;
    names::from_certificate(&secured.certificate?)
}

/// The server's side. Its certificate is made up for the process, and reveals nothing about the fleet.
#[derive(Clone)]
pub struct Acceptor(Option<TlsAcceptor>);

impl Acceptor {
    /// # Errors
    /// Fails if the system provides no random bytes for the key.
    pub fn new(channel: Channel) -> io::Result<Self> {
        if channel == Channel::UnprotectedForSimulation {
            return Ok(Self(None));
        }
        let made =
            rcgen::generate_simple_self_signed(["lockstep.invalid".to_owned()]).map_err(io::Error::other)?;
        let mut config = ServerConfig::builder_with_provider(trust::provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], made.signing_key.into())
            .map_err(io::Error::other)?;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self(Some(Arc::new(config).into())))
    }

    /// # Errors
    /// Returns the error of the handshake.
    pub async fn accept(&self, stream: BoxedStream) -> io::Result<(BoxedStream, ChannelBinding)> {
        let Some(acceptor) = &self.0 else { return Ok((stream, handshake::UNPROTECTED)) };
        let stream = acceptor.accept(stream).await?;
        let binding =
            stream.get_ref().1.export_keying_material(ChannelBinding::default(), EXPORTER_LABEL, None);
        Ok((Box::new(stream), binding.map_err(io::Error::other)?))
    }
}
