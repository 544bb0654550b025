//! The table of how long each step took. A step that exceeds its budget is named, and does not fail, because a busy
//! machine is no fault of the code.

use std::fmt;
use std::time::Duration;

/// The steps in the order in which they ended.
#[derive(Default)]
pub struct Minutes(Vec<Row>);

struct Row {
    name: String,
    minutes: f32,
    budget_minutes: Option<f32>,
}

impl Minutes {
    /// `budget_minutes` is the time that the step may take in a fresh clone on two cores.
    pub fn add(&mut self, name: &str, duration: Duration, budget_minutes: Option<f32>) {
        self.0.push(Row { name: name.to_owned(), minutes: duration.as_secs_f32() / 60.0, budget_minutes });
    }
}

impl Row {
    fn exceeds_budget(&self) -> bool {
        self.budget_minutes.is_some_and(|budget| self.minutes > budget)
    }
}

impl fmt::Display for Minutes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "Minutes  Budget  Step")?;
        for row in &self.0 {
            let budget = row.budget_minutes.map_or("-".to_owned(), |budget| format!("{budget:.1}"));
            let mark = if row.exceeds_budget() { "  OVER BUDGET" } else { "" };
            writeln!(formatter, "{:7.1}  {budget:>6}  {}{mark}", row.minutes, row.name)?;
        }
        if self.0.iter().any(Row::exceeds_budget) {
            writeln!(
                formatter,
                "A step has exceeded its budget. Unless the machine was slow or busy, see \"Budgets\" in CONTRIBUTING.md."
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_step_beyond_its_budget_is_marked() {
        let mut minutes = Minutes::default();
        minutes.add("build", Duration::from_secs(120), Some(2.0));
        minutes.add("search", Duration::from_secs(600), None);
        assert_eq!(
            minutes.to_string(),
            "Minutes  Budget  Step\n    2.0     2.0  build\n   10.0       -  search\n"
        );
        minutes.add("demo", Duration::from_secs(90), Some(1.0));
        let table = minutes.to_string();
        assert!(
            table.contains("    1.5     1.0  demo  OVER BUDGET\nA step has exceeded its budget."),
            "{table}"
        );
    }
}
