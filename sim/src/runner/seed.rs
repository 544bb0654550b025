//! Runs one seed in this process. Its output is identical, byte for byte, on every run.

use std::io::{BufWriter, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use rustix::time::{ClockId, clock_gettime};

use crate::env::disk::Fnv;
use crate::env::time::SimTime;
use crate::runner::two_fleets::{self, TwoFleets};
use crate::runner::world::World;
use crate::scenarios::options::SimOptions;
use crate::trace::Trace;

/// Lines are printed this often, so that a run that hangs shows its progress.
const PRINT_EVERY_STEPS: u64 = 1_000;

/// The CPU time limit. A seed needs a few seconds, or up to a minute with a long quiet period.
const CPU_LIMIT: Duration = Duration::from_secs(300);
/// The wall time limit, for a hang that uses no CPU. It is long enough for a heavily shared machine.
const WALL_LIMIT: Duration = Duration::from_secs(3_600);
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// A simulated world.
pub trait Steps {
    /// Runs one step. Returns false when the run is over.
    fn step(&mut self) -> Result<bool>;
    fn elapsed(&self) -> Duration;
}

impl Steps for World<'_> {
    fn step(&mut self) -> Result<bool> {
        World::step(self)
    }

    fn elapsed(&self) -> Duration {
        World::elapsed(self)
    }
}

/// Runs whatever the seed stands for.
pub fn run_numbered(seed: u64) -> Result<()> {
    if two_fleets::SEEDS.contains(&seed) {
        return run_world(seed, &format!("seed {seed}: two fleets\n"), false, |time| {
            TwoFleets::new(seed, time)
        });
    }
    run(SimOptions::from_seed(seed))
}

/// # Errors
/// Returns an error if the seed fails.
pub fn run(options: SimOptions) -> Result<()> {
    run_world(options.seed, &options.to_string(), options.damages_a_disk(), |time| World::new(options, time))
}

fn run_world<W: Steps>(
    seed: u64,
    heading: &str,
    damages_a_disk: bool,
    build: impl FnOnce(SimTime) -> W,
) -> Result<()> {
    let time = SimTime::default();
    let trace = Trace::install(time.clone())?;
    let has_panicked = install_panic_hook(damages_a_disk);
    start_watchdog(seed, trace.clone());
    let mut out = Printer { out: BufWriter::new(std::io::stdout().lock()), hash: Fnv::default(), lines: 0 };
    out.print(heading)?;
    out.out.flush()?;
    let mut world = build(time);
    let outcome = loop {
        let steps = catch_unwind(AssertUnwindSafe(|| {
            (0..PRINT_EVERY_STEPS).try_fold(true, |more, _| if more { world.step() } else { Ok(false) })
        }));
        out.print(&trace.take())?;
        match steps {
            Err(_) => break Err("panicked".to_owned()),
            Ok(_) if has_panicked.load(Ordering::Relaxed) => break Err("panicked".to_owned()),
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => break Ok(()),
            Ok(Err(error)) => break Err(format!("{error:#}")),
        }
    };
    let (simulated_s, lines, hash) = (world.elapsed().as_secs(), out.lines, out.hash.0);
    let passed = if outcome.is_ok() { "passed" } else { "FAILED" };
    out.print(&format!("seed {seed} {passed}: {simulated_s} s simulated, {lines} lines, {hash:016x}\n"))?;
    out.out.flush()?;
    match outcome {
        Ok(()) => Ok(()),
        Err(why) => bail!("seed {seed}: {why}"),
    }
}

/// Ends a run that hangs within one simulated instant, where no simulated timeout can fire. This is the only decision
/// that depends on the real clock.
fn start_watchdog(seed: u64, trace: Trace) {
    std::thread::spawn(move || {
        let mut waited = Duration::ZERO;
        while waited < WALL_LIMIT && cpu_time() < CPU_LIMIT {
            std::thread::sleep(WATCHDOG_INTERVAL);
            waited += WATCHDOG_INTERVAL;
        }
        // The run holds the lock on stdout.
        eprint!("{}", trace.take());
        eprintln!("error: seed {seed}: hangs: the run did not end within {CPU_LIMIT:?} of CPU time");
        std::process::exit(1);
    });
}

/// Returns the CPU time that this process has used.
fn cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::from_secs(used.tv_sec.unsigned_abs())
}

/// Makes every panic fail the seed, even if a supervisor catches it. The exception is a redb panic on a damaged disk,
/// which Lockstep handles.
fn install_panic_hook(forgives_redb: bool) -> Arc<AtomicBool> {
    let noted = Arc::new(AtomicBool::new(false));
    let note = noted.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let is_redbs = panic.location().is_some_and(|place| place.file().contains("/redb-"));
        if !(forgives_redb && is_redbs) {
            note.store(true, Ordering::Relaxed);
        }
        tracing::error!("{panic}");
        // The panic also goes to stderr, in case it ends the process at once.
        eprintln!("{panic}");
    }));
    noted
}

struct Printer<W: Write> {
    out: W,
    hash: Fnv,
    lines: usize,
}

impl<W: Write> Printer<W> {
    fn print(&mut self, text: &str) -> Result<()> {
        self.hash.add(text.as_bytes());
        self.lines += text.lines().count();
        self.out.write_all(text.as_bytes())?;
        Ok(())
    }
}
