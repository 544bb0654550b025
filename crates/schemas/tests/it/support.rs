//! Two registries with a request log and a hook for faults.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use catalog::schema_scope::{ContextIds, SubjectRules};
use catalog::schemas::{ConflictKind, SchemaReport};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use schemas::{Copier, Error, Method, Registry, Response, SubjectFilter, Transport, mode};
use serde_json::{Value, json};
use test_registry::{Flavor, encode};
use tokio::time::Instant;

pub const RATE: u32 = 100;
pub type Answer = Result<Response, Error>;
/// A hook gets the method and the path, and may answer in place of the registry.
type Hook = Box<dyn FnMut(&str) -> Option<Answer> + Send>;

pub struct Remote {
    registry: Mutex<test_registry::Registry>,
    hook: Mutex<Hook>,
    pub log: Mutex<Vec<(Instant, String)>>,
}

pub fn answer(status: u16, body: &str) -> Answer {
    Ok(Response { status, body: body.to_owned().into(), retry_after: Duration::ZERO })
}

pub fn avro(field: &str) -> Value {
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": [{ "name": field, "type": "int", "default": 0 }] }).to_string() })
}

pub fn referring(field: &str, subject: &str, version: i32) -> Value {
    let mut schema = avro(field);
    schema["references"] = json!([{ "name": subject, "subject": subject, "version": version }]);
    schema
}

impl Transport for Remote {
    fn send<'a>(&'a self, method: Method, path: &'a str, body: Option<Vec<u8>>) -> BoxFuture<'a, Answer> {
        let line = format!("{} {path}", method.name());
        self.log.lock().push((Instant::now(), line.clone()));
        let response = self.hook.lock()(&line).unwrap_or_else(|| {
            let (status, text) = self.registry.lock().handle(method.name(), path, &body.unwrap_or_default());
            answer(status, &text)
        });
        Box::pin(async { response })
    }
}

impl Remote {
    fn new(registry: test_registry::Registry) -> Arc<Self> {
        Arc::new(Self {
            registry: registry.into(),
            hook: Mutex::new(Box::new(|_| None)),
            log: Mutex::default(),
        })
    }

    pub fn hook(&self, hook: impl FnMut(&str) -> Option<Answer> + Send + 'static) {
        *self.hook.lock() = Box::new(hook);
    }

    pub fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        serde_json::from_str(&self.registry.lock().handle(method, path, body.to_string().as_bytes()).1)
            .expect("JSON")
    }

    pub fn get(&self, path: &str) -> Value {
        self.call("GET", path, &Value::Null)
    }

    pub fn delete(&self, path: &str) {
        let deleted = self.call("DELETE", path, &Value::Null);
        assert!(deleted["error_code"].is_null(), "{deleted}");
    }

    /// Returns the id, or `None` if the registry refuses the schema.
    pub fn try_register(&self, subject: &str, schema: Value) -> Option<i64> {
        self.call("POST", &format!("/subjects/{}/versions", encode(subject)), &schema)["id"].as_i64()
    }

    pub fn register(&self, subject: &str, schema: Value) -> i64 {
        self.try_register(subject, schema).expect("the registry accepts the schema")
    }

    pub fn schema(&self, id: i64) -> Value {
        self.get(&format!("/schemas/ids/{id}"))["schema"].clone()
    }

    /// Returns what a consumer gets for an id: the schema, and those that it references.
    pub fn meaning(&self, id: i64) -> Value {
        self.resolve(&self.get(&format!("/schemas/ids/{id}")))
    }

    /// Returns what a consumer gets that names its subject, as Confluent's deserializers do.
    pub fn schema_in(&self, subject: &str, id: i64) -> Value {
        self.get(&format!("/schemas/ids/{id}?subject={subject}"))["schema"].clone()
    }

    fn resolve(&self, version: &Value) -> Value {
        let referenced = version["references"].as_array().into_iter().flatten().map(|reference| {
            let subject = encode(reference["subject"].as_str().expect("a name"));
            self.resolve(
                &self.get(&format!("/subjects/{subject}/versions/{}?deleted=true", reference["version"])),
            )
        });
        [version["schema"].clone()].into_iter().chain(referenced).collect()
    }

    /// Returns the id that a producer with `use.latest.version` gets.
    pub fn latest(&self, subject: &str) -> Option<i64> {
        self.get(&format!("/subjects/{subject}/versions/latest"))["id"].as_i64()
    }

    /// Deletes a subject or a version softly and then permanently, as far as the registry allows it.
    pub fn erase(&self, path: &str) {
        for query in ["", "?permanent=true"] {
            self.call("DELETE", &format!("/subjects/{path}{query}"), &Value::Null);
        }
    }

    pub fn set_alias(&self, subject: &str, target: &str) {
        self.call("PUT", &format!("/config/{subject}"), &json!({ "alias": target }));
    }

    pub fn writes(&self) -> Vec<String> {
        self.log.lock().iter().map(|(_, line)| line.clone()).filter(|line| !line.starts_with("GET")).collect()
    }

    /// Returns every version with its deletion and its subject's config, without Lockstep's own subjects.
    pub fn contents(&self) -> Vec<Value> {
        let mut contents = Vec::new();
        for subject in self.get("/subjects?deleted=true").as_array().expect("a list") {
            let name = encode(subject.as_str().expect("a name"));
            let path = format!("/subjects/{name}/versions");
            for number in self.get(&format!("{path}?deleted=true")).as_array().expect("a list") {
                let version = self.get(&format!("{path}/{number}?deleted=true"));
                let is_live = self.get(&format!("{path}/{number}"))["id"].is_number();
                let config = self.get(&format!("/config/{name}"));
                contents.push(json!([
                    subject,
                    number,
                    version["id"],
                    is_live,
                    version["guid"],
                    version["schema"],
                    config
                ]));
            }
        }
        contents.retain(|row| !row[0].to_string().contains("__lockstep"));
        contents
    }
}

pub struct Pair {
    pub source: Arc<Remote>,
    pub destination: Arc<Remote>,
    pub contexts: [&'static str; 2],
    pub rules: SubjectRules,
    /// The highest id that the first copier found at the destination.
    pub found_id_max: OnceLock<i32>,
}

impl Pair {
    pub fn new() -> Self {
        Self::of(Flavor::Confluent, Flavor::Confluent)
    }

    /// Returns one pair for each kind of destination that imports.
    pub fn of_each_kind() -> Vec<Self> {
        let both = |flavor| {
            [Self::of(Flavor::Confluent83, flavor), Self::of(Flavor::Confluent83, flavor).by_topic()]
        };
        [Flavor::Confluent80, Flavor::Confluent, Flavor::Confluent83].into_iter().flat_map(both).collect()
    }

    pub fn by_topic(mut self) -> Self {
        self.rules.is_by_topic = true;
        self
    }

    pub fn of(source: Flavor, destination: Flavor) -> Self {
        let source = Remote::new(test_registry::Registry::new(source).keeping_rule_sets());
        Self {
            source,
            destination: Remote::new(test_registry::Registry::new(destination)),
            contexts: ["", ""],
            rules: SubjectRules::default(),
            found_id_max: OnceLock::new(),
        }
    }

    /// The source gets six ids in seven versions, with a shared id, a chain of soft-deleted references, and a config.
    pub fn filled(self) -> Self {
        let source = &self.source;
        source.register("a/b c", avro("one"));
        source.register("a/b c", avro("two"));
        source.register("shared", avro("two"));
        source.register("base", avro("base"));
        source.register("middle", referring("middle", "base", 1));
        source.register("top", referring("top", "middle", 1));
        source.register("orders", referring("order", "shared", 1));
        for path in ["top", "middle", "base", "a%2Fb%20c/versions/1"] {
            source.delete(&format!("/subjects/{path}"));
        }
        source.call("PUT", "/config/orders", &json!({ "compatibility": "FULL" }));
        self
    }

    pub fn reversed(&self) -> Self {
        Self {
            source: self.destination.clone(),
            destination: self.source.clone(),
            contexts: [self.contexts[1], self.contexts[0]],
            rules: SubjectRules {
                is_by_topic: self.rules.is_by_topic,
                has_returned: true,
                ..SubjectRules::default()
            },
            found_id_max: OnceLock::new(),
        }
    }

    pub fn copier_with(&self, filter: Option<SubjectFilter>, writes: bool) -> Copier {
        let source = Registry::new(self.source.clone(), "source", self.contexts[0], RATE);
        let mut copier = Copier::new(
            source,
            Registry::new(self.destination.clone(), "destination", self.contexts[1], RATE),
            filter,
            writes,
        );
        let found_id_max = *self.found_id_max.get_or_init(|| {
            let listed =
                self.destination.get(&format!("/schemas?deleted=true&subjectPrefix=:.{}:", self.contexts[1]));
            listed
                .as_array()
                .expect("a list")
                .iter()
                .filter_map(|version| version["id"].as_i64())
                .max()
                .unwrap_or(0) as i32
        });
        copier.set_ids(Some(ContextIds { found_id_max, reserved_id: None }));
        copier.set_rules(Arc::new(self.rules.clone()));
        copier
    }

    pub fn copier(&self) -> Copier {
        self.copier_with(None, true)
    }

    /// Runs a pass whose node dies after this many requests. Returns true if the pass has ended before that.
    pub async fn sync_until(&self, requests: usize) -> bool {
        let sent = Arc::new(AtomicUsize::new(0));
        for remote in [&self.source, &self.destination] {
            let sent = sent.clone();
            remote.hook(move |_| {
                (sent.fetch_add(1, Ordering::Relaxed) >= requests)
                    .then(|| Err(Error::Unavailable("dead".into())))
            });
        }
        let result = pass(&mut self.copier()).await;
        self.source.hook(|_| None);
        self.destination.hook(|_| None);
        assert!(result.is_ok() || sent.load(Ordering::Relaxed) > requests, "{result:?}");
        result.is_ok()
    }

    pub async fn sync(&self) -> SchemaReport {
        pass(&mut self.copier()).await.expect("the pass ends")
    }

    /// Runs the pass that follows a release.
    pub async fn compare(&self) -> SchemaReport {
        let mut comparer = self.copier_with(None, false);
        let survey = comparer.survey().await.expect("a survey");
        comparer.pass(&survey).await.expect("the pass ends")
    }

    pub async fn release(&self, reserved_id: i32) -> Result<bool, Error> {
        mode::release(self.copier().destination(), reserved_id).await
    }
}

/// Takes the destination over if needed, and runs a pass.
pub async fn pass(copier: &mut Copier) -> Result<SchemaReport, Error> {
    let survey = copier.survey().await?;
    if copier.rules().is_by_topic {
        mode::fence_placeholders(copier.source(), copier.destination()).await?;
        copier.reserve_ids().await?;
    } else if !mode::check(copier.destination(), true).await? {
        mode::fence(copier.source(), copier.destination()).await?;
    }
    copier.pass(&survey).await
}

pub fn conflicts(report: &SchemaReport) -> Vec<(ConflictKind, &str)> {
    report.conflicts.iter().map(|conflict| (conflict.kind, conflict.subject.as_str())).collect()
}

/// A linear congruential generator, so that a seed means the same in every build.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }
}
