//! Checks that a mirror is never rated better than the findings of its link that concern it.

use api_model::ProtectionLevel::{AtRisk, Partial, Protected, Unknown, Unprotected};
use api_model::Risk;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};

use super::*;

/// These are about the topics that have no running mirror, although they may name none of them.
const OF_OTHER_TOPICS: [ProblemKind; 4] =
    [TopicsHidden, AutoCreatePaused, LossNotChecked, SchemaReleaseFailed];

fn concerns(risk: &Risk, topic: &str) -> bool {
    let is_of_link = risk.topic_count == 0 && OF_OTHER_TOPICS.iter().all(|kind| kind.code() != risk.code);
    // Auto-create names the source topics that it cannot mirror.
    risk.code != AutoCreateFailed.code() && (is_of_link || risk.topics.iter().any(|named| named == topic))
}

/// Returns the level of each mirror.
#[track_caller]
fn check_mirrors(world: &World) -> Vec<ProtectionLevel> {
    let link = world.row().protection;
    let check = |row: api_model::MirrorRow| {
        let own = row.protection;
        let risks = link.risks.iter().filter(|risk| risk.severity > RiskSeverity::Notice);
        for risk in risks.filter(|risk| own.level != Unprotected && concerns(risk, &row.mirror_topic_name)) {
            let is_same = |other: &Risk| other.code == risk.code && other.severity == risk.severity;
            assert!(own.risks.iter().any(is_same), "{risk:#?} is missing from {own:#?}");
            let levels: &[_] =
                if risk.severity == RiskSeverity::Error { &[AtRisk] } else { &[AtRisk, Unknown, Partial] };
            assert!(levels.contains(&own.level), "{own:#?}");
        }
        own.level
    };
    world.mirror_rows().into_iter().map(check).collect()
}

#[test]
fn no_kind_of_problem_leaves_a_mirror_better_than_its_link_knows() {
    for kind in ProblemKind::ALL {
        for consistency in [None, Some(Link::TRANSACTIONAL)] {
            println!("{kind:?} {consistency:?}");
            let mut world = World::new(3);
            arrange(&mut world, *kind);
            consistency.inspect(|value| world.set(Link::CONSISTENCY_KEY, value));
            check_mirrors(&world);
        }
    }
}

#[test]
fn offsets_that_one_mirror_holds_back_are_old_for_every_topic() {
    let mut world = World::new(2);
    arrange(&mut world, OffsetsOld);
    let other = world.mirror_rows().remove(1).protection;
    assert_eq!(other.level, Partial);
    assert_eq!(other.risks[0].code, "OFFSETS_OLD");
    assert_eq!(other.offsets_age_ms, Some(90_000));
}

#[test]
fn skipping_groups_and_acls_that_are_held_back_concern_every_mirror() {
    let mut world = World::new(2);
    world.observed.group_states.get_or_insert_default().skipping.insert("drill".into());
    assert_eq!(check_mirrors(&world), [Partial, Partial]);
    let mut world = World::new(2);
    let held = RiskChange::of_link(RiskKind::AccessNotCopied, Some(ObservedRisk::new("why")));
    world.link.record_risks([held], 1);
    assert_eq!(check_mirrors(&world), [Partial, Partial]);
}

#[test]
fn a_problem_of_other_topics_leaves_a_mirror_protected() {
    for kind in [TopicNotMirrored, TopicsHidden, AutoCreateFailed, SourceTopicRecreated] {
        // A finding lists only its first topics.
        let mut world = World::new(150);
        arrange(&mut world, kind);
        assert_ne!(world.row().protection.level, Protected);
        assert!(world.mirror_rows().into_iter().all(|row| row.protection.level == Protected));
    }
}

#[test]
fn a_task_error_concerns_only_its_topics_and_each_has_its_own_words() {
    let mut world = World::new(3);
    let errors = ["t0", "t1"].map(|topic| Problem::of_topic(Failed, &topic.into(), format!("no {topic}")));
    world.observed.set_task(OFFSET_SYNC, errors.into());
    assert_eq!(check_mirrors(&world), [AtRisk, AtRisk, Protected]);
    let second = world.mirror_rows().remove(1).protection;
    assert_eq!(second.risks[0].message, "the task ConsumerOffsetSync is in error: no t1");
}
