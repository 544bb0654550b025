//! Reads source and mirror topics without any Lockstep code, and compares them.

#[cfg(feature = "witness")]
pub mod cleaned;
#[cfg(feature = "witness")]
pub mod compare;
#[cfg(feature = "witness")]
pub mod image;
#[cfg(feature = "witness")]
pub mod settled;
#[cfg(feature = "witness")]
pub mod stopped;
pub mod wire;
