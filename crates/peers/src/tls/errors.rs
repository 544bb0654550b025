//! Describes TLS failures between nodes for the operator.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Returns a description if the stream failed because one node rejected the other's certificate. In TLS 1.3
/// the server reports this only after the client has finished its handshake.
pub(crate) fn certificate_problem(error: &std::io::Error) -> Option<String> {
    match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(error) => Some(describe_certificate_error(error)),
        Error::AlertReceived(alert) => describe_alert(*alert),
        _ => None,
    }
}

/// Returns true if the peer disconnected.
pub(crate) fn is_disconnect(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

pub(crate) fn describe(error: &std::io::Error) -> String {
    if let Some(message) = certificate_problem(error) {
        return message;
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        )) => "the peer's data is not TLS: check that this is a node's peer address".into(),
        Some(other) => other.to_string(),
        None => error.to_string(),
    }
}

fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the peer's certificate is not signed by an authority that this node trusts: check that the \
             peer belongs to this fleet"
                .into()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the peer's certificate has expired: check the clocks of both nodes".into()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the peer's certificate is not valid yet: check the clocks of both nodes".into()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the peer's certificate has the wrong key usage: a node certificate must allow both server and \
             client authentication"
                .into()
        }
        other => format!("the peer's certificate was rejected: {other}"),
    }
}

fn describe_alert(alert: AlertDescription) -> Option<String> {
    match alert {
        AlertDescription::CertificateExpired => {
            Some("the peer reports that this node's certificate has expired or is not valid yet".into())
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => Some(
            "the peer does not trust the authority that signed this node's certificate: check that \
                 both nodes belong to the same fleet"
                .into(),
        ),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRequired
        | AlertDescription::AccessDenied => {
            Some(format!("the peer rejected this node's certificate ({alert:?})"))
        }
        _ => None,
    }
}
