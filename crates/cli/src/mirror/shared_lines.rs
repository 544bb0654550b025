//! Lets topics with the same outcome share a line. A few topics keep a line each.

use std::collections::{BTreeMap, BTreeSet};

use api_model::{Loss, Protection};

use super::stop::abbreviated_list;
use crate::protection::with_relative_time;

pub const OWN_LINES_MAX: usize = 4;

/// What topics must have in common, so that one of them can stand for the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Waiting,
    Refused {
        error_code: Option<u32>,
    },
    /// The codes of the risks, and whether offsets are missing, if that is known.
    Assessed {
        risks: BTreeSet<String>,
        has_loss: Option<bool>,
    },
}

/// A text about one or several topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLine {
    pub topics: Vec<String>,
    /// Without a kind, only topics with the same text share a line.
    kind: Option<Kind>,
    text: String,
    loss: Loss,
}

impl TopicLine {
    pub fn new(topic: &str, text: String) -> Self {
        Self { topics: vec![topic.to_owned()], kind: None, text, loss: Loss::NONE }
    }

    pub fn of_kind(self, kind: Kind) -> Self {
        Self { kind: Some(kind), ..self }
    }

    /// Lets one refusal stand for the others with its code, unless the output is verbose.
    pub fn refused(self, error_code: Option<u32>, is_verbose: bool) -> Self {
        if is_verbose { self } else { self.of_kind(Kind::Refused { error_code }) }
    }

    /// Adds the loss, whose last known lag then follows the text. With `may_abridge`, the risks are the line's kind.
    pub fn assessed(self, Protection { loss, risks, .. }: &Protection, may_abridge: bool) -> Self {
        let risks = risks.iter().map(|risk| risk.code.clone()).collect();
        let kind = Kind::Assessed { risks, has_loss: loss.offsets.map(|offsets| offsets > 0) };
        Self { kind: may_abridge.then_some(kind), loss: loss.clone(), ..self }
    }

    pub fn text(&self) -> String {
        let total = if self.topics.len() > 1 { "in total, " } else { "" };
        match self.loss.last_known_sentence() {
            Some(lag) => format!("{}; {total}{}", self.text, with_relative_time(&lag, &self.loss)),
            None => self.text.clone(),
        }
    }

    /// Returns the topics as the singular subject of a sentence.
    pub fn subject(&self) -> String {
        match &self.topics[..] {
            [topic] => format!("'{topic}'"),
            topics => format!("Each of {} topics ({})", topics.len(), abbreviated_list(topics)),
        }
    }

    /// Returns the topics with the text in parentheses.
    pub fn annotated(&self) -> String {
        let each = if self.topics.len() > 1 { "each: " } else { "" };
        match self.text().as_str() {
            "" => abbreviated_list(&self.topics),
            text => format!("{} ({each}{text})", abbreviated_list(&self.topics)),
        }
    }

    /// Returns an error that names every topic.
    pub fn error(&self) -> String {
        format!("error: '{}': {}", self.topics.join("', '"), self.text)
    }
}

/// Merges the lines with the same text, and those of a kind that has many texts. The rarest outcomes come last.
pub fn share(lines: impl IntoIterator<Item = TopicLine>) -> Vec<TopicLine> {
    let lines: Vec<TopicLine> = lines.into_iter().collect();
    if lines.len() <= OWN_LINES_MAX {
        return lines;
    }
    let mut by_kind: BTreeMap<_, BTreeMap<String, Vec<TopicLine>>> = BTreeMap::new();
    for line in lines {
        by_kind.entry(line.kind.clone()).or_default().entry(line.text.clone()).or_default().push(line);
    }
    let mut shared = Vec::new();
    for (kind, by_text) in by_kind {
        if kind.is_some() && by_text.len() > OWN_LINES_MAX {
            shared.extend(merge(by_text.into_values().flatten()).map(as_example));
        } else {
            shared.extend(by_text.into_values().filter_map(merge));
        }
    }
    shared.iter_mut().for_each(|line| line.topics.sort());
    shared.sort_by_key(|line| std::cmp::Reverse(line.topics.len()));
    shared
}

/// Adds up the topics and the losses, and keeps the first text.
fn merge(lines: impl IntoIterator<Item = TopicLine>) -> Option<TopicLine> {
    lines.into_iter().reduce(|mut all, line| {
        all.topics.extend(line.topics);
        all.loss = all.loss.plus(line.loss);
        all
    })
}

fn as_example(mut line: TopicLine) -> TopicLine {
    line.text.push_str(&format!(" (for '{}'; the details differ by topic)", line.topics[0]));
    if line.loss.offsets_min > 0 && line.loss.last_known_at.is_none() {
        line.text.push_str(&format!("; in total, the topics lack {}", line.loss.amount("offset")));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{assessed, last_known};

    fn texts(lines: impl Iterator<Item = TopicLine>) -> Vec<String> {
        share(lines).iter().map(TopicLine::annotated).collect()
    }

    #[test]
    fn verbose_output_keeps_every_refusal() {
        let line = |index: u32| TopicLine::new(&format!("t{index}"), format!("reason {index}"));
        assert_eq!(texts((0..6).map(|index| line(index).refused(Some(400), true))).len(), 6);
        assert_eq!(texts((0..6).map(|index| line(index).refused(Some(400), false))).len(), 1);
    }

    #[test]
    fn last_known_lags_do_not_keep_topics_apart() {
        let line = |lag: i64| {
            TopicLine::new(&format!("t{lag}"), "ends".into()).assessed(&assessed(last_known(lag), &[]), true)
        };
        assert_eq!(texts((1..=4).map(line)).len(), 4);
        let expected =
            "t1, t2, t3, t4, t5 (each: ends; in total, the last known lag was 15 offsets, 3 minutes ago)";
        assert_eq!(texts((1..=5).map(line)), [expected]);
    }

    #[test]
    fn an_example_stands_only_for_topics_of_its_kind() {
        let line = |lag: i64, may_abridge| {
            let risks = Vec::from_iter((lag == 6).then_some(("LOGS_DIVERGED", None)));
            TopicLine::new(&format!("t{lag}"), format!("lacks {lag}"))
                .assessed(&assessed(Loss::of_partition(lag, None), &risks), may_abridge)
        };
        let expected = [
            "t1, t2, t3, t4, t5 (each: lacks 1 (for 't1'; the details differ by topic); in total, the topics lack 15 offsets)",
            "t6 (lacks 6)",
        ];
        assert_eq!(texts((1..=6).map(|lag| line(lag, true))), expected);
        assert_eq!(texts((1..=6).map(|lag| line(lag, false))).len(), 6);
    }
}
