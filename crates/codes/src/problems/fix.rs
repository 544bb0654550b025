//! Adapts the fix of a problem to its cause and to the state of its link.

use api_model::ProblemKind;
use catalog::Link;

use super::{Circumstances, Standbys, row};
use crate::placeholders::{with_link, with_topic};

/// Returns the fix for a problem that follows from another.
pub fn fix_of_symptom(cause: ProblemKind) -> String {
    format!("This follows from {}, so fix that first.", cause.code())
}

/// Returns the further fixes for clients that have moved with the stop of the link `other`.
pub fn fix_of_move(other: &str) -> String {
    let fix = "After 'lockstep link failback LINK', the mirrors get new records through their source, if that keeps \
               its topics. If the clients have stayed at the source, run 'lockstep link revert LINK', or delete the \
               stopped mirrors of that link.";
    with_link(fix, other)
}

/// `topic` is the problem's topic, if it concerns exactly one.
pub fn fix(kind: ProblemKind, circumstances: Circumstances, link: &Link, topic: Option<&str>) -> String {
    if let Some(outdated) = link.stamps.outdated.filter(|_| kind == ProblemKind::LinkTaken) {
        return format!("This fleet changes nothing for the link; {}.", outdated.advice(link));
    }
    let is_reversing = link.running_operation().is_some_and(|operation| operation.back.is_some());
    let fix = match kind {
        ProblemKind::Stopped if is_reversing => {
            "The link is being reversed. Check whether the reverse link needs a step from you."
        }
        ProblemKind::Stopped | ProblemKind::ActiveAtSource if circumstances.is_active_active => {
            "Clients write in both clusters, so the source topics stay in use. To mirror them again, run 'lockstep link \
             revert LINK'."
        }
        ProblemKind::SourceUnavailable if circumstances.is_active_active => {
            "Run 'lockstep doctor --link LINK' for the cause. Clients write in both clusters, so they can move to the \
             destination without a failover."
        }
        ProblemKind::SourceUnavailable => match circumstances.standbys {
            Standbys::Alone => row(kind).fix,
            Standbys::Several => {
                "Run 'lockstep doctor --link LINK' for the cause. If the source is lost, fail over only one of its \
                 standbys. 'lockstep link failover LINK --dry-run' says if another one has more records."
            }
            Standbys::SomeMoved => {
                "Run 'lockstep doctor --link LINK' for the cause. If the source is lost, run 'lockstep mirror failover \
                 TOPIC --link LINK' only for the topics whose clients have not moved yet."
            }
            Standbys::AllMoved => "The clients have already moved, so this link needs no failover.",
        },
        ProblemKind::Stopped if circumstances.is_chosen => {
            "To protect these topics again, run 'lockstep link promote LINK --topics NAMES --reverse'."
        }
        ProblemKind::Stopped => &format!(
            "{} If production has stayed at the source, run 'lockstep link revert LINK' instead.",
            row(kind).fix
        ),
        ProblemKind::ActiveAtSource if circumstances.is_chosen => {
            "Move each group with its last topic. Before it starts, run 'lockstep link sync-offsets LINK --late GROUP'."
        }
        ProblemKind::OffsetsNotOrdered if circumstances.is_first_copy && !link.is_paused() => {
            "This ends with the first copy, which 'lockstep link describe LINK --wait' follows."
        }
        ProblemKind::FewerReplicas if circumstances.is_first_copy => {
            "Wait for the replicas. To add them before the copy has caught up, run 'lockstep link update LINK --config \
             gap.fill.single.replica.ms=-1'."
        }
        _ => row(kind).fix,
    };
    let fix = with_link(fix, &link.name);
    // With a prefix, a new mirror and its source topic have different names.
    let is_ambiguous = matches!(kind, ProblemKind::MirrorDeleted | ProblemKind::PossibleSuccessor)
        && !link.prefix().is_empty();
    match topic {
        Some(topic) if !is_ambiguous => with_topic(&fix, topic),
        _ => fix,
    }
}
