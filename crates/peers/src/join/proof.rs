//! Creates and verifies the proofs with which a joiner and a member show that they know the join secret.

use ring::hmac;

/// Keying material that only the two ends of a TLS session know. A man in the middle cannot make it equal for
/// two sessions.
pub type ChannelBinding = [u8; 32];

/// The TLS exporter label. It uses the `EXPORTER` prefix from RFC 5705.
pub(crate) const EXPORTER_LABEL: &[u8] = b"EXPORTER-lockstep-join-1";

/// The side that creates a proof. Each side uses a different label, so a proof cannot be reflected to its
/// sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Joiner,
    Member,
    /// A called node that has no fleet.
    Waiting,
}

impl Role {
    fn label(self) -> &'static [u8] {
        match self {
            Self::Joiner => b"lockstep join 1: joiner",
            Self::Member => b"lockstep join 1: member",
            Self::Waiting => b"lockstep join 1: waiting",
        }
    }
}

pub(crate) fn make(secret: &[u8], role: Role, binding: &ChannelBinding) -> Vec<u8> {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
    context.update(role.label());
    context.update(binding);
    context.sign().as_ref().to_vec()
}

/// Verifies a proof in constant time.
pub(crate) fn verify(secret: &[u8], role: Role, binding: &ChannelBinding, proof: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hmac::verify(&key, &[role.label(), binding].concat(), proof).is_ok()
}

/// Returns the message that a joiner signs to prove that it holds the private key for its public key.
pub(crate) fn key_possession_message(binding: &ChannelBinding) -> Vec<u8> {
    [b"lockstep join 1: key".as_slice(), binding].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_valid_only_for_its_secret_role_and_session() {
        let proof = make(b"secret", Role::Joiner, &[1; 32]);
        assert!(verify(b"secret", Role::Joiner, &[1; 32], &proof));
        assert!(!verify(b"secreT", Role::Joiner, &[1; 32], &proof));
        assert!(!verify(b"secret", Role::Member, &[1; 32], &proof), "reflected");
        assert!(!verify(b"secret", Role::Joiner, &[2; 32], &proof), "relayed");
        assert!(!verify(b"secret", Role::Joiner, &[1; 32], &proof[..16]), "truncated");
        assert!(!verify(b"secret", Role::Joiner, &[1; 32], b""));
    }
}
