//! Tests of TLS, SASL and missing permissions.

pub(crate) mod api_keys;
pub(crate) mod api_security;
pub(crate) mod client_files;
pub(crate) mod cloud_logins;
pub(crate) mod doctor;
pub(crate) mod kerberos;
pub(crate) mod key_stores;
pub(crate) mod oauth;
pub(crate) mod permissions;
pub(crate) mod security;
mod single_sign_on;
pub(crate) mod stored_secrets;
