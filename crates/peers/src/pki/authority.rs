//! The fleet's own certificate authority. It is created with the fleet and every member holds it (ADR 6), so
//! any member can admit a node and renew its own certificate.
//!
//! This module reads no clock. The caller passes the current time.

use std::sync::Arc;
use std::time::Duration;

use catalog::NodeId;
use catalog::fleet::{Authority, FleetId};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType, SerialNumber, SignatureAlgorithm,
};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::CertificateDer;

use crate::pki::names;
use crate::pki::validity::Validity;
use crate::tls::trust;

/// The lifetime of an authority. It outlasts a fleet, so an authority is replaced only at an operator's
/// request.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3_650 * 24 * 60 * 60);

/// The lifetime of a node certificate. Automatic renewal starts after two thirds of it, which leaves a month
/// to notice a failing renewal.
const NODE_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// How long before its creation a certificate becomes valid, to allow for clocks that are behind.
const BACKDATED: Duration = Duration::from_secs(2 * 60 * 60);

/// The length of a serial number, which is a truncated hash. RFC 5280 allows 20 bytes.
const SERIAL_BYTES: usize = 16;

/// The length of an uncompressed P-256 point.
pub(crate) const PUBLIC_KEY_BYTES: usize = 65;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("the fleet has no certificate authority")]
    NoAuthority,
    #[error("the node's public key is not valid")]
    PublicKey,
    #[error("cannot create a certificate: {0}")]
    Generation(String),
    #[error("{what} cannot be used: {why}")]
    Unusable { what: String, why: String },
}

impl From<rcgen::Error> for CertificateError {
    fn from(error: rcgen::Error) -> Self {
        Self::Generation(error.to_string())
    }
}

/// Creates a new authority for the fleet.
///
/// # Errors
/// Returns [`CertificateError::Generation`] if the system provides no random bytes.
pub fn create(fleet: &FleetId, now_ms: i64) -> Result<Authority, CertificateError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = authority_params(fleet);
    set_validity(&mut params, now_ms, AUTHORITY_LIFETIME);
    let certificate = params.self_signed(&key)?;
    Ok(Authority { certificate: certificate.der().as_ref().into(), key: key.serialized_der().into() })
}

/// Returns a certificate for the node, signed by the last of the fleet's authorities.
///
/// # Errors
/// Returns a [`CertificateError`] if there is no authority, the public key is invalid, or signing fails.
pub fn sign(
    authorities: &[Authority],
    fleet: &FleetId,
    node: NodeId,
    public_key: &[u8],
    now_ms: i64,
) -> Result<Arc<[u8]>, CertificateError> {
    let authority = authorities.last().ok_or(CertificateError::NoAuthority)?;
    let key = KeyPair::try_from(&*authority.key)?;
    let issuer = Issuer::new(authority_params(fleet), key);
    let public_key = PublicKey::parse(public_key)?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, format!("Lockstep node {node}"));
    params.subject_alt_names.push(SanType::URI(Ia5String::try_from(names::uri(fleet, node))?));
    params.key_usages.push(KeyUsagePurpose::DigitalSignature);
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    params.serial_number = Some(serial_number(&public_key.0, now_ms));
    set_validity(&mut params, now_ms, NODE_CERTIFICATE_LIFETIME);
    Ok(params.signed_by(&public_key, &issuer)?.der().as_ref().into())
}

/// Returns true if a node's certificate must be renewed: two thirds of its lifetime have passed, or the
/// current authority did not sign it.
pub fn renewal_is_due(certificate: &CertificateDer<'_>, authorities: &[Authority], now_ms: i64) -> bool {
    let Some(Validity { not_before_ms, not_after_ms }) = Validity::of(certificate) else { return true };
    let lifetime_ms = not_after_ms.saturating_sub(not_before_ms);
    now_ms.saturating_sub(not_before_ms) >= lifetime_ms / 3 * 2
        || authorities.last().is_some_and(|authority| !has_signed(&authority.certificate, certificate))
}

/// Returns true if the authority signed the certificate.
pub fn has_signed(authority: &[u8], certificate: &CertificateDer<'_>) -> bool {
    let authority = CertificateDer::from(authority);
    let not_before = |certificate| Validity::of(certificate).map(|validity| validity.not_before_ms);
    let Some((authority_start, certificate_start)) = not_before(&authority).zip(not_before(certificate))
    else {
        return false;
    };
    // Verify at a time when both certificates are valid, even if the signer's clock was behind.
    trust::is_signed_by(&authority, certificate, authority_start.max(certificate_start))
}

/// Returns the id of an authority: the SHA-256 hash of its certificate, in hexadecimal.
pub fn fingerprint(certificate: &[u8]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, certificate);
    hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the parameters that all authorities of a fleet share. The issuer name can therefore be rebuilt
/// without parsing the authority's certificate.
fn authority_params(fleet: &FleetId) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, format!("Lockstep fleet {fleet}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn set_validity(params: &mut CertificateParams, now_ms: i64, lifetime: Duration) {
    let since_1970 = Duration::from_millis(u64::try_from(now_ms).unwrap_or(0));
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_1970.saturating_sub(BACKDATED);
    params.not_after = epoch + since_1970 + lifetime;
}

/// Returns a serial number derived from the key and the time, so that it is unique even when a renewed
/// certificate has the same key.
fn serial_number(public_key: &[u8], now_ms: i64) -> SerialNumber {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    hash.update(public_key);
    hash.update(&now_ms.to_be_bytes());
    let mut serial = hash.finish().as_ref()[..SERIAL_BYTES].to_vec();
    serial[0] &= 0x7f;
    SerialNumber::from(serial)
}

struct PublicKey([u8; PUBLIC_KEY_BYTES]);

impl PublicKey {
    fn parse(bytes: &[u8]) -> Result<Self, CertificateError> {
        let key = <[u8; PUBLIC_KEY_BYTES]>::try_from(bytes).map_err(|_| CertificateError::PublicKey)?;
        Ok(Self(key))
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

/// Returns true if `public_key` is a valid key and its owner signed the message.
pub(crate) fn is_signed(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public_key).verify(message, signature).is_ok()
}
