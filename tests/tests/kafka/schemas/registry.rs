//! A test's view of a schema registry. A real registry sits behind the same loopback server as the in-memory one, so
//! the same faults apply to both.

use std::collections::BTreeMap;
use std::env;
use std::fs::File;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_registry::{Flavor, Registry, Request, Response, Server, encode};

const REAL_REGISTRIES: [&str; 2] = ["LOCKSTEP_TEST_SOURCE_REGISTRY", "LOCKSTEP_TEST_DESTINATION_REGISTRY"];
const REQUEST_LIMIT: Duration = Duration::from_secs(60);
/// The number of versions that [`TestRegistry::seed`] registers.
pub const SEEDED_VERSIONS: u64 = 4;

pub struct TestRegistry {
    pub server: Server,
    /// The lock on a real registry that was empty before the test, and is emptied after it.
    borrowed: Option<File>,
}

impl TestRegistry {
    /// Returns the source's and the destination's registry, which are in memory unless a variable names them.
    pub fn pair() -> Result<(TestRegistry, TestRegistry)> {
        let [source, destination] = REAL_REGISTRIES.map(|variable| {
            let Ok(url) = env::var(variable) else { return TestRegistry::in_memory(Flavor::Confluent) };
            let lock = File::create(env::temp_dir().join(format!("{variable}.lock")))?;
            TestRegistry::borrow_empty(url, lock).context(variable)
        });
        Ok((source?, destination?))
    }

    fn borrow_empty(url: String, lock: File) -> Result<TestRegistry> {
        lock.lock()?;
        let mut registry = TestRegistry::at(url)?;
        let subjects = registry.subjects()?;
        ensure!(subjects.is_empty(), "the registry must be empty, and it has {subjects:?}");
        registry.borrowed = Some(lock);
        Ok(registry)
    }

    pub fn in_memory(flavor: Flavor) -> Result<TestRegistry> {
        Ok(TestRegistry { server: Server::start(Registry::new(flavor))?, borrowed: None })
    }

    pub fn at(url: String) -> Result<TestRegistry> {
        let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
        let agent = config.timeout_global(Some(REQUEST_LIMIT)).build().new_agent();
        let forward = move |request: &Request| -> Result<Response> {
            let head = ureq::http::Request::builder()
                .method(request.method.as_str())
                .uri(format!("{}{}", url.trim_end_matches('/'), request.path_and_query))
                .header("Content-Type", "application/vnd.schemaregistry.v1+json");
            let mut response = match request.body.as_slice() {
                [] => agent.run(head.body(())?)?,
                body => agent.run(head.body(body)?)?,
            };
            Ok(Response::new(response.status().as_u16(), response.body_mut().read_to_string()?))
        };
        let server = Server::with_backend(move |request| {
            forward(request).unwrap_or_else(|error| Response::new(502, format!("{error:#}")))
        })?;
        Ok(TestRegistry { server, borrowed: None })
    }

    /// Returns the flag that gives a cluster this registry.
    pub fn flag(&self) -> String {
        format!("--config=schema.registry.url={}", self.server.url())
    }

    /// Closes every connection that sends a request, until the hook is cleared. The test's own calls still work.
    pub fn disconnect(&self) {
        self.server.set_hook(|_, _| None);
    }

    pub fn send(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value> {
        let response =
            self.server.call(method, path, body.map(|body| body.to_string()).unwrap_or_default().as_bytes());
        ensure!(response.status == 200, "{method} {path}: {response:?}");
        Ok(serde_json::from_str(&response.body)?)
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, None)
    }

    /// Registers an Avro record with one field as a producer does, and returns its id.
    pub fn register(&self, subject: &str, field: &str) -> Result<i64> {
        self.register_body(subject, avro(field))
    }

    pub fn register_body(&self, subject: &str, body: Value) -> Result<i64> {
        let registered = self.send("POST", &format!("/subjects/{}/versions", encode(subject)), Some(body))?;
        registered["id"].as_i64().context("the response has no id")
    }

    pub fn set_level(&self, subject: &str, level: &str) -> Result<()> {
        self.send("PUT", &format!("/config/{}", encode(subject)), Some(json!({ "compatibility": level })))
            .map(drop)
    }

    /// Registers a soft-deleted version, a compatibility level, and a reference to a subject that needs encoding.
    /// Returns the highest id.
    pub fn seed(&self) -> Result<i64> {
        // A destination that gave out ids of its own would not skip this one.
        self.register("gone", "gone")?;
        self.send("DELETE", "/subjects/gone", None)?;
        self.send("DELETE", "/subjects/gone?permanent=true", None)?;

        self.register("orders-value", "first")?;
        self.register("orders-value", "second")?;
        self.set_level("orders-value", "FULL")?;
        self.send("DELETE", "/subjects/orders-value/versions/1", None)?;
        self.register("shop/order ü", "shared")?;
        let schema = r#"{"type":"record","name":"Bill","fields":[{"name":"order","type":"Order"}]}"#;
        let reference = json!({ "name": "Order", "subject": "shop/order ü", "version": 1 });
        self.register_body("bills-value", json!({ "schema": schema, "references": [reference] }))
    }

    /// Returns the subjects of all contexts, including soft-deleted ones.
    pub fn subjects(&self) -> Result<Vec<String>> {
        Ok(serde_json::from_value(self.get("/subjects?deleted=true")?)?)
    }

    /// Returns the versions of the context with this prefix, such as `:.east:`, without Lockstep's own subjects.
    /// Each schema is read by its id, as a consumer reads it.
    pub fn versions(&self, prefix: &str) -> Result<BTreeMap<String, Value>> {
        let mut found = BTreeMap::new();
        for qualified in self.subjects()? {
            let subject = qualified.strip_prefix(prefix);
            let Some(subject) =
                subject.filter(|name| !name.starts_with(":.") && !name.starts_with("__lockstep"))
            else {
                continue;
            };
            let encoded = encode(&qualified);
            let path = format!("/subjects/{encoded}/versions");
            let live = self.get(&path).unwrap_or_default();
            let config = self.get(&format!("/config/{encoded}")).unwrap_or_default();
            for number in
                self.get(&format!("{path}?deleted=true"))?.as_array().context("a list of versions")?
            {
                let version = self.get(&format!("{path}/{number}?deleted=true"))?;
                let by_id = self.get(&format!("/schemas/ids/{}?subject={encoded}", version["id"]))?;
                let text = by_id["schema"].as_str().context("a schema")?;
                let without_spaces = |_| json!(text.split_whitespace().collect::<String>());
                let row = json!({
                    "id": version["id"],
                    "type": by_id["schemaType"].as_str().unwrap_or("AVRO"),
                    "schema": serde_json::from_str::<Value>(text).unwrap_or_else(without_spaces),
                    "references": version["references"].as_array().filter(|listed| !listed.is_empty()),
                    "is_live": live.as_array().is_some_and(|live| live.contains(number)),
                    "level": config["compatibilityLevel"],
                });
                found.insert(format!("{subject} {number}"), row);
            }
        }
        Ok(found)
    }

    /// Checks that the context with this prefix equals the default context of `source`.
    pub fn check_copy_of(&self, source: &TestRegistry, prefix: &str) -> Result<()> {
        let (wanted, found) = (source.versions("")?, self.versions(prefix)?);
        ensure!(
            !wanted.is_empty() && wanted == found,
            "the source has {}, and the copy {}",
            json!(wanted),
            json!(found)
        );
        Ok(())
    }

    /// Checks that the mode of the context with this prefix refuses a producer's new schema.
    pub fn check_fenced(&self, prefix: &str) -> Result<()> {
        self.check_subject_fenced(&format!("{prefix}refused"))
    }

    /// Checks that this subject refuses a producer's new schema.
    pub fn check_subject_fenced(&self, subject: &str) -> Result<()> {
        let path = format!("/subjects/{subject}/versions");
        let response = self.server.call("POST", &path, avro("refused").to_string().as_bytes());
        ensure!(response.status == 422, "a new schema was not refused: {response:?}");
        Ok(())
    }

    pub fn wait_subject_fenced(&self, subject: &str) -> Result<()> {
        tests::wait_until(&format!("{subject} is in the mode IMPORT"), super::fixture::LIMIT, || {
            ensure!(self.get(&format!("/mode/{subject}"))?["mode"] == "IMPORT");
            Ok(())
        })?;
        self.check_subject_fenced(subject)
    }

    fn empty(&self) -> Result<()> {
        let contexts: Vec<String> =
            serde_json::from_value(self.get("/contexts").unwrap_or_else(|_| json!(["."])))?;
        for context in contexts {
            let scope = if context == "." { String::new() } else { format!("/:{context}:") };
            self.server.call("PUT", &format!("/mode{scope}"), br#"{"mode":"READWRITE"}"#);
            self.server.call("DELETE", &format!("/config{scope}"), b"");
        }
        // A referenced subject can only be deleted in the round after its referrer.
        for query in ["", "?permanent=true"].repeat(2) {
            for subject in self.subjects()? {
                self.server.call("DELETE", &format!("/subjects/{}{query}", encode(&subject)), b"");
            }
        }
        Ok(())
    }
}

impl Drop for TestRegistry {
    fn drop(&mut self) {
        if self.borrowed.is_some()
            && let Err(error) = self.empty()
        {
            eprintln!("the real registry keeps the test's schemas: {error:#}");
        }
    }
}

/// Returns a registration of an Avro record. The default value makes all these records compatible.
fn avro(field: &str) -> Value {
    let fields = json!([{ "name": field, "type": "string", "default": "" }]);
    json!({ "schema": json!({ "type": "record", "name": "Order", "fields": fields }).to_string() })
}

#[test]
fn a_real_registry_is_emptied_only_if_the_test_found_it_empty() -> Result<()> {
    let real = TestRegistry::in_memory(Flavor::Confluent)?;
    let borrow = || TestRegistry::borrow_empty(real.server.url(), tempfile::tempfile()?);
    let borrowed = borrow()?;
    borrowed.seed()?;
    borrowed.register(":.east:orders-value", "first")?;
    borrowed.send("PUT", "/mode?force=true", Some(json!({ "mode": "IMPORT" })))?;
    drop(borrowed);

    real.register("own-value", "own")?;
    ensure!(borrow().is_err() && real.subjects()? == ["own-value"]);
    Ok(())
}
