//! Collects the errors and remarks of one sync round, and limits their number.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::status::problem::{Problem, ProblemKind, Subject};
use crate::status::registry::TaskError;

pub type Errors = BTreeMap<Arc<str>, TaskError>;

/// The errors and remarks of one round, keyed by the name of the object that they concern. The empty name
/// holds those that concern no single object.
#[derive(Debug, Default)]
pub struct RoundReport {
    pub errors: Errors,
    pub remarks: BTreeMap<Arc<str>, String>,
}

impl RoundReport {
    pub fn add_general_error(&mut self, error: TaskError) {
        add_general_error(&mut self.errors, error);
    }

    /// Adds a remark that concerns no single object.
    pub fn add_general_remark(&mut self, remark: String) {
        let existing = self.remarks.entry("".into()).or_default();
        let separator = if existing.is_empty() { "" } else { "; " };
        *existing = format!("{existing}{separator}{remark}");
    }

    pub fn add(&mut self, mut errors: Errors) {
        if let Some(general) = errors.remove("") {
            self.add_general_error(general);
        }
        self.errors.extend(errors);
    }

    /// `subject` says what the names in this report are.
    pub fn into_problems(self, subject: impl Fn(Arc<str>) -> Subject) -> Vec<Problem> {
        let subject = |name: Arc<str>| if name.is_empty() { Subject::Link } else { subject(name) };
        let errors = self.errors.into_iter().map(|(name, error)| error.into_problem(subject(name)));
        let remarks = self
            .remarks
            .into_iter()
            .map(|(name, remark)| Problem::new(ProblemKind::Remark, subject(name), remark));
        errors.chain(remarks).collect()
    }

    /// Keeps the first `max_entries` errors and remarks, and adds a count of the rest. Tens of thousands of
    /// objects may have the same error.
    pub fn bounded(mut self, max_entries: usize) -> Self {
        if let Some(more) = truncate(&mut self.errors, max_entries) {
            self.add_general_error(TaskError::internal(format!("and {more} more errors")));
        }
        if let Some(more) = truncate(&mut self.remarks, max_entries) {
            // The API of released nodes matches this suffix.
            self.add_general_remark(format!("and {more} remarks more"));
        }
        self
    }
}

/// Adds an error that concerns no single object. Its message is appended to any earlier such error, unless it
/// is a duplicate.
pub fn add_general_error(errors: &mut Errors, error: TaskError) {
    match errors.get_mut("") {
        Some(existing) if !existing.message.contains(&error.message) => {
            existing.message.push_str(&format!("; {}", error.message))
        }
        Some(_) => {}
        None => drop(errors.insert("".into(), error)),
    }
}

/// Keeps the first `max_entries` entries. Returns the number of removed entries, if there are any.
fn truncate<T>(entries: &mut BTreeMap<Arc<str>, T>, max_entries: usize) -> Option<usize> {
    let first_left_out = entries.keys().nth(max_entries)?.clone();
    Some(entries.split_off(&first_left_out).len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_beyond_the_limit_are_counted() {
        const MAX: usize = 50;
        let error = |number: usize| (format!("name-{number:04}").into(), TaskError::internal("no".into()));
        let of =
            |count: usize| RoundReport { errors: (0..count).map(error).collect(), ..RoundReport::default() };
        let errors = of(MAX + 37).bounded(MAX).errors;
        assert_eq!(errors.len(), MAX + 1);
        assert_eq!(errors[""].message, "and 37 more errors");
        assert!(!of(MAX).bounded(MAX).errors.contains_key(""));
        let remarks = (0..MAX + 2).map(|number| (format!("{number:04}").into(), "no".into())).collect();
        let mut found = RoundReport { remarks, ..RoundReport::default() };
        found.add_general_remark("general".into());
        let remarks = found.bounded(MAX).remarks;
        assert_eq!((remarks.len(), remarks[""].as_str()), (MAX, "general; and 3 remarks more"));
    }
}
