//! Hands librdkafka an OAUTHBEARER token with SASL extensions, for `lockstep verify`.
//!
//! The token callback of the `rdkafka` crate cannot pass extensions, which Confluent Cloud requires. This crate
//! makes the one call into C that can, so that the crate `verify` can forbid unsafe code.

#![cfg(feature = "librdkafka")]

use std::ffi::{CStr, CString, c_char};

use rdkafka::bindings::rd_kafka_oauthbearer_set_token;
use rdkafka::client::{Client, ClientContext};
use rdkafka::types::RDKafkaRespErr;

const ERROR_BYTES: usize = 512;
/// librdkafka converts the expiry to microseconds without checking for an overflow.
const EXPIRY_MS_MAX: i64 = i64::MAX / 2000;

/// Sets the token with which `client` authenticates from now on. The expiry is a Unix time.
///
/// # Errors
/// Returns the reason if librdkafka rejects the token or an extension. The reason never contains the token.
pub fn set<C: ClientContext>(
    client: &Client<C>,
    token: &[u8],
    principal: &str,
    expires_at_ms: i64,
    extensions: &[(String, String)],
) -> Result<(), String> {
    // librdkafka's own message for such a token would quote it.
    if !token.iter().all(u8::is_ascii_graphic) {
        return Err("the token contains a character that is not printable ASCII".to_owned());
    }
    let (token, principal) = (c_string(token)?, c_string(principal.as_bytes())?);
    let texts = extensions.iter().flat_map(|(name, value)| [name, value]);
    let texts = texts.map(|text| c_string(text.as_bytes())).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<*const c_char> = texts.iter().map(|text| text.as_ptr()).collect();
    let mut error = [0u8; ERROR_BYTES];
    #[expect(unsafe_code, reason = "the rdkafka crate has no safe form of this call")]
    // SAFETY: The handle is valid while `client` is borrowed, and the function locks the state that it changes.
    // All strings end in NUL and outlive the call, and librdkafka keeps only copies. It reads `pointers.len()`
    // pointers, and writes at most `error.len()` bytes.
    let code = unsafe {
        rd_kafka_oauthbearer_set_token(
            client.native_ptr(),
            token.as_ptr(),
            expires_at_ms.clamp(0, EXPIRY_MS_MAX),
            principal.as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            error.as_mut_ptr().cast(),
            error.len(),
        )
    };
    if code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Ok(());
    }
    Err(CStr::from_bytes_until_nul(&error).unwrap_or_default().to_string_lossy().into_owned())
}

fn c_string(bytes: &[u8]) -> Result<CString, String> {
    CString::new(bytes).map_err(|_| "the principal or an extension contains a NUL character".to_owned())
}

#[cfg(test)]
mod tests {
    use rdkafka::ClientConfig;
    use rdkafka::consumer::{BaseConsumer, Consumer};

    use super::*;

    #[test]
    fn librdkafka_receives_the_token_and_its_extensions() {
        // Without bootstrap servers, the consumer connects to nothing.
        let consumer: BaseConsumer = ClientConfig::new()
            .set("security.protocol", "sasl_plaintext")
            .set("sasl.mechanism", "OAUTHBEARER")
            .create()
            .unwrap();
        let with = |token: &str, expires_at_ms: i64, name: &str| {
            let extensions = [("pool".to_owned(), "1".to_owned()), (name.to_owned(), "2".to_owned())];
            set(consumer.client(), token.as_bytes(), "mirror", expires_at_ms, &extensions)
        };
        assert_eq!(with("a.b.c", i64::MAX, "cluster"), Ok(()));
        assert!(with("a.b.c", i64::MAX, "auth").unwrap_err().contains("reserved `auth`"));
        assert!(with("a.b.c", 1, "cluster").unwrap_err().contains("unexpired"));
        assert!(!with("dummy\u{1}", i64::MAX, "cluster").unwrap_err().contains("dummy"));
    }
}
