//! Reads the validity period of a certificate (RFC 5280 section 4.1), which rustls does not expose.

use rustls::pki_types::CertificateDer;
use x509_parser::parse_x509_certificate;

/// The validity period of a certificate, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before_ms: i64,
    pub not_after_ms: i64,
}

impl Validity {
    /// Returns the validity period, or `None` if the bytes are not an X.509 certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        let period = parsed.validity();
        Some(Self {
            not_before_ms: period.not_before.timestamp() * 1_000,
            not_after_ms: period.not_after.timestamp() * 1_000,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn certificate(not_before: (i32, u8, u8), not_after: (i32, u8, u8)) -> CertificateDer<'static> {
        let mut params = rcgen::CertificateParams::new(vec!["a".into()]).expect("a name");
        params.not_before = rcgen::date_time_ymd(not_before.0, not_before.1, not_before.2);
        params.not_after = rcgen::date_time_ymd(not_after.0, not_after.1, not_after.2);
        let key = rcgen::KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("a certificate").der().clone()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn dates_round_trip(
            first in (1950..2200i32, 1..=12u8, 1..=28u8),
            last in (1950..2200i32, 1..=12u8, 1..=28u8),
        ) {
            let ms = |(year, month, day)| rcgen::date_time_ymd(year, month, day).unix_timestamp() * 1_000;
            let read = Validity::of(&certificate(first, last)).expect("a certificate");
            prop_assert_eq!(read, Validity { not_before_ms: ms(first), not_after_ms: ms(last) });
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = Validity::of(&CertificateDer::from(bytes));
        }
    }

    #[test]
    fn dates_at_the_limits_of_each_encoding_are_read() {
        let ms = |(year, month, day)| rcgen::date_time_ymd(year, month, day).unix_timestamp() * 1_000;
        for (first, last) in [
            ((1, 1, 1), (9999, 12, 31)),
            ((1949, 12, 31), (1950, 1, 1)),
            ((1968, 2, 29), (2000, 2, 29)),
            ((1969, 12, 31), (1970, 1, 1)),
            ((2049, 12, 31), (2050, 1, 1)),
        ] {
            let expected = Validity { not_before_ms: ms(first), not_after_ms: ms(last) };
            assert_eq!(Validity::of(&certificate(first, last)), Some(expected), "{first:?} to {last:?}");
        }
    }

    #[test]
    fn a_certificate_with_an_overlong_serial_number_is_read() {
        let mut params = rcgen::CertificateParams::new(vec!["a".into()]).expect("a name");
        params.serial_number = Some(vec![0x7f; 32].into());
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(1_900_000_123);
        let signed = params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("a certificate");
        assert_eq!(Validity::of(signed.der()).map(|read| read.not_after_ms), Some(1_900_000_123_000));
    }

    #[test]
    fn a_truncated_or_corrupted_certificate_never_panics() {
        let whole = certificate((2024, 2, 28), (2051, 3, 1)).to_vec();
        for length in 0..whole.len() {
            let _ = Validity::of(&CertificateDer::from(&whole[..length]));
            let mut changed = whole.clone();
            changed[length] ^= 0xff;
            let _ = Validity::of(&CertificateDer::from(changed));
        }
    }
}
