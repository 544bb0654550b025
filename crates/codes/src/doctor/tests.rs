//! Tests the diagnoses that take their rating or their advice from another table.

use api_model::Severity;
use catalog::MirrorError;

use super::Diagnosis;

#[test]
fn every_mirror_error_is_an_error_whose_advice_has_no_known_placeholder() {
    let (link, topic) = ("dr", Some("orders"));
    for error in MirrorError::ALL {
        for diagnosis in
            [Diagnosis::MirrorFailed { error, link, topic }, Diagnosis::MirrorParked { error, link, topic }]
        {
            let finding = diagnosis.finding("why");
            let advice = finding.advice.expect("advice");
            assert_eq!(finding.severity, Severity::Error, "{diagnosis:?}");
            assert!(!advice.contains("LINK") && !advice.contains("TOPIC"), "{advice}");
        }
    }
}

#[test]
fn a_foreign_write_has_the_code_of_its_risk_and_the_fix_of_its_error() {
    let diagnosis = Diagnosis::MirrorFailed { error: MirrorError::ForeignWrite, link: "dr", topic: None };
    let finding = diagnosis.finding("why");
    assert_eq!(finding.code.as_deref(), Some("LOGS_DIVERGED"));
    assert!(finding.advice.expect("advice").contains("'lockstep mirror export TOPIC --link dr --file FILE'"));
}
