//! Explains why a TLS connection to a node failed.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Returns the cause and the next step if the TLS handshake failed. The node has then not seen the request.
pub fn explain(error: &ureq::Error) -> Option<(String, &'static str)> {
    let error: &Error = match error {
        ureq::Error::Rustls(error) => error,
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref::<Error>()?,
        _ => return None,
    };
    let (cause, hint) = match error {
        Error::InvalidCertificate(cause) => return Some(explain_certificate(cause)),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => (
            "the address does not serve TLS",
            "use http:// in the URL, or start the node with --tls-cert and --tls-key",
        ),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            ("the node requires a client certificate", "set --client-cert and --client-key")
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::DecryptError,
        ) => (
            "the node rejected the client certificate",
            "--client-cert must be unexpired, allow client authentication, and be signed by an authority in \
             the node's --tls-client-ca",
        ),
        _ => return None,
    };
    Some((cause.to_owned(), hint))
}

fn explain_certificate(cause: &CertificateError) -> (String, &'static str) {
    let hint = match cause {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            return (
                "the node's certificate is signed by an unknown authority".to_owned(),
                "name the authority's PEM certificate with --ca-file or LOCKSTEP_CA_FILE",
            );
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "use a host in --url that the certificate lists as a subject alternative name"
        }
        // rustls has no variant for this error of its certificate library.
        CertificateError::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            "the node uses an authority's certificate as its own. Give the node a certificate with \
             basicConstraints=CA:FALSE"
        }
        _ => "check this machine's clock, and replace the file in the node's --tls-cert",
    };
    (format!("the node's certificate is not valid: {cause}"), hint)
}
