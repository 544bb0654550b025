//! Turns TLS failures into messages that help the user to fix the cluster's configuration.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Returns the reason why a handshake failed.
pub fn describe_handshake_error(error: &std::io::Error) -> String {
    if let Some(reason) = describe_stream_error(error) {
        return reason;
    }
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof
        | std::io::ErrorKind::ConnectionReset
        | std::io::ErrorKind::BrokenPipe => {
            "the peer closed the connection during the handshake; the listener may not use TLS (see \
             security.protocol)"
                .into()
        }
        _ => error.to_string(),
    }
}

/// Returns the reason for an I/O error if TLS caused it. With TLS 1.3, a broker reports that it rejects the
/// client certificate only after the handshake.
pub fn describe_stream_error(error: &std::io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref::<Error>().map(describe)
}

/// Returns an error message if the first bytes of a response belong to another protocol.
pub fn detect_other_protocol(first: [u8; 4]) -> Option<&'static str> {
    match &first {
        // A TLS alert record with major version 3.
        [0x15, 0x03, ..] => Some("this listener uses TLS; set security.protocol to SSL or SASL_SSL"),
        b"HTTP" => Some("this is an HTTP server, not a Kafka broker"),
        b"SSH-" => Some("this is an SSH server, not a Kafka broker"),
        _ => None,
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => certificate(error),
        Error::AlertReceived(alert) => alert_received(*alert),
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => {
            "the peer's response is not TLS; check that this is a TLS listener (see security.protocol)".into()
        }
        Error::PeerIncompatible(why) => {
            format!(
                "the broker and the client have no TLS parameters in common ({why:?}); TLS 1.2 or 1.3 is \
                 required, and ssl.enabled.protocols must allow the broker's version"
            )
        }
        other => other.to_string(),
    }
}

fn certificate(error: &CertificateError) -> String {
    let text = format!("{error:?}");
    match error {
        CertificateError::UnknownIssuer => {
            "the broker's certificate is not signed by a trusted CA; ssl.truststore.certificates (or \
             .location) must contain the CA that signed it"
                .into()
        }
        CertificateError::BadSignature => {
            "the broker's certificate is not signed by the trusted CA, but by another CA with the same \
             name; ssl.truststore.certificates (or .location) must contain the CA that signed it"
                .into()
        }
        CertificateError::NotValidForNameContext { expected, presented } if presented.is_empty() => format!(
            "the broker's certificate has no subjectAltName, so it is not valid for '{}'; reissue it with \
             a subjectAltName, or set ssl.endpoint.identification.algorithm=none",
            expected.to_str()
        ),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "the broker's certificate is for {}, not for '{}'; connect with a name in the certificate, \
             reissue it for this name, or set ssl.endpoint.identification.algorithm=none",
            names(presented),
            expected.to_str()
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            format!("a certificate of the broker expired{}", age(error))
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            format!("a certificate of the broker is not valid yet{}; check this node's clock", age(error))
        }
        _ if text.contains("UnsupportedCertVersion") => {
            "the broker's certificate uses X.509 version 1, which is not supported; reissue it as version \
             3 with a subjectAltName"
                .into()
        }
        _ if text.contains("CaUsedAsEndEntity") => {
            "the broker presents a CA certificate (basicConstraints CA:TRUE) as its own, which is not \
             accepted; issue a server certificate for the broker"
                .into()
        }
        other => format!("the broker's certificate was rejected: {other}"),
    }
}

/// Formats the names in a certificate, which webpki reports as `DnsName("host")` and `IpAddress(address)`.
fn names(presented: &[String]) -> String {
    let bare = |name: &String| {
        let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')')).unwrap_or(name);
        inner.trim_matches('"').to_owned()
    };
    presented.iter().map(bare).collect::<Vec<_>>().join(", ")
}

fn age(error: &CertificateError) -> String {
    let hours = |from: rustls::pki_types::UnixTime, to: rustls::pki_types::UnixTime| {
        to.as_secs().saturating_sub(from.as_secs()).div_ceil(3600)
    };
    match error {
        CertificateError::ExpiredContext { time, not_after } => {
            format!(" {} hours ago", hours(*not_after, *time))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            format!(" (it becomes valid in {} hours)", hours(*time, *not_before))
        }
        _ => String::new(),
    }
}

fn alert_received(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => {
            "the broker requires a client certificate; set ssl.keystore.location, or \
             ssl.keystore.certificate.chain and ssl.keystore.key"
                .into()
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnknownCA
        | AlertDescription::AccessDenied => format!(
            "the broker rejected the client certificate, or requires one and received none ({alert:?}); \
             see ssl.keystore.location or ssl.keystore.certificate.chain"
        ),
        AlertDescription::UnrecognisedName => {
            "the broker does not serve this host name (UnrecognisedName)".into()
        }
        AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion => {
            format!(
                "the broker and the client have no TLS parameters in common ({alert:?}); TLS 1.2 or 1.3 is \
                 required, and ssl.enabled.protocols must allow the broker's version"
            )
        }
        other => format!("the broker closed the TLS connection with the alert {other:?}"),
    }
}
