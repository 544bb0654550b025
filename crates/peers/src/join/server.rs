//! The member's side of the join protocol.

use std::sync::Arc;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{NodeId, codec};
use serde::{Deserialize, Serialize};

use super::proof::{self, ChannelBinding, Role};
use super::rate_limit::JoinRateLimiter;
use super::{JoinGate, JoinRequest, Joiner};
use crate::frame::{Frame, FrameError, FrameKind, HandshakeStream};
use crate::handshake_error::HandshakeError;
use crate::hello::JoinHello;
use crate::pki::authority;
use crate::token::{ID_BYTES_MAX, SHARED};

/// A joiner's request on the wire.
#[derive(Serialize, Deserialize)]
pub(super) struct SignedJoinRequest {
    node: NodeId,
    description: NodeDescription,
    public_key: Vec<u8>,
    /// The joiner's signature of [`proof::key_possession_message`].
    signature: Vec<u8>,
}

impl SignedJoinRequest {
    /// Creates and signs the request. Returns `None` if the system provides no random bytes.
    pub(super) fn new(joiner: &Joiner, binding: &ChannelBinding) -> Option<Self> {
        let (public_key, signature) = match &joiner.key {
            Some(key) => (key.public().to_vec(), key.sign(&proof::key_possession_message(binding))?),
            None => (Vec::new(), Vec::new()),
        };
        Some(Self { node: joiner.node, description: joiner.description.clone(), public_key, signature })
    }

    fn proves_key_possession(&self, binding: &ChannelBinding) -> bool {
        self.public_key.is_empty()
            || authority::is_signed(
                &self.public_key,
                &proof::key_possession_message(binding),
                &self.signature,
            )
    }
}

/// The outcome of a join attempt.
pub(crate) enum JoinOutcome {
    Admitted(NodeId),
    Refused(String),
    /// The joiner was rejected by the rate limit, without a check of its proof.
    RateLimited,
}

/// A joiner that has proved that it knows the secret.
struct AuthenticatedJoiner<'a> {
    gate: &'a Arc<dyn JoinGate>,
    token: String,
    secret: Arc<[u8]>,
}

enum JoinRejection {
    Refused(HandshakeError),
    RateLimited(Duration),
}

impl From<HandshakeError> for JoinRejection {
    fn from(rejection: HandshakeError) -> Self {
        Self::Refused(rejection)
    }
}

/// Serves join attempts and limits the rate of failed ones.
pub(crate) struct JoinServer {
    pub gate: Option<Arc<dyn JoinGate>>,
    pub rate_limiter: JoinRateLimiter,
}

impl JoinServer {
    pub fn new(gate: Option<Arc<dyn JoinGate>>) -> Self {
        Self { gate, rate_limiter: JoinRateLimiter::default() }
    }

    /// Serves one join attempt. `first` is the joiner's first frame, and `from` is its remote address.
    pub async fn serve(
        &self,
        stream: &mut HandshakeStream<'_>,
        first: Frame,
        binding: &ChannelBinding,
        from: &str,
    ) -> Result<JoinOutcome, FrameError> {
        let AuthenticatedJoiner { gate, token, secret } = match self.authenticate(first, binding, from) {
            Ok(joiner) => joiner,
            Err(JoinRejection::Refused(rejection)) => return refuse(stream, rejection).await,
            Err(JoinRejection::RateLimited(retry_after)) => {
                let seconds = retry_after.as_millis().div_ceil(1_000);
                let message = format!(
                    "too many invalid join tokens were sent from this address; try again in {seconds} s"
                );
                refuse(stream, HandshakeError::RetryLater(message)).await?;
                return Ok(JoinOutcome::RateLimited);
            }
        };
        let proof = proof::make(&secret, Role::Member, binding);
        stream.send(&Frame::new(FrameKind::JoinProof, proof)).await?;
        let frame = stream.receive().await?;
        let signed = match codec::decode::<SignedJoinRequest>(&frame.body) {
            Ok(requested) if frame.kind == FrameKind::JoinRequest => requested,
            _ => {
                return refuse(stream, HandshakeError::Malformed("the join request is malformed".into()))
                    .await;
            }
        };
        if !signed.proves_key_possession(binding) {
            let words = "the join request is not signed with the key that it contains".into();
            return refuse(stream, HandshakeError::Certificate(words)).await;
        }
        let node = signed.node;
        let request = JoinRequest {
            node,
            description: signed.description,
            public_key: signed.public_key.into(),
            token: (token != SHARED).then(|| token.into()),
        };
        match gate.admit(request).await {
            Ok(admitted) => {
                stream.send(&Frame::new(FrameKind::Admitted, codec::encode(&admitted))).await?;
                Ok(JoinOutcome::Admitted(node))
            }
            Err(refusal) => refuse(stream, refusal).await,
        }
    }

    fn authenticate(
        &self,
        first: Frame,
        binding: &ChannelBinding,
        from: &str,
    ) -> Result<AuthenticatedJoiner<'_>, JoinRejection> {
        let gate = self
            .gate
            .as_ref()
            .ok_or_else(|| HandshakeError::Other("the called node does not accept join requests".into()))?;
        let JoinHello { token, proof } = JoinHello::decode(first.body)?;
        if let Some(retry_after) = self.rate_limiter.retry_after(from) {
            return Err(JoinRejection::RateLimited(retry_after));
        }
        let secret = if token.len() <= ID_BYTES_MAX { gate.secret(&token) } else { None };
        match secret.as_ref().filter(|secret| proof::verify(secret, Role::Joiner, binding, &proof)) {
            Some(secret) => Ok(AuthenticatedJoiner { gate, token, secret: secret.clone() }),
            None => {
                self.rate_limiter.record_failure(from);
                Err(HandshakeError::Other(invalid_token_message(&token, secret.is_some())).into())
            }
        }
    }
}

fn invalid_token_message(token: &str, known: bool) -> String {
    match (token, known) {
        (SHARED, true) => "the join secret does not match the shared secret of this fleet's nodes".into(),
        (SHARED, false) => {
            "the called node has no shared join secret (--join-token-file); configure one, or use a token \
             from 'lockstep node token'"
                .into()
        }
        (_, true) => "the join token's secret is wrong: check that the whole token was copied".into(),
        (_, false) => {
            "the join token is unknown, was already used, or has expired; create a new one with 'lockstep \
             node token'"
                .into()
        }
    }
}

pub(super) async fn refuse(
    stream: &mut HandshakeStream<'_>,
    rejection: HandshakeError,
) -> Result<JoinOutcome, FrameError> {
    let frame = Frame::new(FrameKind::Refused, rejection.message().to_owned()).with_detail(rejection.code());
    stream.send(&frame).await?;
    Ok(JoinOutcome::Refused(rejection.message().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::read;
    use crate::join::{AdmitFuture, Channel};
    use crate::pki::identity::NodeKey;

    const BINDING: ChannelBinding = [1; 32];
    const SECRET: &[u8] = b"a secret of the tests";

    fn signed_request(binding: &ChannelBinding) -> SignedJoinRequest {
        let description =
            NodeDescription { name: "new".into(), address: None, level: 2, version: "0.1.0".into() };
        let key = Some(Arc::new(NodeKey::generate().expect("a key")));
        let joiner = Joiner { node: NodeId(7), description, key, channel: Channel::Tls };
        SignedJoinRequest::new(&joiner, binding).expect("signed")
    }

    struct PanickingGate;

    impl JoinGate for PanickingGate {
        fn secret(&self, _: &str) -> Option<Arc<[u8]>> {
            Some(SECRET.into())
        }

        fn admit(&self, _: JoinRequest) -> AdmitFuture {
            panic!("a request with an invalid signature reached the gate")
        }
    }

    #[tokio::test]
    async fn a_join_must_be_signed_with_its_own_key_for_this_session() {
        let other_session = signed_request(&[2; 32]);
        let other_key =
            SignedJoinRequest { public_key: signed_request(&BINDING).public_key, ..signed_request(&BINDING) };
        let unsigned = SignedJoinRequest { signature: Vec::new(), ..signed_request(&BINDING) };
        let no_key = SignedJoinRequest { public_key: vec![4; 65], ..signed_request(&BINDING) };
        assert!(signed_request(&BINDING).proves_key_possession(&BINDING));
        for invalid in [other_session, other_key, unsigned, no_key] {
            let (mut near, far) = tokio::io::duplex(100_000);
            let mut far: runtime::stream::BoxedStream = Box::new(far);
            let sent = Frame::new(FrameKind::JoinRequest, codec::encode(&invalid));
            crate::frame::write(&mut near, &sent).await.expect("sent");
            let proof = proof::make(SECRET, Role::Joiner, &BINDING);
            let hello = JoinHello { token: "a".into(), proof }.encode();
            let server = JoinServer::new(Some(Arc::new(PanickingGate)));
            let first = Frame::new(FrameKind::JoinHello, hello);
            let outcome = server
                .serve(&mut HandshakeStream(&mut far), first, &BINDING, "b:1")
                .await
                .expect("the join attempt is served");
            assert!(matches!(outcome, JoinOutcome::Refused(message) if message.contains("is not signed")));
            assert_eq!(read(&mut near, 100).await.expect("a frame").kind, FrameKind::JoinProof);
            assert_eq!(read(&mut near, 100).await.expect("a frame").kind, FrameKind::Refused);
        }
    }
}
