//! Lets topics with the same outcome share a line. A few topics keep a line each.

use std::collections::BTreeMap;

use api_model::{Loss, Protection};

use super::stop::abbreviated_list;

pub const OWN_LINES_MAX: usize = 4;
/// Stands for the sentence about the last known lag, whose time differs between topics.
const LAST_KNOWN: &str = "\0";

/// A text about one or several topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLine {
    pub topics: Vec<String>,
    pub text: String,
    loss: Loss,
}

impl TopicLine {
    pub fn new(topic: &str, text: String) -> Self {
        Self { topics: vec![topic.to_owned()], text, loss: Loss::NONE }
    }

    /// Adds the assessment on which the text is based.
    pub fn assessed(self, protection: Option<&Protection>) -> Self {
        Self { loss: protection.map_or(Loss::NONE, |protection| protection.loss.clone()), ..self }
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
        match self.text.as_str() {
            "" => abbreviated_list(&self.topics),
            text => format!("{} ({each}{text})", abbreviated_list(&self.topics)),
        }
    }

    /// Returns an error that names every topic.
    pub fn error(&self) -> String {
        format!("error: '{}': {}", self.topics.join("', '"), self.text)
    }

    /// Returns the text without the parts that differ between topics with the same outcome.
    fn template(&self) -> String {
        let text = self.text.replace(&self.subject(), "TOPIC");
        match self.loss.last_known_sentence() {
            Some(sentence) => text.replace(&sentence, LAST_KNOWN),
            None => text,
        }
    }
}

/// Merges the lines of single topics, and adds up their last known lags. The rarest outcomes come last.
pub fn share(lines: impl IntoIterator<Item = TopicLine>) -> Vec<TopicLine> {
    let lines: Vec<TopicLine> = lines.into_iter().collect();
    if lines.len() <= OWN_LINES_MAX {
        return lines;
    }
    let mut groups: BTreeMap<String, Vec<TopicLine>> = BTreeMap::new();
    lines.into_iter().for_each(|line| groups.entry(line.template()).or_default().push(line));
    let merge = |(template, mut group): (String, Vec<TopicLine>)| {
        if group.len() == 1 {
            return group.remove(0);
        }
        let loss = group.iter().map(|line| line.loss.clone()).fold(Loss::NONE, Loss::plus);
        let sum = format!("in total, {}", loss.last_known_sentence().unwrap_or_default());
        let mut topics: Vec<String> = group.into_iter().flat_map(|line| line.topics).collect();
        topics.sort();
        TopicLine { topics, text: template.replace(LAST_KNOWN, &sum), loss }
    };
    let mut shared: Vec<TopicLine> = groups.into_iter().map(merge).collect();
    shared.sort_by_key(|line| std::cmp::Reverse(line.topics.len()));
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_last_known_lags_do_not_keep_topics_apart() {
        let line = |(topic, lag): (&str, i64)| {
            let loss = Loss::last_known(lag, Some(format!("{lag}:00")));
            let text = format!("'{topic}' ends; {}", loss.last_known_sentence().expect("a sentence"));
            TopicLine { loss, ..TopicLine::new(topic, text) }
        };
        let alike = [("a", 4), ("b", 1), ("c", 2), ("d", 3)].map(line);
        assert_eq!(share(alike.clone()), alike);
        let shared = share(alike.into_iter().chain([TopicLine::new("e", "'e' differs".into())]));
        let expected = [
            "a, b, c, d (each: TOPIC ends; in total, the last known lag was 10 offsets, at 1:00)",
            "e ('e' differs)",
        ];
        assert_eq!(shared.iter().map(TopicLine::annotated).collect::<Vec<_>>(), expected);
    }
}
