//! One thing that a task or a stop has found to be wrong.

use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub subject: Subject,
    /// The sentence for the operator.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// A stopped topic may lack more records than its log ends show.
    UncountedLoss,
    /// A stop could not do or check something.
    StopRemark,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Link,
    Topic(Arc<str>),
    Group(Arc<str>),
}

impl Problem {
    pub fn of_topic(kind: ProblemKind, topic: &Arc<str>, detail: impl Into<String>) -> Self {
        Self { kind, subject: Subject::Topic(topic.clone()), detail: detail.into() }
    }
}
