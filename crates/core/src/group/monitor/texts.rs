//! Puts the condition of this node and the state of the voters into words. Nothing here decides anything.

use std::time::Duration;

use super::monitor::Observation;
use super::pace::Paces;
use super::tolerance::HinderedNodes;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::health::condition::Cause;
use crate::health::dates::DateAgreement;
use crate::health::measurements::Measurements;
use crate::health::problem::{Problem, ProblemKind};
use crate::io::MemberState;
use crate::log::configuration::{Configuration, ConfiguredNode};
use crate::log::storage::Phase;
use crate::wire::message::{Hindrance, Pace};

/// The problem that reports a cause of this node, if it has one here.
pub(super) fn of_cause(cause: Cause, measured: &Measurements, pace: &Pace, seen: &Observation<'_>) -> Option<Problem> {
    mutant!(SlownessUnreported => if cause == Cause::Slow { return None });
    let (kind, text): (_, &str) = match cause {
        Cause::Stopping => (ProblemKind::Stopped, "this node is stopping"),
        Cause::StorageFull => (ProblemKind::StorageFull, &format!("the storage is full: {}", seen.full?)),
        Cause::Slow => {
            (ProblemKind::SlowNode, &format!("this node is much slower than the others: {}", pace.slowest_part()))
        }
        Cause::Behind if measured.is_catching_up => {
            (ProblemKind::Behind, "this node has not caught up with the leader yet")
        }
        Cause::Behind => (ProblemKind::Behind, "this node does not store the leader's entries in time"),
        Cause::SlowDisk => (
            ProblemKind::SlowDisk,
            &format!("the disk of this node needs {} ms for a write", measured.disk.as_millis()),
        ),
        Cause::SlowApply => (ProblemKind::SlowApply, "this node needs seconds to apply a command"),
        // The node must shed its work all the same, but a restart would only begin the loading again.
        Cause::ApplyStuck if measured.is_loading_state => (ProblemKind::Behind, "this node is still loading its state"),
        Cause::ApplyStuck => {
            (ProblemKind::ApplyStuck, "this node has stopped applying commands, although others go on")
        }
        Cause::Damaged => (ProblemKind::Damaged, seen.damage?),
        Cause::WrongDate | Cause::DatesDiffer => return of_dates(measured.dates),
        // The operator has asked for these.
        Cause::Drained | Cause::Withdrawn => return None,
        // The leader's report names this node as unfit.
        Cause::DiskStuck | Cause::Resting => return None,
        // The driver knows the details, and reports these itself.
        Cause::Halted | Cause::Hung | Cause::CannotServe | Cause::LogBlocked => return None,
        Cause::NearLimit | Cause::MemoryFull => return None,
    };
    Some(Problem::new(kind, text))
}

fn of_dates(dates: DateAgreement) -> Option<Problem> {
    match dates {
        DateAgreement::Agree => None,
        DateAgreement::Outvoted { own, majority } => {
            let side = if own > majority { "ahead of" } else { "behind" };
            let text = format!("the clock of this node is {} {side} most voters", roughly(own.distance(majority)));
            Some(Problem::new(ProblemKind::WrongDate, text))
        }
        DateAgreement::Differ(by) => {
            let text = format!("the clocks of the voters are up to {} apart, and no majority agrees", roughly(by));
            Some(Problem::new(ProblemKind::DatesDiffer, text))
        }
    }
}

/// Rounds to the nearest unit. Clocks are often wrong by whole hours, and jitter must not change the text.
fn roughly(time: Duration) -> String {
    let units = [(365.0 * 86_400.0, "years"), (86_400.0, "days"), (3_600.0, "hours"), (60.0, "minutes")];
    let seconds = time.as_secs_f64();
    // A unit is used from about two of it on, so that the plural fits.
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 1.9 * length).unwrap_or((1.0, "seconds"));
    format!("{:.0} {unit}", seconds / length)
}

pub(super) fn of_slow_voters(configuration: &Configuration, paces: &Paces) -> impl Iterator<Item = Problem> {
    voters(configuration).filter_map(|node| {
        let (_, pace) = paces.peers.get(&node.id).filter(|(_, pace)| pace.is_slow)?;
        let text = format!("the voter {} is much slower than the others: {}", node.name, pace.slowest_part());
        Some(Problem::new(ProblemKind::VoterSlow, text))
    })
}

/// The problems of the voters. `hindered` has the nodes on which the cluster cannot rely, by the leader's report.
pub(super) fn of_voters(cx: &Context, configuration: &Configuration, hindered: &HinderedNodes) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !hindered.can_commit(configuration) {
        problems.push(Problem::new(ProblemKind::NoQuorum, "most voters do not store the leader's entries"));
    }
    for ConfiguredNode { id, name, .. } in voters(configuration) {
        let Some(hindrance) = hindered.of(*id) else { continue };
        let member = cx.membership().gossiped(*id);
        let has_stopped = member.is_some_and(|member| member.restarting || member.state == MemberState::Left);
        let (kind, text) = match hindrance {
            _ if has_stopped => (ProblemKind::VoterStopped, "has stopped"),
            Hindrance::Silent => (ProblemKind::VoterSilent, "does not answer the leader"),
            Hindrance::Behind => {
                sometimes(Situation::VoterBehind);
                (ProblemKind::VoterBehind, "does not store the leader's entries in time")
            }
            Hindrance::Unfit => (ProblemKind::VoterUnfit, "has trouble with its storage or a state machine"),
        };
        problems.push(Problem::new(kind, format!("the voter {name} {text}")));
    }
    for pair in &hindered.unlinked {
        let [Some(one), Some(other)] = pair.map(|id| Some(&configuration.get(id)?.name)) else { continue };
        let text = format!("the voters {} and {} have no working connection", one.min(other), one.max(other));
        problems.push(Problem::new(ProblemKind::VotersUnlinked, text));
    }
    let voters = configuration.voters().count();
    let wanted = configuration.voters_wanted();
    if voters < wanted {
        problems.push(Problem::new(ProblemKind::FewVoters, format!("the cluster has {voters} of {wanted} voters")));
    } else if let Some(asked) = unmet_voter_count(cx, configuration) {
        let text = format!(
            "this node asks for {asked} voters, but the cluster was founded with {wanted}, and keeps that number until \
             you run `slimcluster voters {asked}`"
        );
        problems.push(Problem::new(ProblemKind::FewVoters, text));
    } else if voters == 2 {
        problems.push(Problem::new(ProblemKind::FewVoters, "the cluster has 2 voters, and needs both"));
    }
    problems
}

/// The number of voters in this node's settings, if the cluster has grown but its voters have not. A number other than
/// that of the first voters is the choice of an operator.
fn unmet_voter_count(cx: &Context, configuration: &Configuration) -> Option<usize> {
    let Phase::Formed { founders, .. } = &cx.identity().phase else { return None };
    let options = &cx.options().consensus.as_ref()?.bootstrap;
    let wanted = configuration.voters_wanted();
    let has_grown = wanted == founders.nodes().len() && configuration.learners().next().is_some();
    let is_unmet = has_grown && options.may_vote && options.voters_asked > wanted;
    (is_unmet && !mutant!(GrowthUnreported)).then_some(options.voters_asked)
}

fn voters(configuration: &Configuration) -> impl Iterator<Item = &ConfiguredNode> {
    configuration.nodes().iter().filter(|node| configuration.is_voter(node.id))
}
