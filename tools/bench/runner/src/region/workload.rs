//! The size of the clusters and of the fleet in one measurement.

/// A public cluster has these numbers of topics, partitions and groups.
pub const LARGE_TOPICS: u32 = 9_000;
const LARGE_PARTITIONS: u64 = 39_000;
const LARGE_GROUPS: u32 = 2_200;

#[derive(Clone, Copy)]
pub struct Workload {
    pub topics: u32,
    partitions: u32,
    groups: u32,
    topics_per_group: usize,
    /// The first ACL of a topic allows writes, and the second reads.
    pub acls_per_topic: usize,
    pub nodes: usize,
    /// The number of brokers in each embedded cluster, or `None` for single brokers of Apache Kafka.
    pub embedded_brokers: Option<u16>,
}

pub struct Topic {
    pub name: String,
    pub partitions: i32,
}

impl Workload {
    pub fn on_kafka(topics: u32) -> Self {
        Self {
            topics,
            partitions: topics,
            groups: topics.div_ceil(100),
            topics_per_group: 100,
            acls_per_topic: 1,
            nodes: 3,
            embedded_brokers: None,
        }
    }

    pub fn embedded(topics: u32) -> Self {
        Self { acls_per_topic: 0, embedded_brokers: Some(3), ..Self::on_kafka(topics) }
    }

    pub fn cut_over(topics: u32) -> Self {
        Self { groups: topics / 2, topics_per_group: 3, acls_per_topic: 2, ..Self::on_kafka(topics) }
    }

    /// Returns a cluster with the proportions of the public one.
    pub fn large(topics: u32, nodes: usize) -> Self {
        Self {
            topics,
            partitions: (u64::from(topics) * LARGE_PARTITIONS / u64::from(LARGE_TOPICS)) as u32,
            groups: topics * LARGE_GROUPS / LARGE_TOPICS,
            topics_per_group: 5,
            acls_per_topic: 2,
            nodes,
            embedded_brokers: Some(12),
        }
    }

    pub fn topic_list(&self) -> Vec<Topic> {
        let topic = |number: u32| Topic {
            name: format!("topic-{number:05}"),
            partitions: (self.partitions - number).div_ceil(self.topics) as i32,
        };
        (0..self.topics).map(topic).collect()
    }

    /// Returns the topics that each group reads.
    pub fn subscriptions(self, topics: &[Topic]) -> impl Iterator<Item = &[Topic]> {
        (0..self.groups as usize).map(move |group| {
            let first = group * topics.len() / self.groups as usize;
            &topics[first..topics.len().min(first + self.topics_per_group)]
        })
    }
}
