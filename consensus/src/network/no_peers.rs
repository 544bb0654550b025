//! The default transport, for a node without peers.

use std::future;
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;
use peers::{Call, CallError, CallFuture, Service};

/// A transport that fails every call with `NoAddress`.
pub(crate) struct NoTransport;

impl Call for NoTransport {
    fn call(&self, to: NodeId, _service: Service, _request: Bytes, _within: Duration) -> CallFuture {
        Box::pin(future::ready(Err(CallError::NoAddress(to))))
    }
}
