//! Lets concurrent callers share a request.

use std::sync::Arc;

use runtime::batch::{Batched, Reply};

use super::{Connection, Gate};
use crate::error::Error;

/// Returns a gate that is open while all of these gates are open.
pub fn all_open(gates: impl IntoIterator<Item = Gate>) -> Gate {
    let gates: Vec<Gate> = gates.into_iter().collect();
    Arc::new(move || gates.iter().all(|gate| gate()))
}

/// Returns the response to a batch, or the error of the whole request.
pub(crate) fn shared_response<T>(
    reply: Option<(Arc<SharedResult<T>>, usize)>,
    address: impl FnOnce() -> String,
) -> SharedResult<T> {
    let aborted = || Error::Closed { address: address(), reason: "the request was aborted".into() };
    Arc::unwrap_or_clone(reply.ok_or_else(aborted)?.0)
}

/// A response from which each caller picks its own part.
pub(crate) type SharedResult<T> = Result<Arc<T>, Error>;

impl Connection {
    /// Calls `send` with `request` and the concurrent requests of the same type.
    pub(crate) async fn batched<R, T, F>(&self, request: R, send: fn(Self, Vec<R>) -> F) -> SharedResult<T>
    where
        R: Batched<Response = SharedResult<T>>,
        F: Future<Output = SharedResult<T>> + Send + 'static,
    {
        let connection = self.clone();
        let reply: Option<Reply<R>> =
            self.shared.batcher.join(request, move |batch| send(connection, batch)).await;
        shared_response(reply, || self.address().to_owned())
    }

    /// Works like [`Self::batched`] for a write. `send` must use [`all_open`]. If the gate of another caller has held
    /// the batch back, the request is sent alone.
    pub(crate) async fn batched_write<R, T, F>(
        &self,
        request: R,
        send: fn(Self, Vec<R>) -> F,
    ) -> SharedResult<T>
    where
        R: Batched<Response = SharedResult<T>> + Clone,
        F: Future<Output = SharedResult<T>> + Send + 'static,
    {
        match self.batched(request.clone(), send).await {
            Err(Error::NotSent { .. }) => Box::pin(send(self.clone(), vec![request])).await,
            result => result,
        }
    }
}
