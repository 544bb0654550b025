//! Injects faults into requests, per request type. A request can get another response, be delayed, or be
//! dropped before or after it takes effect.

use std::any::Any;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;

/// The sender, target broker, API key and version of a request.
#[derive(Debug, Clone)]
pub struct Caller {
    pub broker: i32,
    /// The number of the connection, unique within the cluster.
    pub connection: u64,
    pub client_id: String,
    pub api: ApiKey,
    pub version: i16,
}

/// The fault that an interceptor injects into a request.
pub enum Fault<R> {
    /// No fault. The request goes to the next interceptor, and then to the broker.
    Pass,
    /// The request has no effect and gets this response.
    Answer(R),
    /// The broker receives the request after this delay.
    Delay(Duration),
    /// The request has no effect, and the connection closes.
    Drop,
    /// The request takes effect, and the connection closes without a response.
    ApplyThenDrop,
    /// The connection closes at once, and the broker executes the request when the future completes. This
    /// models a request that was queued in the network or in the broker.
    DropThenApply(Late),
    /// The request takes effect, and the function rewrites its response.
    ApplyThenAnswer(Change<R>),
    /// The request takes effect, and the function rewrites its response to report the throttle time. The
    /// broker then mutes the connection for that time, as for a client over its quota (KIP-219).
    Throttle(Duration, Change<R>),
    /// Like `Throttle`, but the client sees the connection end after the response, or without one. The broker still
    /// executes the next request in its socket when the mute ends.
    ThrottleAndHangUp(Duration, Option<Change<R>>),
}

pub type Change<R> = Box<dyn FnOnce(R) -> R + Send>;

pub type Late = Pin<Box<dyn Future<Output = ()> + Send>>;

impl<R> Fault<R> {
    /// Returns a fault that closes the connection at once and executes the request after the delay `by`.
    pub fn drop_then_apply(by: Duration) -> Self {
        Self::DropThenApply(Box::pin(tokio::time::sleep(by)))
    }
}

type Interceptor<Q> = Box<dyn FnMut(&Caller, &Q) -> Fault<<Q as Request>::Response> + Send>;

/// The handle for removing an interceptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct InterceptorId(i16, u64);

#[derive(Default)]
pub struct Interceptors {
    by_key: Mutex<BTreeMap<InterceptorId, Box<dyn Any + Send>>>,
}

impl Interceptors {
    /// Registers `intercept` for all later requests of type `Q`. Interceptors run in the order in which they
    /// were added.
    pub fn add<Q: Request + 'static>(
        &self,
        intercept: impl FnMut(&Caller, &Q) -> Fault<Q::Response> + Send + 'static,
    ) -> InterceptorId {
        let mut by_key = self.by_key.lock().unwrap_or_else(PoisonError::into_inner);
        let last = by_key.keys().map(|InterceptorId(_, number)| *number).max();
        let id = InterceptorId(Q::KEY, last.map_or(0, |last| last + 1));
        let interceptor: Interceptor<Q> = Box::new(intercept);
        by_key.insert(id, Box::new(interceptor));
        id
    }

    pub fn remove(&self, id: InterceptorId) {
        self.by_key.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
    }

    pub(crate) fn fault_for<Q: Request + 'static>(&self, caller: &Caller, request: &Q) -> Fault<Q::Response> {
        let mut by_key = self.by_key.lock().unwrap_or_else(PoisonError::into_inner);
        let own = by_key.range_mut(InterceptorId(Q::KEY, 0)..=InterceptorId(Q::KEY, u64::MAX));
        for (_, interceptor) in own {
            let Some(intercept) = interceptor.downcast_mut::<Interceptor<Q>>() else { continue };
            match intercept(caller, request) {
                Fault::Pass => {}
                fault => return fault,
            }
        }
        Fault::Pass
    }
}
