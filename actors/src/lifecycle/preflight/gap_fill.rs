//! Checks the value of `gap.fill` that a request sets for one mirror.

use data_path::config::topic::{self, Values};
use settings::link_keys::{GAP_FILL, GAP_FILL_METHODS};

use super::PreflightError;

/// Validates and normalizes the `gap.fill` entry of a new mirror's `configs`, if they have one.
pub(super) fn check(configs: &mut Values) -> Result<(), PreflightError> {
    let is_compacted = topic::is_compacted(configs);
    let Some(method) = configs.get_mut(GAP_FILL.name) else { return Ok(()) };
    *method = method.trim().to_ascii_lowercase();
    let message = if !GAP_FILL_METHODS.contains(&method.as_str()) {
        format!("{GAP_FILL} must be one of: {}", GAP_FILL_METHODS.join(", "))
    } else if method == "cleaner" && !is_compacted {
        format!(
            "{GAP_FILL}=cleaner needs a compacted topic, and the source topic's cleanup.policy does not contain \
             compact. Leave the key out to use the link's method."
        )
    } else {
        return Ok(());
    };
    Err(PreflightError::Invalid { field: "configs".into(), message })
}

#[cfg(test)]
mod tests {
    use data_path::config::link::GapFill;

    use super::*;

    fn checked(method: &str, policy: &str) -> Result<GapFill, String> {
        let mut configs =
            Values::from([("gap.fill".into(), method.into()), (topic::POLICY.into(), policy.into())]);
        check(&mut configs).map_err(|error| error.to_string())?;
        Ok(GapFill::Fail.overridden_by(&configs))
    }

    #[test]
    fn a_valid_method_overrides_the_link() {
        assert_eq!(checked(" Cleaner", "compact,delete"), Ok(GapFill::Cleaner));
        assert_eq!(checked("auto", "delete"), Ok(GapFill::Control));
        assert_eq!(GapFill::Fail.overridden_by(&Values::new()), GapFill::Fail);
    }

    #[test]
    fn a_refusal_names_the_field_and_the_fix() {
        for (result, fix) in
            [(checked("", "compact"), "one of: auto"), (checked("cleaner", "delete"), "Leave the key out")]
        {
            let error = result.expect_err("a refusal");
            assert!(error.starts_with("configs: gap.fill") && error.contains(fix), "{error}");
        }
    }
}
