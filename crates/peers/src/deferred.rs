//! Forwards calls to a transport that is created later. Consensus opens first, because the transport needs
//! its stored state. Until the transport is set, every call fails immediately with `NoAddress`.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::{Call, CallError, CallFuture, Service, Transport};
use bytes::Bytes;
use catalog::NodeId;

#[derive(Clone, Default)]
pub struct DeferredTransport(Arc<OnceLock<Transport>>);

impl DeferredTransport {
    /// Sets the transport. Only the first call has an effect.
    pub fn set(&self, transport: Transport) {
        let _ = self.0.set(transport);
    }
}

impl Call for DeferredTransport {
    fn call(&self, to: NodeId, service: Service, request: Bytes, within: Duration) -> CallFuture {
        match self.0.get() {
            Some(transport) => transport.call(to, service, request, within),
            None => Box::pin(std::future::ready(Err(CallError::NoAddress(to)))),
        }
    }

    fn members(&self) -> Vec<NodeId> {
        self.0.get().map(Call::members).unwrap_or_default()
    }
}
