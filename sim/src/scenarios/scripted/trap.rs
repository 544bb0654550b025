//! Holds Lockstep's requests in a broker's queue for as long as a script wants. Lockstep sees the connection close.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::Result;
use broker::{Caller, Cluster, Fault, InterceptorId};
use kafka::config::CLIENT_ID_DEFAULT;
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::stage::{STEP_TIMEOUT, wait_for};

/// Catches requests of one type until it is dropped.
pub struct Trap<Q> {
    cluster: Cluster,
    interceptor: InterceptorId,
    caught: Arc<Mutex<VecDeque<HeldRequest<Q>>>>,
}

/// A request that the broker executes when it is released, and never if it is dropped.
pub struct HeldRequest<Q> {
    pub request: Q,
    release: oneshot::Sender<()>,
}

impl<Q: Request + Clone + Send + 'static> Trap<Q> {
    /// Catches every request.
    pub fn all(cluster: &Cluster) -> Self {
        Self::install(cluster, |_| true)
    }

    /// Catches the first request that matches. Its retry passes.
    pub fn first(cluster: &Cluster, matches: impl Fn(&Q) -> bool + Send + 'static) -> Self {
        let mut is_set = true;
        Self::install(cluster, move |request| matches(request) && std::mem::take(&mut is_set))
    }

    fn install(cluster: &Cluster, mut catches: impl FnMut(&Q) -> bool + Send + 'static) -> Self {
        let caught = Arc::new(Mutex::new(VecDeque::new()));
        let queue = caught.clone();
        let interceptor = cluster.interceptors().add(move |caller: &Caller, request: &Q| {
            if !caller.client_id.starts_with(CLIENT_ID_DEFAULT) || !catches(request) {
                return Fault::Pass;
            }
            tracing::info!("script: holds a {:?} request", caller.api);
            let (release, released) = oneshot::channel();
            let held = HeldRequest { request: request.clone(), release };
            queue.lock().push_back(held);
            Fault::DropThenApply(Box::pin(async move {
                if released.await.is_err() {
                    std::future::pending::<()>().await;
                }
            }))
        });
        Self { cluster: cluster.clone(), interceptor, caught }
    }

    /// Waits for the next request that is caught.
    pub async fn next(&self) -> Result<HeldRequest<Q>> {
        wait_for("a request to hold", STEP_TIMEOUT, || self.pop()).await
    }

    /// Removes the trap and returns the requests that `next` has not returned.
    pub fn into_rest(self) -> Vec<HeldRequest<Q>> {
        std::iter::from_fn(|| self.pop()).collect()
    }

    fn pop(&self) -> Option<HeldRequest<Q>> {
        self.caught.lock().pop_front()
    }
}

impl<Q> Drop for Trap<Q> {
    fn drop(&mut self) {
        self.cluster.interceptors().remove(self.interceptor);
    }
}

impl<Q> HeldRequest<Q> {
    /// Lets the broker execute the request in its next step.
    pub fn release(self) -> Result<()> {
        tracing::info!("script: releases a request");
        self.release.send(()).map_err(|()| anyhow::anyhow!("the broker has lost the held request"))
    }
}
