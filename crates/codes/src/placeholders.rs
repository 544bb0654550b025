//! Fills in the placeholders of a fix.

pub fn with_link(fix: &str, link: &str) -> String {
    fix.replace("LINK", link)
}

/// Names the topic in the commands of a fix, unless its name would be read as a flag.
pub fn with_topic(fix: &str, topic: &str) -> String {
    if topic.starts_with('-') { fix.to_owned() } else { fix.replace(" TOPIC -", &format!(" {topic} -")) }
}
