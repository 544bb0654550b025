//! Counts the code paths that seeds reach, by matching their trace lines. The simulation cannot find a bug on
//! a path that it never reaches.

use std::collections::BTreeSet;
use std::fmt;

use kafka::ErrorCode;

/// A code path. A seed covers it if one trace line contains all of the given fragments.
struct CoveredPath {
    name: &'static str,
    line: &'static [&'static str],
}

const fn path(name: &'static str, line: &'static [&'static str]) -> CoveredPath {
    CoveredPath { name, line }
}

/// The paths of source transactions and gap fills. Those that match Lockstep's own log lines come last, because the
/// wording of those lines may change.
const GAP_PATHS: [CoveredPath; 31] = [
    path("transaction committed", &["sim: transaction of ", ": commit of ", "(told)"]),
    path("transaction aborted", &["sim: transaction of ", ": abort of ", "(told)"]),
    path("transaction's end unknown", &["sim: transaction of ", "(unknown)"]),
    path("transaction open for long", &["sim: transaction of ", ": stays open for "]),
    path("transaction left open", &["sim: transaction of ", ": is left open"]),
    path("request of a transaction disturbed", &["north-", "mischief: ", "Txn requests "]),
    path("aborted transaction mirrored", &["walked: ", " has passed what was aborted"]),
    path("marker in a gap", &["walked: ", " has a marker in a gap"]),
    path("several markers in a gap", &["walked: ", " has several markers in a gap"]),
    path("gap filled under two identities", &["walked: ", " has a gap that two identities filled"]),
    path("producer id for markers changed", &["walked: gaps are filled under another producer id"]),
    path("record in a gap", &["walked: ", " has a record in a gap"]),
    path("fault during the fill of a gap", &["ambush of a gap: "]),
    path(
        "markers written though refused",
        &["mischief: WriteTxnMarkers requests take effect and are answered"],
    ),
    path("markers' answer lost", &["mischief: WriteTxnMarkers requests take effect without"]),
    path("markers late", &["mischief: WriteTxnMarkers requests come up to"]),
    path("markers after their connection", &["mischief: WriteTxnMarkers requests lose their connection"]),
    path("marker request shared", &["walked: partitions share a marker request"]),
    path("shared marker request disturbed", &["walked: a fault hits a shared marker request"]),
    path("markers written in part", &["mischief: WriteTxnMarkers requests ", " and stall after "]),
    path("late marker fenced", &["south-", "broker: a marker is refused", "error=47"]),
    path("padded batch", &["walked: ", " has a padded batch"]),
    path("short hole under the reserved key", &["walked: ", " has a short hole under"]),
    path("long hole under the reserved key", &["walked: ", " has a long hole under"]),
    path("range of fillers closed", &["sim: fillers: ", " to: Some("]),
    path("fillers cleaned", &["sim: fillers: ", " and has None"]),
    path("fillers cleaned during a promotion", &["sim: fillers: ", " is PENDING_STOPPED and has None"]),
    path("stop with fillers", &["sim: fillers: ", " becomes STOPPED with fillers"]),
    path("gap filled with markers", &["gap filled with markers"]),
    path("fill in doubt", &["append queue ended: ", " were being filled: ", "(requests in doubt)"]),
    path("stopped: GAP_FILL_REFUSED", &["actors: ERROR ", "GAP_FILL_REFUSED"]),
];

const PATHS: [CoveredPath; 114] = [
    path("stopped: SOURCE_TOPIC_ID_CHANGED", &["actors: ERROR ", "SOURCE_TOPIC_ID_CHANGED"]),
    path("stopped: SOURCE_TOPIC_MAY_BE_DELETED", &["actors: ERROR ", "SOURCE_TOPIC_MAY_BE_DELETED"]),
    path("scripted scene complete", &["script: the scene is complete"]),
    path("long mute", &["late: a connection is muted"]),
    path("late write lands twice", &["late: ", " has become wrong"]),
    path("transactional id expired", &["late: a transactional id has expired"]),
    path("source reversed", &["operator: 200 to ", "mirrors:reverse-and-start-mirror"]),
    path("source reversed, paused", &["operator: 200 to ", "mirrors:reverse-and-pause-mirror"]),
    path("mirror resumed", &["operator: 200 to ", "mirrors:resume"]),
    path("source restored", &["operator: 200 to ", "mirrors:truncate-and-restore"]),
    path("mirror reversed while it ran", &["promotion: the mirror has caught up", "reverses=true"]),
    path("topic adopted", &["the topic to adopt has the same records as its source"]),
    path("fault on the way back", &["ambush of a way back: "]),
    path("several batches in one", &["walked: ", " has several batches in one"]),
    path("mirror made by itself", &["AutoCreateMirror: created a mirror for a new topic"]),
    path("part of a batch mirrored", &["walked: ", " has a part of a batch"]),
    path("link unavailable", &["WARN a cluster of the link is unavailable"]),
    path("link failed", &["WARN a cluster of the link has an unexpected cluster id"]),
    path("link paused", &["operator: asks ", "cluster.link.paused {\"value\":\"true\"}"]),
    path("time of the append mirrored", &["walked: ", " has records with the time of their append"]),
    path("written by idempotent producers", &["sim: an idempotent producer of "]),
    path("written by plain producers", &["sim: a plain producer of "]),
    path("group has a member at the source", &["sim: app-", " has a member at north"]),
    path("group has a member at the destination", &["sim: app-", " has a member at south"]),
    path("group reset", &["sim: app-", " is reset on "]),
    path("group put where it stands", &["groups: app-", " was put to "]),
    path("prefix filled", &["actors: trimming the fillers"]),
    path("fault during a fill", &["ambush: "]),
    path("cut lost and made again", &["walked: ", "shows again what was cut"]),
    path("unguarded", &["shown: ", " RUNNING at ", ", unguarded"]),
    path("ambiguity wait before a run", &["cannot start mirroring yet: an earlier request may still arrive"]),
    path("ambiguity wait in a run", &["append queue ended: the ambiguity wait is over"]),
    path("in doubt", &["append queue ended: ", "(requests in doubt)"]),
    path("partition leader moved", &["a partition leader moved"]),
    path("high watermark behind", &["cannot start mirroring yet: ", "is not replicated yet"]),
    path(
        "memory and log end at odds",
        &["cannot start mirroring yet: ", "earlier requests are still arriving"],
    ),
    path("unclean election, source", &["cluster north: ", " and ends at "]),
    path("unclean election, destination", &["cluster south: ", " and ends at "]),
    path("refused though appended", &["mischief: Produce requests take effect and are answered"]),
    path("answer lost", &["mischief: Produce requests take effect without"]),
    path("request late", &["mischief: Produce requests come up to"]),
    path("request after its connection", &["mischief: Produce requests lose their connection"]),
    path("request behind the next look", &["mischief: ", " come behind the next look"]),
    path("duplicate answered", &["broker: a duplicate", ".mirror-"]),
    path("batch refused", &["broker: a batch is refused", ".mirror-"]),
    path("batch cut", &["broker: an answer is cut inside a batch", "client=lockstep"]),
    path("node ends in a run", &["walked: the node ends while a partition runs"]),
    path("node ends with bytes in flight", &["walked: the node ends with bytes in flight"]),
    path("node ends in a commit", &["disk: ends in the middle"]),
    path("power cut", &["disk: power is cut"]),
    path("network to a broker cut", &["fault: network to a broker"]),
    path("broker without its controller", &["fault: broker loses its controller"]),
    path("broker crash", &["over: BrokerBack"]),
    path("link's credit used up", &["walked: link ", " has no room for another fetch"]),
    path("half of the credit in flight", &["walked: half of what link"]),
    path("partition has its fill", &["walked: ", " has its fill"]),
    path("clients beside a backlog", &["sim: crowd: ", " requests beside a backlog"]),
    path("partition added", &["added partitions to the mirror topic"]),
    path("mirror paused", &["operator: 200 to ", "mirrors:pause"]),
    path("mirror deleted with its topic", &["operator: topic ", " is deleted"]),
    path("command refused", &["operator: refused"]),
    path("mirror promoted", &["mirror topic promoted with"]),
    path("mirror failed over", &["mirror topic failed over with"]),
    path("stop with a fence", &["mirror topic ", " with a fence"]),
    path("stop without a fence", &["mirror topic ", " without a fence"]),
    path("promotion cancelled", &["operator: 200 to ", "mirrors:promote?cancel=true"]),
    path("several promoted at once", &["operator: asks ", "mirrors:promote {", "\",\""]),
    path("several failed over at once", &["operator: asks ", "mirrors:failover {", "\",\""]),
    path("fenced during faults", &["walked: ", "is to stop while faults last"]),
    path("link ended with its mirrors", &["walked: the link with data is gone"]),
    path("fault during a stop", &["ambush of a stop: "]),
    path("node ends during a stop", &["walked: the node ends while it stops a mirror"]),
    path("stop tried again", &["the mirror has not stopped yet: "]),
    path("promotion off: a partition failed", &["walked: ", "is FAILED, and was being promoted"]),
    path("request of a stop disturbed", &["south-", "mischief: ", "Txn requests "]),
    path("what has stopped is written to by idempotent clients", &["sim: an idempotent client of what"]),
    path("what has stopped is written to by plain clients", &["sim: a plain client of what"]),
    path("ACL written", &["AclSync: created "]),
    path("ACL deleted", &["AclSync: deleted "]),
    path("ACLs told in part", &["mischief: ACLs of "]),
    path("request for ACLs disturbed", &["mischief: ", "Acls requests "]),
    path("deleted records back at the source", &["cluster north: ", "shows deleted records again"]),
    path("partition changes hands", &["walked: ", " is to change hands"]),
    path("partition changes hands in doubt", &["walked: ", " goes to ", " in doubt"]),
    path("fault during a hand-over", &["ambush of a hand-over: "]),
    path("node joins", &["sim: node: was let in"]),
    path("Raft leader moves to another node", &["node-2 ", "sim: node: is Raft leader"]),
    path("node is lost", &["actors: WARN a node is lost"]),
    path("node leaves", &["sim: node: is told to stop"]),
    path("Raft leadership handed over", &["lockstep: transferred the Raft leadership"]),
    path("node drained", &["operator: 200 to ", ":drain"]),
    path("node removed", &["operator: 200 to DELETE /lockstep/v1/nodes"]),
    path("no connection to the API", &["operator: no connection to "]),
    path("request to the API lost", &["operator: no answer of "]),
    path("API answers 503: no Raft leader", &["operator: 503 (503)", "no Raft leader"]),
    path("API answers 503: broker away", &["operator: 503 (503)", "cannot be used"]),
    path("API answers 503: in doubt", &["operator: 503 (50301)"]),
    path("operator goes to another node", &["operator: goes to "]),
    path("topic stays though its deletion was asked for", &["operator: topic ", "was not deleted"]),
    path("node ends by itself: removed", &["sim: node: was removed"]),
    path("disk full", &["fault: disk full"]),
    path("commit waits for a slow disk", &["sim: disk: a commit waits for"]),
    path("disk damaged", &["fault: disk damaged"]),
    path("damage noticed in a run", &["sim: node: stops: ", "damaged"]),
    path("damage noticed at a start", &["sim: node: ", "is damaged"]),
    path("request throttled", &["mischief: ", "are throttled"]),
    path("person to see to a refusal", &["is told to be for a person to see to"]),
    path("clock set ahead", &["sim: fault: clock set", " ahead"]),
    path("clock set behind", &["sim: fault: clock set", " behind"]),
    path("network split", &["over: Cut"]),
    path("stopped: RETENTION_GAP", &["actors: ERROR ", "RETENTION_GAP"]),
    path("stopped: UNEXPECTED_TRUNCATION", &["actors: ERROR ", "UNEXPECTED_TRUNCATION"]),
    path("stopped: DESTINATION_LOG_DIVERGED", &["actors: ERROR ", "DESTINATION_LOG_DIVERGED"]),
    path("stopped: FOREIGN_WRITE", &["actors: ERROR ", "FOREIGN_WRITE"]),
];

const ALL: usize = PATHS.len() + GAP_PATHS.len();

fn paths() -> impl Iterator<Item = &'static CoveredPath> {
    PATHS.iter().chain(&GAP_PATHS)
}

/// A path that fewer than this percentage of seeds reach is not reliably covered.
const RARE_PERCENT: u64 = 2;

#[derive(Debug)]
pub struct Coverage {
    seeds: u64,
    seed_counts: [u64; ALL],
    /// The error codes that brokers returned, for any request type.
    codes: BTreeSet<i16>,
}

impl Default for Coverage {
    fn default() -> Self {
        Self { seeds: 0, seed_counts: [0; ALL], codes: BTreeSet::new() }
    }
}

impl Coverage {
    /// Adds the trace of one seed.
    pub fn add(&mut self, trace: &str) {
        self.seeds += 1;
        let mut covered = [false; ALL];
        for line in trace.lines() {
            for (walked, path) in covered.iter_mut().zip(paths()).filter(|(walked, _)| !**walked) {
                *walked = path.line.iter().all(|part| line.contains(part));
            }
            self.codes.extend(code(line));
        }
        for (count, walked) in self.seed_counts.iter_mut().zip(covered) {
            *count += u64::from(walked);
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "of 100 seeds, walked by")?;
        for (path, count) in paths().zip(self.seed_counts) {
            let percent = count * 100 / self.seeds.max(1);
            let seldom = if percent < RARE_PERCENT { "  (seldom)" } else { "" };
            writeln!(f, "{percent:>5}  {}{seldom}", path.name)?;
        }
        let every = ErrorCode::every().count();
        writeln!(f, "brokers refused requests with {} of {every} error codes", self.codes.len())
    }
}

/// Parses the error code of a rejected request from a trace line.
fn code(line: &str) -> Option<i16> {
    let (_, code) = line.split_once("mischief: ")?.1.split_once(" are answered with error ")?;
    code.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_counts_once_per_seed_and_needs_one_matching_line() {
        let mut coverage = Coverage::default();
        coverage.add("node-1 actors: trimming the fillers\nnode-1 actors: trimming the fillers\n");
        coverage.add("node-1 actors: trimming\nnode-1 sim: the fillers\n");
        coverage.add("sim: mischief: Fetch requests are answered with error -1\n");
        coverage.add("sim: mischief: Produce requests are answered with error 87\n");
        assert_eq!(coverage.seeds, 4);
        assert_eq!(coverage.codes, BTreeSet::from([-1, 87]));
        let table = coverage.to_string();
        assert!(table.contains("   25  prefix filled\n"), "{table}");
        assert!(table.contains("    0  unguarded  (seldom)\n"), "{table}");
    }
}
