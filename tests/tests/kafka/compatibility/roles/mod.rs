//! Tests a cluster as a `source` and as a `destination`, whichever broker it runs. Each `case` has its own
//! node, because a fleet stores capabilities by cluster id.

pub(super) mod case;
pub(super) mod destination;
pub(super) mod source;

use anyhow::{Context, Result, anyhow, ensure};
use broker::Profile;
use tests::support::masking_proxy::MaskingProxy;
use tests::support::scenario::Scenario;

/// A cluster behind a masking proxy.
pub(super) struct Masked {
    pub name: &'static str,
    profile: Profile,
    cluster_id: Option<&'static str>,
    /// Exactly the capabilities that Lockstep must report as missing.
    pub missing: &'static [&'static str],
}

impl Masked {
    /// Apache Kafka with the limits of `profile`.
    pub fn kafka(name: &'static str, profile: Profile, missing: &'static [&'static str]) -> Masked {
        Masked { name, profile, cluster_id: None, missing }
    }

    /// The named profile of a service. Its cluster id does not have Apache Kafka's form.
    pub fn service(name: &'static str, missing: &'static [&'static str]) -> Masked {
        let profile = Profile::named(name).expect("a named profile");
        Masked { name, profile, cluster_id: Some(name), missing }
    }

    /// Runs `body` with the address of a proxy for `broker`, and checks the requests that the proxy has seen.
    pub fn with_proxy(&self, broker: &str, body: impl FnOnce(&str) -> Result<()>) -> Result<()> {
        let proxy = MaskingProxy::start(broker, self.profile.clone(), self.cluster_id)?;
        let outcome = body(&proxy.bootstrap());
        proxy.check().and(outcome).context(self.name)
    }
}

/// Runs all cases at once, because they mostly wait, and reports every failure.
pub(super) fn run_all<T: Sync>(
    scenario: &Scenario,
    cases: &[T],
    run: impl Fn(&T) -> Result<()> + Sync,
) -> Result<()> {
    let run = &|case: &T| run(case).inspect_err(|error| scenario.note(&format!("failed: {error:#}")));
    let failures: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = cases.iter().map(|case| scope.spawn(move || run(case))).collect();
        let outcomes =
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("a panic"))));
        outcomes.filter_map(Result::err).map(|error| format!("{error:#}")).collect()
    });
    ensure!(
        failures.is_empty(),
        "{} of {} cases failed:\n{}",
        failures.len(),
        cases.len(),
        failures.join("\n")
    );
    Ok(())
}
