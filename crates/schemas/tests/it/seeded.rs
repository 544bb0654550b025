//! Changes the source at random, kills the sync at random, and compares what serializers get from both registries.

use std::collections::{BTreeMap, BTreeSet};

use schemas::Copier;
use serde_json::{Value, json};

use crate::support::*;

/// The variable `LOCKSTEP_SCHEMA_SEEDS` replaces this number.
const SEEDS: u64 = 8;
const ROUNDS: usize = 10;
const SUBJECTS: [&str; 4] = ["base", "a", "a-value", "b-value"];

struct Run {
    pair: Pair,
    /// A copier that remembers its earlier passes. Without one, the sync dies and starts again.
    survivor: Option<Copier>,
    random: Random,
    /// Without references, every difference can be repaired.
    has_references: bool,
    history: Vec<String>,
    /// What each id meant when the source gave it out.
    meanings: BTreeMap<i64, Value>,
    /// The ids that have resolved at the destination.
    arrived: BTreeSet<i64>,
    schemas: Vec<Value>,
}

impl Run {
    fn change_source(&mut self) {
        let source = self.pair.source.clone();
        let subject = SUBJECTS[self.random.below(SUBJECTS.len())];
        let version = format!("{subject}/versions/{}", 1 + self.random.below(3));
        let change = self.random.below(12);
        self.history.push(format!("change {change} of {version}"));
        match change {
            0 => drop(source.call("DELETE", &format!("/subjects/{version}"), &Value::Null)),
            1 => source.erase(&version),
            2 | 3 => source.erase(subject),
            4 if subject.starts_with('a') => source.set_alias(subject, "b-value"),
            5 => drop(source.call("DELETE", &format!("/config/{subject}"), &Value::Null)),
            _ => self.register(subject),
        }
    }

    fn register(&mut self, subject: &str) {
        let field = format!("f{}", self.schemas.len());
        let schema = match self.random.below(3) {
            0 if self.has_references && subject != "base" => referring(&field, "base", 1),
            1 => avro("repeated"),
            _ => avro(&field),
        };
        if let Some(id) = self.pair.source.try_register(subject, schema.clone()) {
            self.history.push(format!("id {id}"));
            self.meanings.entry(id).or_insert(self.pair.source.meaning(id));
            self.schemas.push(schema);
        }
    }

    fn check_ids(&mut self) {
        for (id, meaning) in &self.meanings {
            if self.arrived.contains(id) || self.pair.destination.schema(*id).is_string() {
                assert_eq!(&self.pair.destination.meaning(*id), meaning, "id {id}: {:#?}", self.history);
                self.arrived.insert(*id);
            }
        }
    }

    fn producer_answers(&self, registry: &Remote, subject: &str) -> Value {
        let look_up = |schema| registry.call("POST", &format!("/subjects/{subject}"), schema)["id"].clone();
        json!([registry.latest(subject), self.schemas.iter().map(look_up).collect::<Value>()])
    }

    async fn round(&mut self) {
        for _ in 0..2 {
            for _ in 0..3 {
                self.change_source();
            }
            if let Some(copier) = &mut self.survivor {
                self.history.push("pass".into());
                pass(copier).await.expect("a pass");
            } else {
                let requests = self.random.below(200);
                self.history.push(format!("death after {requests} requests"));
                self.pair.sync_until(requests).await;
            }
            self.check_ids();
        }
        let mut restarted = self.pair.copier();
        let copier = self.survivor.as_mut().unwrap_or(&mut restarted);
        copier.forget();
        let report = pass(copier).await.unwrap_or_else(|error| panic!("{error}: {:#?}", self.history));
        self.history.push(format!("pass with {:?}", report.conflicts));
        self.arrived.extend(self.meanings.keys().filter(|id| self.pair.source.schema(**id).is_string()));
        self.check_ids();
        assert!(self.has_references || report.conflicts.is_empty(), "{:#?}", self.history);
        for subject in SUBJECTS {
            let config = self.pair.source.get(&format!("/config/{subject}"));
            let target = config["alias"].as_str().unwrap_or(subject);
            if report.conflicts.iter().all(|conflict| conflict.subject != target) {
                let wanted = self.producer_answers(&self.pair.source, subject);
                assert_eq!(
                    self.producer_answers(&self.pair.destination, subject),
                    wanted,
                    "{subject}: {:#?}",
                    self.history
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn serializers_get_the_same_answers_and_no_id_changes() {
    let seeds = std::env::var("LOCKSTEP_SCHEMA_SEEDS").map_or(SEEDS, |text| text.parse().expect("a number"));
    for seed in 0..seeds {
        for (kind, pair) in Pair::of_each_kind().into_iter().enumerate() {
            pair.source.register("unchanged", avro("unchanged"));
            if seed % 4 >= 2 {
                // A second context changes how a repair keeps an id.
                pair.destination.register(":.other:own", avro("own"));
            }
            let mut run = Run {
                survivor: (seed % 8 >= 4).then(|| pair.copier()),
                pair,
                random: Random(seed * 100 + kind as u64),
                has_references: seed % 2 == 1,
                history: vec![format!("seed {seed}, kind {kind}")],
                meanings: BTreeMap::new(),
                arrived: BTreeSet::new(),
                schemas: Vec::new(),
            };
            for _ in 0..ROUNDS {
                run.round().await;
            }
        }
    }
}
