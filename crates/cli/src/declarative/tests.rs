//! Tests of the planner, from the text of a file to the diff.

use std::sync::{Barrier, Mutex};
use std::time::{Duration, Instant};

use api_model::MirrorRow;
use settings::secrets::HIDDEN;

use super::execute::wait_for_stops;
use super::file::{Document, parse_yaml};
use super::fleet::export;
use super::model::State;
use super::plan::{Options, Plan};
use super::schedule::{self, Outcome};
use super::step::{Object, Step};
use super::wanted::Reader;
use crate::client::{CONCURRENT_REQUESTS_MAX, Client, LinkName};
use crate::failure::Failure;

const FILE: &str = "
clusters:
- {name: east, configs: {bootstrap.servers: [a:1, b:1]}}
- name: west
  configs: {bootstrap.servers: c:1, security.protocol: SASL_SSL, sasl.mechanism: PLAIN, sasl.username: u,
            sasl.password: {from_env: SET}}
links:
- name: l
  source: east
  destination: west
  configs:
    batch.coalesce: off
    auto.create.mirror.topics.enable: true
    auto.create.mirror.topics.filters: {topicFilters: [{name: 'a\\..*', patternType: REGEX, filterType: INCLUDE}]}
  mirrors:
  - orders
  - {topic: pay, mirror_topic: pay2, replication_factor: 3, configs: {retention.ms: 5}, state: paused}
";
const PRUNE: Options = Options { prune: true, stop_mirrors: false, update_secrets: false };
const STOP: Options = Options { stop_mirrors: true, ..PRUNE };

fn state(text: &str) -> State {
    let variable = |name: &str| (name == "SET").then(|| "hunter2".to_owned());
    let mut reader = Reader::new(&variable);
    parse_yaml::<Document>(text).expect("YAML").into_iter().for_each(|document| reader.add("f", document));
    assert_eq!(reader.problems, [""; 0]);
    reader.state
}

/// Returns the fleet that has applied `FILE`, with other entries in place of the mirror `orders`.
fn fleet(mirrors: &str) -> State {
    let mut fleet = state(&FILE.replace("- orders", mirrors));
    fleet.clusters.get_mut("west").expect("west").insert("sasl.password".into(), HIDDEN.into());
    fleet
}

fn running() -> State {
    fleet("- {topic: orders, state: active}")
}

fn steps(text: &str, fleet: &State, options: Options) -> Result<Vec<String>, String> {
    let plan = Plan::new(&state(text), fleet, options);
    let steps = plan.steps.iter().map(|step| step.to_string().replace(" of link 'l' on 'west'", ""));
    if plan.problems.is_empty() { Ok(steps.collect()) } else { Err(plan.problems.join("\n")) }
}

#[test]
fn an_empty_fleet_gets_its_mirrors_before_auto_create_and_the_diff_has_no_secret() {
    let expected = [
        "create cluster 'east'",
        "create cluster 'west'",
        "create link 'l' on 'west'",
        "create mirror 'orders'",
        "create mirror 'pay2'",
        "pause mirror 'pay2'",
        "update link 'l' on 'west'",
    ];
    assert_eq!(steps(FILE, &State::default(), PRUNE).expect("a plan"), expected);
    let diff: String =
        Plan::new(&state(FILE), &State::default(), PRUNE).steps.iter().map(Step::diff).collect();
    assert!(diff.contains("+ sasl.password: [hidden]") && !diff.contains("hunter2"), "{diff}");
}

#[test]
fn the_file_and_the_export_change_nothing() {
    let exported = export(&running()).to_yaml().expect("YAML");
    assert!(exported.contains("from_env: WEST_SASL_PASSWORD"), "{exported}");
    for text in [FILE, &exported] {
        assert_eq!(steps(text, &running(), PRUNE), Ok(vec![]), "{text}");
    }
    assert!(steps(&exported, &State::default(), PRUNE).is_err_and(|e| e.contains("WEST_SASL_PASSWORD")));
    let update = Options { update_secrets: true, ..PRUNE };
    assert_eq!(steps(FILE, &running(), update).expect("a plan"), ["update cluster 'west'"]);
}

#[test]
fn a_stopped_mirror_is_neither_revived_nor_pruned() {
    let stopped = fleet("- {topic: orders, state: stopped}");
    for entry in ["- orders", "- {topic: orders, state: active}", ""] {
        assert_eq!(steps(&FILE.replace("- orders", entry), &stopped, PRUNE), Ok(vec![]), "{entry}");
    }
    let back = "- {name: back, source: west, destination: east, mirrors: [orders]}\n";
    let reversed = state(&(FILE.replace("- orders", "") + back));
    assert_eq!(steps(FILE, &reversed, Options::default()), Ok(vec![]));
}

#[test]
fn deletions_and_failovers_need_their_flags() {
    let (without, automatic) = (FILE.replace("- orders", ""), fleet("- orders\n  - a.auto"));
    assert_eq!(steps(&without, &automatic, Options::default()), Ok(vec![]));
    assert_eq!(steps(&without, &automatic, PRUNE).expect("a plan"), ["delete mirror 'orders'"]);
    assert!(steps("links: []", &running(), PRUNE).is_err_and(|e| e.contains("cannot be pruned")));
    let failed_over = FILE.replace("- orders", "- {topic: orders, state: failed-over}");
    assert!(steps(&failed_over, &running(), PRUNE).is_err_and(|e| e.contains("--stop-mirrors")));
    assert_eq!(steps(&failed_over, &running(), STOP).expect("a plan"), ["failover mirror 'orders'"]);
}

#[test]
fn the_failovers_of_a_transactional_link_share_a_request() {
    for (value, expected) in [("transactional", vec!["pay2", "orders"]), ("ordered", vec![])] {
        let with_value = |text: String| {
            state(&text.replace("batch.coalesce: off", &format!("failover.consistency: {value}")))
        };
        let fleet = with_value(with_state("orders", "active"));
        let wanted = with_value(with_state("orders", "failed-over").replace("paused", "failed-over"));
        let steps = Plan::new(&wanted, &fleet, STOP).steps;
        let companions = steps.iter().flat_map(|step| super::execute::companions(step, &steps, &fleet));
        assert_eq!(companions.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_omitted_key_is_reset_but_a_pause_stays_and_a_fixed_key_is_refused() {
    let with = |line: &str| FILE.replace("batch.coalesce: off", line);
    assert_eq!(steps(&with(""), &running(), PRUNE).expect("a plan"), ["update link 'l' on 'west'"]);
    assert_eq!(
        steps(&with("link.mode: destination"), &state(&with("cluster.link.paused: true")), PRUNE),
        Ok(vec![])
    );
    assert!(
        steps(&with("cluster.link.prefix: x."), &running(), PRUNE)
            .is_err_and(|e| e.contains("cannot be changed"))
    );
}

#[test]
fn each_listed_half_of_a_bidirectional_link_is_created_with_its_own_settings() {
    let link = |source, destination| {
        format!(
            "- {{name: b, source: {source}, destination: {destination}, configs: {{link.mode: BIDIRECTIONAL}}}}\n"
        )
    };
    let both = format!("{FILE}{}{}", link("east", "west"), link("west", "east"));
    let one = format!("{FILE}{}", link("east", "west"));
    let halves = |text: &str, fleet: &State| -> Vec<bool> {
        Plan::new(&state(text), fleet, PRUNE).steps.iter().map(|step| step.is_half).collect()
    };
    assert_eq!(halves(&both, &running()), [true, true]);
    assert_eq!(halves(&one, &running()), [false], "one request creates the pair");
    assert_eq!(halves(&one, &state(&format!("{FILE}{}", link("west", "east")))), [true]);
    assert_eq!(steps(&one, &state(&both), PRUNE), Ok(vec![]));
}

fn with_state(topic: &str, state: &str) -> String {
    FILE.replace("- orders", &format!("- {{topic: {topic}, state: {state}}}"))
}

#[test]
fn only_the_state_stopped_may_name_an_unknown_mirror() {
    for stop in ["promoted", "failed-over"] {
        let refusal = steps(&with_state("odrers", stop), &running(), STOP).expect_err(stop);
        assert!(refusal.contains("'odrers'") && refusal.contains("no such mirror"), "{refusal}");
        let mut stopping = state(&with_state("orders", stop));
        stopping
            .clusters
            .values_mut()
            .for_each(|configs| configs.retain(|name, _| name == "bootstrap.servers"));
        let exported = export(&stopping).to_yaml().expect("YAML");
        assert!(steps(&exported, &State::default(), PRUNE).is_ok(), "{exported}");
    }
}

#[test]
fn a_repeated_file_waits_for_its_stops_and_all_links_share_the_time_limit() {
    let waiting = fleet("- {topic: orders, state: promoted}");
    let mut stopping = Plan::new(&state(&with_state("orders", "promoted")), &waiting, STOP).stopping;
    assert_eq!(stopping.len(), 1);
    let of_link = |name: u32| LinkName { name: name.to_string(), destination: "west".into() };
    stopping.extend((0..9).map(|name| Object::Mirror(of_link(name), "orders".into())));
    let row = MirrorRow {
        mirror_status: "PENDING_STOPPED".into(),
        waiting_for: Some("a quiet source".into()),
        ..crate::tests::a_mirror()
    };
    let node = crate::client::tests::node("200 OK", serde_json::to_string(&row).expect("JSON").leak());
    let (began, limit) = (Instant::now(), Duration::from_millis(500));
    let (errors, unfinished) = wait_for_stops(&Client::new(&[node]), stopping.iter(), limit);
    assert_eq!(unfinished.len(), 10);
    assert!((limit..9 * limit).contains(&began.elapsed()), "{:?}", began.elapsed());
    let (advice, links) = errors.split_last().expect("errors");
    let names_wait =
        |error: &String| error.contains("not STOPPED within 500ms") && error.contains("a quiet source");
    assert!(links.len() == 10 && links.iter().all(names_wait) && advice.contains("--cancel"), "{errors:?}");
}

#[test]
fn a_stop_is_sent_unless_mirroring_has_ended() {
    let plan = |wanted, fleet: &State| steps(&with_state("orders", wanted), fleet, STOP).expect("a plan");
    let (waiting, failed) = (fleet("- {topic: orders, state: promoted}"), fleet("- orders"));
    assert_eq!(plan("failed-over", &waiting), ["failover mirror 'orders'"]);
    assert_eq!(plan("promoted", &failed), ["promote mirror 'orders'"]);

    let back = "- {name: back, destination: east, configs: {bootstrap.servers: c:1}, mirrors: [orders]}\n";
    let mut reversed = state(&(FILE.replace("- orders", "") + back));
    for (link, (source, destination)) in reversed.links.values_mut().zip([("W", "E"), ("E", "W")]) {
        link.cluster_ids = Some((source.into(), destination.into()));
    }
    for ended in
        [state(&with_state("orders", "failed-over")), state(&with_state("orders", "stopped")), reversed]
    {
        let plan = Plan::new(&state(&with_state("orders", "failed-over")), &ended, Options::default());
        assert!(plan.steps.is_empty() && plan.problems.is_empty(), "{:?}", plan.problems);
        assert!(plan.notes[0].contains("'orders'"), "{:?}", plan.notes);
    }
}

#[test]
fn a_failure_holds_back_deletions_but_not_other_failovers() {
    let file = with_state("orders", "failed-over").replace("paused", "failed-over").replace("b:1", "b:2");
    let plan = Plan::new(&state(&file), &fleet("- orders\n  - unlisted"), STOP);
    let send = |step: &Step| match step.to_string() {
        name if name.contains("'east'") || name.contains("'orders'") => Err(Failure::new("no")),
        _ => Ok(()),
    };
    let failed = || Outcome::Failed("no".into());
    assert_eq!(
        schedule::run(&plan.steps, false, |_, _| None, send),
        [failed(), failed(), Outcome::Done, Outcome::Skipped]
    );
}

#[test]
fn each_exported_secret_has_its_own_variable() {
    let cluster = |name: &str| (name.to_owned(), [("sasl.password".to_owned(), HIDDEN.to_owned())].into());
    let document = export(&State { clusters: ["a-b", "a.b", "A_B"].map(cluster).into(), ..State::default() });
    let variables: Vec<_> =
        document.clusters.iter().map(|c| &c.configs["sasl.password"]["from_env"]).collect();
    assert_eq!(variables, ["A_B_SASL_PASSWORD", "A_B_SASL_PASSWORD_2", "A_B_SASL_PASSWORD_3"]);
}

#[test]
fn many_mirrors_may_share_an_anchor_but_aliases_cannot_multiply_without_limit() {
    let more: String = (0..300).map(|n| format!("  - {{topic: t{n}, configs: *short}}\n")).collect();
    let links = state(&(FILE.replace("{retention", "&short {retention") + &more)).links;
    assert_eq!(links.values().next().expect("a link").mirrors["t299"].configs["retention.ms"], "5");

    let level = |n: u32| format!("- &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(10));
    let multiplied = format!("- &a0 x\n{}", (1..10).map(level).collect::<String>());
    let refusal = parse_yaml::<serde_json::Value>(&multiplied).expect_err("too large");
    assert!(refusal.contains("split it into several files"), "{refusal}");
}

#[test]
fn a_mirror_with_an_unknown_status_is_neither_paused_nor_pruned() {
    let (mut fleet, mut row) = (running(), crate::tests::a_mirror());
    row.mirror_status = "ARCHIVED".into();
    let link = fleet.links.values_mut().next().expect("a link");
    link.mirrors.insert("orders".into(), super::fleet::mirror(row));
    for entry in ["- {topic: orders, state: active}", "- {topic: orders, state: paused}", ""] {
        let plan = Plan::new(&state(&FILE.replace("- orders", entry)), &fleet, PRUNE);
        assert!(plan.steps.iter().all(|step| !step.to_string().contains("'orders'")), "{entry}");
        assert!(plan.notes.iter().any(|note| note.contains("does not know its status ARCHIVED")), "{entry}");
    }
}

#[test]
fn mirrors_are_created_in_sets_and_a_refused_one_is_not_paused() {
    let more: String = (0..300).map(|n| format!("  - {{topic: t{n}, state: paused}}\n")).collect();
    let plan = Plan::new(&state(&(FILE.to_owned() + &more)), &State::default(), PRUNE);
    let requests = std::cell::Cell::new(0);
    let create = |_: &LinkName, set: &[&Step]| {
        requests.set(requests.get() + 1);
        let result =
            |step: &&Step| if step.to_string().contains("'t1'") { Err(Failure::new("no")) } else { Ok(()) };
        Some(set.iter().map(result).collect())
    };
    let mut outcomes = schedule::run(&plan.steps, false, create, |step| {
        assert!(!step.to_string().starts_with("create mirror"), "{step}");
        Ok(())
    });
    assert_eq!(outcomes.len(), plan.steps.len());
    outcomes.retain(|outcome| *outcome != Outcome::Done);
    assert_eq!(outcomes, [Outcome::Failed("no".into()), Outcome::Skipped]);
    assert_eq!(requests.get(), 2);
}

#[test]
fn a_malformed_set_of_mirrors_is_sent_concurrently_between_the_steps_of_their_link() {
    let more: String =
        (0..CONCURRENT_REQUESTS_MAX).map(|n| format!("  - {{topic: t{n}, state: paused}}\n")).collect();
    let plan = Plan::new(&state(&(FILE.to_owned() + &more)), &State::default(), PRUNE);
    let (all_in_flight, sent) = (Barrier::new(CONCURRENT_REQUESTS_MAX), Mutex::new(Vec::new()));
    let outcomes = schedule::run(
        &plan.steps,
        false,
        |_, _| None,
        |step| {
            let name = step.to_string();
            if name.starts_with("create mirror 't") {
                all_in_flight.wait();
            }
            sent.lock().expect("no panic").push(name.clone());
            if name.contains("'t1'") { Err(Failure::new("no")) } else { Ok(()) }
        },
    );
    let undone = plan.steps.iter().zip(outcomes).filter(|(_, outcome)| *outcome != Outcome::Done);
    let undone: Vec<_> = undone.map(|(step, outcome)| (step.to_string().contains("'t1'"), outcome)).collect();
    assert_eq!(undone, [(true, Outcome::Failed("no".into())), (true, Outcome::Skipped)]);
    let sent = sent.into_inner().expect("no panic");
    assert!(sent[3].contains("'orders'") && sent[sent.len() - 1].starts_with("update link"), "{sent:?}");
}

#[test]
fn a_link_that_has_failed_over_gets_no_mirror_and_no_auto_create() {
    let mut fleet = fleet("");
    let link = fleet.links.get_mut(&LinkName::new("l", "west")).expect("link");
    link.auto_create_ended = true;
    link.configs.remove("auto.create.mirror.topics.enable");
    assert_eq!(steps(FILE, &fleet, PRUNE), Ok(vec![]));
    let notes = Plan::new(&state(FILE), &fleet, PRUNE).notes;
    assert!(notes.iter().any(|note| note.ends_with("are not created: orders")), "{notes:?}");
}

#[test]
fn prune_keeps_the_reverse_link_and_the_mirrors_of_a_failback() {
    let back = |mirrors| format!("- {{name: back, source: west, destination: east, mirrors: [{mirrors}]}}\n");
    let mut fleet = state(&(FILE.replace("- orders", "") + &back("orders, a.new, other")));
    fleet.links.get_mut(&LinkName::new("l", "west")).expect("link").back_link = Some("back".into());
    assert_eq!(steps(FILE, &fleet, PRUNE), Ok(vec![]));
    let listed = steps(&(FILE.to_owned() + &back("")), &fleet, PRUNE).expect("a plan");
    assert_eq!(listed, ["delete mirror 'other' of link 'back' on 'east'"]);
}

#[test]
fn an_export_keeps_the_schema_sync_and_a_file_without_it_needs_consent() {
    let registry = "b:1], schema.registry.url: 'http://r.invalid', basic.auth.user.info: {from_env: SET}";
    let sync = "schema.sync.enable: true
    schema.sync.subject.filters: {subjectFilters: [{name: a, patternType: PREFIXED, filterType: INCLUDE}]}";
    let mut fleet = state(&FILE.replace("b:1]", registry).replace("batch.coalesce: off", sync));
    for (key, value) in fleet.clusters.values_mut().flatten() {
        *value = settings::secrets::redact(key, value);
    }
    let exported = serde_json::to_string(&export(&fleet)).expect("JSON");
    assert!(exported.contains("r.invalid") && exported.contains(r#"{"subjectFilters":["#), "{exported}");
    assert!(!exported.contains("hunter2"), "{exported}");
    assert_eq!(steps(&exported, &fleet, PRUNE), Ok(Vec::new()));
    let plan = Plan::new(&state(FILE), &fleet, PRUNE);
    assert!(plan.steps.iter().any(|step| step.risk.is_some_and(|risk| risk.contains("schema sync ends"))));
}

#[test]
fn the_keys_of_a_registry_never_block_a_failover() {
    let registry =
        "c:1, schema.registry.url: 'https://r.invalid', basic.auth.user.info: {from_env: MISSING},";
    let file = FILE.replace("c:1,", registry).replace("- orders", "- {topic: orders, state: failed-over}");
    let plan = Plan::new(&state(&file), &running(), STOP);
    assert_eq!(plan.problems, [""; 0]);
    let send = |step: &Step| if step.verb.is_stop() { Ok(()) } else { Err(Failure::new("no")) };
    assert_eq!(
        schedule::run(&plan.steps, false, |_, _| None, send),
        [Outcome::Failed("no".into()), Outcome::Done]
    );
}

#[test]
fn the_end_of_an_exclusion_needs_a_confirmation() {
    let filters = |excluded: &str| {
        let filter =
            |name, kind| serde_json::json!({"name": name, "patternType": "LITERAL", "filterType": kind});
        serde_json::json!({"groupFilters": [filter("*", "INCLUDE"), filter(excluded, "EXCLUDE")]}).to_string()
    };
    let mut fleet = running();
    let link = fleet.links.get_mut(&LinkName::new("l", "west")).expect("link");
    link.configs.insert("consumer.offset.group.filters".into(), filters("secret"));
    for (excluded, is_risky) in [(Some("secret"), false), (Some("other"), true), (None, true)] {
        let mut wanted = running();
        let link = wanted.links.get_mut(&LinkName::new("l", "west")).expect("link");
        link.configs.extend(excluded.map(|name| ("consumer.offset.group.filters".into(), filters(name))));
        let plan = Plan::new(&wanted, &fleet, Options::default());
        assert_eq!(plan.steps.iter().any(|step| step.risk.is_some()), is_risky, "{excluded:?}");
    }
}

#[test]
fn a_reverse_link_follows_in_the_keys_that_the_file_does_not_list() {
    const KEY: &str = "topic.config.sync.ms";
    let file = |of_original: u32, of_back: &str| {
        format!(
            "clusters: [{{name: east, configs: {{bootstrap.servers: a:1}}}}, {{name: west, configs: {{bootstrap.servers: b:1}}}}]
links:
- {{name: l, source: east, destination: west, configs: {{{KEY}: {of_original}}}}}
{of_back}"
        )
    };
    let bare = "- {name: l-back, source: west, destination: east}";
    let listed = format!("- {{name: l-back, source: west, destination: east, configs: {{{KEY}: 2000}}}}");
    let mut fleet = state(&file(2000, &listed));
    let name = LinkName { name: "l-back".into(), destination: "east".into() };
    let back = fleet.links.get_mut(&name).expect("the reverse link");
    (back.inherited, back.original) = ([KEY.to_owned()].into(), Some("l".into()));

    for of_back in ["", bare, &listed] {
        assert_eq!(steps(&file(2000, of_back), &fleet, PRUNE), Ok(Vec::new()));
    }
    let updates = |of_back| steps(&file(3000, of_back), &fleet, PRUNE).expect("a plan").len();
    assert_eq!([bare, &listed].map(updates), [1, 2]);

    let exported = |fleet: &State| export(fleet).to_yaml().expect("YAML").matches(KEY).count();
    assert_eq!(exported(&fleet), 1);
    fleet.links.get_mut(&name).expect("the reverse link").original = None;
    assert_eq!(exported(&fleet), 2);
}

#[test]
fn the_diff_names_an_exclusion_that_the_file_lacks() {
    let excluding = |name: &str| {
        let exclusion = format!("INCLUDE}}, {{name: {name}, patternType: LITERAL, filterType: EXCLUDE}}");
        FILE.replace("INCLUDE}", &exclusion)
    };
    let mut fleet = running();
    for (link, updated) in fleet.links.values_mut().zip(state(&excluding("later")).links.into_values()) {
        link.configs = updated.configs;
    }
    let plan = Plan::new(&state(FILE), &fleet, Options::default());
    let diff: String = plan.steps.iter().map(Step::diff).collect();
    assert_eq!(
        diff,
        "~ update link 'l' on 'west'\n    - auto.create.mirror.topics.filters: exclude 'later'\n"
    );
}

#[test]
fn the_diff_of_a_new_link_has_its_filters_in_words() {
    let diff: String =
        Plan::new(&state(FILE), &State::default(), PRUNE).steps.iter().map(Step::diff).collect();
    assert!(diff.contains(r"filters: include /a\..*/") && !diff.contains("topicFilters"), "{diff}");
}

#[test]
fn only_a_comment_may_have_bytes_that_cannot_be_decoded() {
    let parse = |bytes: &[u8]| parse_yaml::<serde_json::Value>(&kafka::text::decode(bytes));
    let parsed = parse(
        b"# \xfc\na: k\xc3\xa4se # \xfc\nb: 'x' # \xfc\nc: | # \xfc\n  y\n# \xfc\nd: \"\\uFFFD\" # \xfc\n",
    );
    assert_eq!(parsed, Ok(vec![serde_json::json!({"a": "käse", "b": "x", "c": "y\n", "d": "\u{fffd}"})]));
    for (bytes, start) in [
        (&b"# \xfc\na: 'x # \xfc'"[..], "line 2: a character is not"),
        (b"a: |\n  x\n  # \xfc\n", "line 3: a character is not"),
        (b"a: 1\n\xfc: 2", "line 2: a character is not"),
        (b"a: 1\nb: 'x'\xa0\n", "line 2: a character is not"),
        (b"a\0:\0 \0b\0", "line 1: the text has a zero byte"),
    ] {
        let refusal = parse(bytes).expect_err("refused");
        assert!(refusal.starts_with(start), "{bytes:?}: {refusal}");
    }
}
