//! Runs `lockstep verify`: reads the link's topics and client configurations from the API, connects to both
//! clusters and compares the topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_model::{ConfigEntry, LinkRow, MirrorRow};
use cli::Failure;
use cli::client::Client;
use cli::terminal::progress::{ProgressBar, Share};
use cli::{configs, link, output};
use verify::Side;
use verify::audit::{Audit, AuditAborted, MirrorTopic, Progress};
use verify::extent::Limit;
use verify::rate_limiter::ReadRateLimiter;
use verify::reader::{Reader, VerifyReadError};
use verify::report::{Report, TopicReport, Unmirrored, VerifyOutcome};
use verify::settings::{self, ReaderSettings};

use super::VerifyCommand;
use super::configs::{combine, flag};
use super::retention::RetentionReader;
use super::selection::{not_listed, running_partitions, unmirrored};
use super::show::{conclude, show};

/// The source or destination cluster, as the API describes it.
struct ClusterTarget {
    side: Side,
    /// The name to use in messages.
    name: String,
    cluster_id: String,
    settings: ReaderSettings,
}

/// The topics and clusters to compare.
struct VerifyPlan {
    link: LinkRow,
    topics: Vec<MirrorTopic>,
    unmirrored: Vec<Unmirrored>,
    /// The reason why `unmirrored` may lack topics although `--complete` needs all of them.
    not_listed: Option<String>,
    retention: RetentionReader,
    source: ClusterTarget,
    mirror: ClusterTarget,
}

impl VerifyCommand {
    pub fn run(self) -> Result<(), Failure> {
        let mut plan = plan(&self.remote.client(), &self)?;
        let source = plan.source.open(self.timeout)?;
        let mirror = plan.mirror.open(self.timeout)?;
        let checked = plan.source.check(&source).and_then(|()| plan.mirror.check(&mirror));
        let found = checked.map(|()| self.audit(&plan.topics, &source, &mirror, &mut plan.retention));
        source.close();
        mirror.close();
        let (topics, aborted) = found?;
        let error = aborted.map(|AuditAborted(message)| message).or(plan.not_listed);
        let mut report = Report {
            link_name: plan.link.link_name,
            source_cluster_id: plan.link.source_cluster_id,
            destination_cluster_id: plan.link.destination_cluster_id,
            result: VerifyOutcome::Unfinished,
            complete: false,
            topics,
            unmirrored: plan.unmirrored,
            error,
        };
        report.judge(self.complete);
        let data =
            serde_json::to_value(&report).map_err(|e| Failure::new(format!("cannot serialize JSON: {e}")))?;
        output::show(self.remote.output, &data, || show(&report))?;
        conclude(&report)
    }

    fn audit(
        &self,
        topics: &[MirrorTopic],
        source: &Reader,
        mirror: &Reader,
        retention: &mut RetentionReader,
    ) -> (Vec<TopicReport>, Option<AuditAborted>) {
        let mut bar = ProgressBar::start();
        let mut passed = 0;
        let mut watch = |progress: &Progress<'_>| {
            let Progress { topic, partition, from, position, to } = *progress;
            passed += topics[passed..].iter().take_while(|other| other.mirror_name != topic).count();
            let number = passed + 1;
            let text = format!(
                "topic {number} of {}: {topic}, partition {partition}: equal up to offset {position} of {to}",
                topics.len()
            );
            bar.show(Some(Share { done: position - from, total: to - from }), &text);
        };
        let mut audit = Audit {
            source,
            mirror,
            limit: if self.all { Limit::All } else { Limit::Last(self.last) },
            rate_limiter: ReadRateLimiter::new(self.max_bytes_per_second, Instant::now()),
            read_retention: &mut |topic, partition| retention.read(topic, partition),
            on_progress: &mut watch,
        };
        audit.run(topics)
    }
}

impl ClusterTarget {
    fn open(&self, timeout: Duration) -> Result<Reader, Failure> {
        Reader::open(self.side, &self.settings, timeout).map_err(|error| self.unreadable(&error))
    }

    /// Checks that the connected cluster has the Kafka cluster id that the link expects.
    fn check(&self, reader: &Reader) -> Result<(), Failure> {
        let cluster_id = reader.cluster_id().map_err(|error| self.unreadable(&error))?;
        if cluster_id == self.cluster_id {
            return Ok(());
        }
        Err(Failure::new(format!(
            "{} reports Kafka cluster id '{cluster_id}', but the link was created with '{}'",
            self.name, self.cluster_id
        )))
    }

    fn unreadable(&self, error: &VerifyReadError) -> Failure {
        Failure::new(format!("cannot read from {}: {error}", self.name)).hint(
            "verify connects to the brokers from this machine instead of from a node, so they must be \
                 reachable from here",
        )
    }
}

fn plan(client: &Client, command: &VerifyCommand) -> Result<VerifyPlan, Failure> {
    let name = command.link.as_str();
    let source_given = configs::client_configs(&command.source_config)?;
    let destination_given = configs::client_configs(&command.destination_config)?;
    let found = link::find(client, name, &command.scope)?;
    let link = client.link(&found)?.body;
    let is_whole_link = command.topics.is_empty();
    // The doctor lists the source's topics now. The link's own list is older, and does not change during a pause.
    let checked = match is_whole_link && command.complete {
        true => client.check_link(&found, None)?.body.protection,
        false => None,
    };
    let mirrors = client.mirrors(&found, None)?;
    let risks = checked.iter().chain([&link.protection]).flat_map(|protection| &protection.risks);
    let unmirrored = unmirrored(risks.filter(|_| is_whole_link), &mirrors);
    let topics = choose(name, &mirrors, &command.topics)?;
    let cluster = |name: &str| client.cluster(name).map(|row| row.body.configs);
    let (source_name, source_configs) = match &link.source_cluster {
        Some(source) => (format!("source cluster '{source}'"), cluster(source)?),
        None => {
            let rows = client.link_configs(&found)?.body;
            let entries = rows.into_iter().map(|row| ConfigEntry { name: row.name, value: row.value });
            (format!("the source of link '{name}'"), entries.collect())
        }
    };
    let destination_name = format!("destination cluster '{}'", link.destination_cluster);
    let destination_configs = cluster(&link.destination_cluster)?;
    let source_config = combine(&source_name, Side::Source, source_configs, source_given)?;
    let destination_config =
        combine(&destination_name, Side::Mirror, destination_configs, destination_given)?;
    // One worker renews cached tokens in the background while this thread waits for librdkafka.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = Arc::new(runtime.map_err(|e| Failure::new(format!("cannot start a thread: {e}")))?);
    let target = |side: Side, name: String, cluster_id: &str, config: &kafka::ClientConfig| {
        match settings::librdkafka(config, &runtime) {
            Ok(settings) => Ok(ClusterTarget { side, name, cluster_id: cluster_id.to_owned(), settings }),
            Err(error) => Err(Failure::new(format!("{name}: {error}")).hint(format!(
                "verify connects from this machine, so referenced files and environment variables must exist \
                 here too; override them with {}",
                flag(side)
            ))),
        }
    };
    Ok(VerifyPlan {
        source: target(Side::Source, source_name, &link.source_cluster_id, &source_config)?,
        mirror: target(Side::Mirror, destination_name, &link.destination_cluster_id, &destination_config)?,
        retention: RetentionReader::new(
            [source_config, destination_config],
            runtime.clone(),
            command.timeout,
        ),
        link,
        topics,
        unmirrored,
        not_listed: checked.and_then(|checked| Some(not_listed(&checked.risks)?.message.clone())),
    })
}

/// Returns the mirror topics with the given names, or all of them if `names` is empty.
fn choose(link: &str, mirrors: &[MirrorRow], names: &[String]) -> Result<Vec<MirrorTopic>, Failure> {
    let hint = format!("run 'lockstep mirror list --link {link}' to see the link's mirror topics");
    let known: BTreeMap<&str, &MirrorRow> =
        mirrors.iter().map(|row| (row.mirror_topic_name.as_str(), row)).collect();
    if known.is_empty() {
        return Err(Failure::new(format!("link '{link}' has no mirror topics to verify")));
    }
    let wanted: BTreeSet<&str> = match names {
        [] => known.keys().copied().collect(),
        names => names.iter().map(String::as_str).collect(),
    };
    let find = |name: &str| {
        let missing = || Failure::new(format!("link '{link}' has no mirror topic '{name}'")).hint(&*hint);
        let row = known.get(name).ok_or_else(missing)?;
        let skipped = row.keyless_records_skipped.iter();
        let last_keyless = skipped.map(|skipped| (skipped.partition as i32, skipped.last_offset)).collect();
        let left_out = row.stop_result.iter().flat_map(|result| &result.left_out);
        Ok(MirrorTopic {
            left_out: left_out
                .map(|range| (range.partition as i32, range.first_offset..range.last_offset + 1))
                .collect(),
            source_name: row.source_topic_name.clone(),
            mirror_name: name.to_owned(),
            last_keyless,
            is_compacted_early: row.compacted_early,
            start_offsets: row.start_offsets.clone(),
            running: running_partitions(row),
        })
    };
    wanted.into_iter().map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_of_the_link_can_be_selected() {
        let row = |name: &str| -> MirrorRow {
            let text = serde_json::json!({
                "link_name": "l", "destination_cluster": "west", "mirror_topic_name": name,
                "source_topic_name": format!("{name}-s"), "num_partitions": 1, "mirror_lags": [],
                "mirror_status": "ACTIVE", "mirror_topic_error": "NO_ERROR",
                "mirror_topic_error_message": null, "state_time_ms": 0,
                "mirror_state_transition_errors": [], "waiting_for": null,
                "health": "OK", "gap_fill": "control", "uncleaned_fillers": [], "follower_fillers": [],
                "deleted_early": [], "keyless_records_skipped": [], "weaker_guarantees": [],
                "protection": {"level": "PROTECTED", "summary": "", "loss": api_model::Loss::NONE, "risks": []},
            });
            serde_json::from_value(text).expect("a row")
        };
        let rows = [row("a"), row("b")];
        let chosen = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(ToString::to_string).collect();
            let topics = choose("l", &rows, &names).map_err(|failure| failure.message)?;
            Ok(topics.into_iter().map(|t| format!("{}<{}", t.mirror_name, t.source_name)).collect::<Vec<_>>())
        };
        assert_eq!(chosen(&[]), Ok(vec!["a<a-s".to_owned(), "b<b-s".to_owned()]));
        assert_eq!(chosen(&["b", "b"]), Ok(vec!["b<b-s".to_owned()]));
        assert_eq!(chosen(&["c"]), Err("link 'l' has no mirror topic 'c'".to_owned()));
        assert!(choose("l", &[], &[]).is_err());
    }
}
