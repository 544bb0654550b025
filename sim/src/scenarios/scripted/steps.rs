//! Steps for scripts that run under random faults, and so must repeat their requests.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::stage::Stage;
use crate::model::requests::ApiRequest;

/// The API path of the link from north to south, below its version.
pub const FORWARD: &str = "clusters/south/links/north-south";
/// The time limit of a step, which exceeds the slowest recovery from its faults.
pub const LIMIT: Duration = Duration::from_secs(170);
const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Stage {
    pub async fn start_operation(&self, link: &str, verb: &str, body: Option<Value>) -> Result<Value> {
        let target = format!("/lockstep/v1/{link}/operation:{verb}");
        let request = ApiRequest { body, ..ApiRequest::post(target, Value::Null) };
        eventually(&format!("'{verb}' is accepted"), async || self.call(request.clone()).await).await
    }

    pub async fn wait_ended(&self, link: &str, started: &Value, state: &str) -> Result<Value> {
        let row = eventually("the operation has ended", async || {
            let row = self.get(format!("/lockstep/v1/{link}/operation")).await?;
            let operation = &row["operation"];
            ensure!(
                operation["number"] == started["operation"]["number"] && operation["state"] != "RUNNING",
                "{row}"
            );
            Ok(row)
        })
        .await?;
        ensure!(row["operation"]["state"] == state, "the operation is not {state}: {row}");
        Ok(row)
    }

    pub async fn get(&self, target: String) -> Result<Value> {
        self.call(ApiRequest::get(target)).await
    }

    pub async fn call(&self, request: ApiRequest) -> Result<Value> {
        let (status, body) = self.send(request).await?;
        ensure!(status == 200, "the API returned {status}: {body}");
        Ok(body)
    }
}

/// Repeats `attempt` until it succeeds. After [`LIMIT`], returns its last error.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match attempt().await {
            Ok(found) => {
                tracing::info!("script: saw that {what}");
                return Ok(found);
            }
            Err(error) if Instant::now() >= deadline => bail!("waited {LIMIT:?} until {what}: {error:#}"),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
