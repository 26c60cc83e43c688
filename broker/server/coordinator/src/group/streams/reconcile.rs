//! Moves a member of a streams group one step towards its target, by the states of `consumer/reconcile.rs`.
//!
//! An active task is assigned once its previous owner has given it up. No task is assigned while another thread of the process has a copy,
//! because both would use one state directory. A standby that becomes active in the same member changes its role in one step.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::planted::planted;

use super::record::{Current, REVOKING, STABLE, Streams, Target, Task, WAITING, active_tasks, collect, each, has, with_epochs};
use crate::group::roster::Roster;

/// The member's next state, if it changes. `owned` are the tasks that it reports; without a report it may run all that it was given.
pub(super) fn reconcile(roster: &Roster<Streams>, member: &str, owned: Option<&Target>) -> Option<Current> {
    let (current, target, epoch) = (roster.current_of(member), roster.target_of(member), roster.assignment_epoch());
    let has_given_up = |state: &Current| {
        with_epochs(&state.revoking_active).all(|(task, _)| owned.is_some_and(|owned| !has(&owned.active, task)))
            && each(&state.revoking_standby).all(|task| owned.is_some_and(|owned| !has(&owned.standby, task)))
    };
    if current.is_settled_at(epoch) || !has_given_up(&current) {
        return None;
    }
    let (mut active, lost_active): (BTreeMap<_, _>, _) = with_epochs(&current.active).partition(|(task, _)| has(&target.active, *task));
    let (mut standby, lost_standby): (BTreeSet<_>, _) =
        each(&current.standby).partition(|task| has(&target.standby, *task) || has(&target.active, *task));
    let mut next = Current {
        epoch: current.epoch,
        previous_epoch: current.previous_epoch,
        state: REVOKING,
        revoking_active: active_tasks(lost_active),
        revoking_standby: collect(lost_standby),
        ..Current::default()
    };
    if has_given_up(&next) || planted!(TaskAssignedEarly) {
        let mut new_active: BTreeSet<Task<'_>> = each(&target.active).filter(|task| !active.contains_key(task)).collect();
        let mut new_standby: BTreeSet<Task<'_>> = each(&target.standby).filter(|task| !standby.contains(task)).collect();
        let wanted = new_active.len() + new_standby.len();
        if wanted > 0 {
            keep_free(roster, member, &mut new_active, &mut new_standby);
        }
        let state = if new_active.len() + new_standby.len() < wanted { WAITING } else { STABLE };
        standby.retain(|task| !new_active.contains(task));
        standby.extend(new_standby);
        active.extend(new_active.into_iter().map(|task| (task, epoch)));
        let previous_epoch = if epoch == current.epoch { current.previous_epoch } else { current.epoch };
        next = Current { epoch, previous_epoch, state, ..Current::default() };
    }
    Some(Current { active: active_tasks(active), standby: collect(standby), ..next }).filter(|next| *next != *current)
}

/// Removes the tasks for which the member must wait.
fn keep_free(roster: &Roster<Streams>, member: &str, active: &mut BTreeSet<Task<'_>>, standby: &mut BTreeSet<Task<'_>>) {
    let process_of = |member: &str| roster.members.get(member).map(|member| &member.process_id);
    let own_process = process_of(member);
    let is_free = |task: Task<'_>, as_active: bool| {
        roster.index.holders(task).iter().filter(|holder| *holder.member != *member).all(|holder| match process_of(&holder.member) {
            None => true,
            process => process != own_process && !(as_active && holder.is_active),
        })
    };
    active.retain(|task| is_free(*task, true));
    standby.retain(|task| is_free(*task, false));
}
