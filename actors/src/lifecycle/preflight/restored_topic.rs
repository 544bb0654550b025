//! Finds out before a restore deletes its topic whether the cluster's policies would accept the new one.
//!
//! A broker refuses the name of an existing topic before it asks its policy, so the validation uses another name.

use catalog::command::NewMirror;
use catalog::{Link, MirrorTopic};
use data_path::clusters::capabilities::TRIAL_TOPIC_PREFIX;
use data_path::config::topic::left_out::{self, LeftOut};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::topics::TopicAdminError;

use super::configs::left_out_of_new_topic;
use crate::lifecycle::create;

pub enum PolicyAnswer {
    Accepted,
    /// The topic would not get a config without which its mirror cannot start.
    Refused(String),
    /// The whole request has failed, for which the other name may be the reason.
    Unknown(String),
}

/// Validates the creation of a topic like that of `new`, on the link `back`. It changes nothing.
pub fn validate<'a>(
    destination: &'a Client,
    back: &'a Link,
    new: &'a NewMirror,
) -> BoxFuture<'a, PolicyAnswer> {
    Box::pin(async move {
        let include = settings::topic::synced_topic_configs(&back.configs);
        let mut refusals = Vec::new();
        // A grant on a prefix covers the first name, and the grant for trials covers the second.
        for name in [format!("{}-lockstep-doctor", new.mirror.topic), format!("{TRIAL_TOPIC_PREFIX}restore")]
        {
            let mirror = MirrorTopic {
                name: name.as_str().into(),
                replication_factor: new.replication_factor,
                configs: new.configs.clone().into(),
                partitions: vec![Default::default(); new.partitions as usize].into(),
                ..MirrorTopic::default()
            };
            match create::configs::create(destination, &mirror, &include, true).await {
                Ok((refused, created)) => {
                    return judge(
                        back,
                        &left_out_of_new_topic(&new.configs, &include, refused, &created.configs),
                    );
                }
                Err(TopicAdminError::Failed(error)) => return PolicyAnswer::Unknown(error.to_string()),
                Err(refusal) => refusals.push(format!("a dry run for '{name}' got {refusal}")),
            }
        }
        PolicyAnswer::Unknown(refusals.join("; "))
    })
}

fn judge(back: &Link, left_out: &[LeftOut]) -> PolicyAnswer {
    let blocking: Vec<&LeftOut> = left_out.iter().filter(|config| config.blocks_first_record()).collect();
    if blocking.is_empty() {
        return PolicyAnswer::Accepted;
    }
    let causes = left_out::explain(blocking);
    PolicyAnswer::Refused(format!(
        "the topic could not be mirrored on '{}' after its deletion. {}",
        back.destination,
        causes.trim_end_matches('.')
    ))
}
