//! The byte stream under every connection to a broker, a node or a relay.

use tokio::io::{AsyncRead, AsyncWrite};

/// Any byte stream that a connection can run over, such as TCP, TLS or a simulated network.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

pub type BoxedStream = Box<dyn ByteStream>;
