//! Kills the node after each request of a first pass, and after each request of a release. The registry has handled
//! that request, and the node has not received the response. Each round imports into a new context.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Result, ensure};
use serde_json::Value;
use test_registry::Request;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::fixture::{Fixture, ID_MARGIN, LIMIT, LinkView, SYNC_ON};
use super::registry::SEEDED_VERSIONS;

/// Lets the registries handle a number of requests, and withholds the last response and all later ones.
#[derive(Default)]
struct Trap {
    received: AtomicUsize,
    last_request: OnceLock<String>,
    node_is_dead: OnceLock<()>,
}

impl Trap {
    fn set(fixture: &Fixture, requests: usize, is_counted: fn(&Request) -> bool) -> Arc<Trap> {
        let trap = Arc::<Trap>::default();
        for registry in [&fixture.east, &fixture.west] {
            let trap = trap.clone();
            registry.server.set_hook(move |request, handle| {
                let step = usize::from(is_counted(request));
                let number = trap.received.fetch_add(step, Ordering::SeqCst) + step;
                if number < requests {
                    return Some(handle());
                }
                if number == requests && is_counted(request) {
                    handle();
                    trap.last_request
                        .get_or_init(|| format!("{} {}", request.method, request.path_and_query));
                }
                trap.node_is_dead.wait();
                None
            });
        }
        trap
    }

    /// Kills the node when it is trapped or its work is done. Returns true if the work was done.
    fn kill(&self, fixture: &mut Fixture, name: &str, is_done: impl Fn(&Value) -> bool) -> Result<bool> {
        let link = LinkView { name, ..fixture.link() };
        let schemas = link
            .wait("the node is trapped", |schemas| is_done(schemas) || self.last_request.get().is_some())?;
        fixture.node.kill9()?;
        eprintln!("{name}: killed in {} after {:?}", schemas["state"], self.last_request.get());
        self.node_is_dead.get_or_init(|| ());
        fixture.east.server.clear_hook();
        fixture.west.server.clear_hook();
        Ok(is_done(&schemas))
    }
}

#[test]
fn a_kill_between_any_two_requests_loses_no_id() {
    Scenario::share("schema-kills", |scenario| kill_after_each(scenario, |_| true));
}

/// Subjects are checked concurrently, so a count of all requests may step over a write.
#[test]
fn a_kill_after_any_write_loses_no_id() {
    Scenario::share("schema-kills-writes", |scenario| {
        kill_after_each(scenario, |request| request.method != "GET")
    });
}

fn kill_after_each(scenario: &Scenario, is_counted: fn(&Request) -> bool) -> Result<()> {
    let mut fixture = Fixture::start(scenario)?;
    let last = fixture.east.seed()?;
    let (mut requests, mut is_pass_covered, mut is_release_covered) = (0, false, false);
    while !(is_pass_covered && is_release_covered) {
        requests += 1;
        let name = &format!("round{requests}");
        let prefix = format!(":.{name}:");
        let trap = Trap::set(&fixture, requests, is_counted);
        let context = format!("--config=schema.sync.context={name}");
        fixture.run(&format!(
            "link create {name} --source east --destination west --no-validate {SYNC_ON} {context}"
        ))?;
        is_pass_covered |= trap.kill(&mut fixture, name, |schemas| schemas["versions"] == SEEDED_VERSIONS)?;
        fixture.node.restart()?;
        LinkView { name, ..fixture.link() }.wait_copied(&fixture.east, &fixture.west, &prefix)?;
        fixture.west.check_fenced(&prefix)?;

        let turn_off = format!("link update {name} --config=schema.sync.enable=false");
        if !is_release_covered {
            // The release starts in a new process, so that no request of a pass is counted.
            fixture.west.disconnect();
            fixture.run(&turn_off)?;
            fixture.node.kill9()?;
            let trap = Trap::set(&fixture, requests, is_counted);
            fixture.node.restart()?;
            is_release_covered = trap.kill(&mut fixture, name, |schemas| schemas["state"] != "RELEASING")?;
            ensure!(requests > 1 || !is_release_covered, "the release sent no request");
            // A producer may register as soon as the registry is writable, even while the node is down.
            let early = fixture.west.register(&format!("{prefix}early-value"), "early").ok();
            ensure!(early.is_none_or(|id| id > last + ID_MARGIN), "the id {early:?} is within the margin");
            fixture.node.restart()?;
        } else {
            fixture.run(&turn_off)?;
        }
        wait_until("the link is released", LIMIT, || fixture.run(&format!("link delete {name} --yes")))?;
        let mut copied = fixture.west.versions(&prefix)?;
        copied.remove("early-value 1");
        ensure!(copied == fixture.east.versions("")?, "{copied:?}");
        ensure!(fixture.west.register(&format!("{prefix}local-value"), "local")? > last + ID_MARGIN);
    }
    let live = fixture.west.get("/subjects")?;
    ensure!(!live.to_string().contains("__lockstep"), "a placeholder is not soft-deleted: {live}");
    Ok(())
}
