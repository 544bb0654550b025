//! Tests of TLS, SASL and missing permissions.

pub(crate) mod permissions;
pub(crate) mod security;
