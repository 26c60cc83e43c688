//! Deadlines of consumer groups: set by decisions or after a reload, and handled when they pass.

use std::rc::Rc;

use super::draft::Draft;
use super::slot::Waiting;
use super::{ConsumerGroup, Deadline, View};
use crate::group::consumer::record::MemberState;
use crate::group::{Context, Group, Slot, Timer};

impl Slot {
    pub(super) fn set_deadlines(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, deadlines: Vec<Deadline>) {
        let mut forgotten = (Default::default(), Default::default());
        let (rejoining, unconfirmed) = match self.groups.get_mut(group_id) {
            Some(Group::Consumer(group)) => (&mut group.rejoining, &mut group.unconfirmed),
            _ => (&mut forgotten.0, &mut forgotten.1),
        };
        for deadline in deadlines {
            let group = group_id.clone();
            match deadline {
                Deadline::Session(id, after_ms) => ctx.set_timer(Timer::Session { group, member: id.into() }, after_ms),
                Deadline::Reconcile(id, after_ms) => ctx.set_or_clear_timer(Timer::Reconcile { group, member: id.into() }, after_ms),
                Deadline::Sync(id, after_ms) => ctx.set_or_clear_timer(Timer::MemberSync { group, member: id.into() }, after_ms),
                Deadline::Confirm(id, true) => _ = unconfirmed.insert(id),
                Deadline::Confirm(id, false) => _ = unconfirmed.remove(&id),
                Deadline::Rejoin(id, Some(after_ms)) => {
                    if rejoining.insert(id.clone()) {
                        ctx.set_timer(Timer::Rejoin { group, member: id.into() }, after_ms);
                    }
                }
                Deadline::Rejoin(id, None) => {
                    rejoining.remove(&id);
                    ctx.clear_timer(Timer::Rejoin { group, member: id.into() });
                }
                Deadline::None(id) => {
                    rejoining.remove(&id);
                    unconfirmed.remove(&id);
                    let member = Rc::<str>::from(id);
                    ctx.clear_timer(Timer::Session { group: group.clone(), member: member.clone() });
                    ctx.clear_timer(Timer::Reconcile { group: group.clone(), member: member.clone() });
                    ctx.clear_timer(Timer::Rejoin { group: group.clone(), member: member.clone() });
                    ctx.clear_timer(Timer::MemberSync { group, member });
                }
            }
        }
    }

    /// Handles a deadline of a consumer group, or of a group that is changing its kind. Returns any other deadline.
    pub(in crate::group) fn consumer_expired(&mut self, ctx: &mut Context<'_>, timer: Timer) -> Option<Timer> {
        let (group_id, member) = match &timer {
            Timer::Session { group, member }
            | Timer::Reconcile { group, member }
            | Timer::Rejoin { group, member }
            | Timer::MemberSync { group, member } => (group.clone(), Some(member.to_string())),
            Timer::Rebalance(group) | Timer::Sync(group) => (group.clone(), None),
            _ => return Some(timer),
        };
        if self.converting.contains(&group_id) {
            self.wait(ctx, &group_id, Waiting::Expired(timer));
            return None;
        }
        let (Some(Group::Consumer(group)), Some(member)) = (self.groups.get_mut(&group_id), member) else { return Some(timer) };
        if matches!(timer, Timer::Rejoin { .. }) {
            group.rejoining.remove(&member);
        }
        // The former id of a static member ends only with its session.
        if matches!(timer, Timer::Session { .. }) {
            group.unconfirmed.remove(&member);
        }
        if ctx.writes.any_state_of_group(&group_id) {
            self.wait(ctx, &group_id, Waiting::Expired(timer));
            return None;
        }
        let state = self.image.consumer.get(&*group_id)?;
        let current = state.current_of(&member);
        let is_over = state.members.contains_key(&member)
            && (!matches!(timer, Timer::Reconcile { .. }) || current.state == MemberState::UnrevokedPartitions);
        if is_over {
            tracing::info!(group = %group_id, %member, %timer, "a deadline has passed, the member is removed");
            let draft = Draft::new(&mut self.image.consumer, &group_id);
            let decision = Slot::fence(&View::of(ctx, &group_id), draft, &[member], None);
            self.carry_out(ctx, &group_id, None, decision);
        }
        None
    }

    /// Sets the deadlines after a reload: every member gets a full session and the full time to give up partitions.
    pub(in crate::group) fn resume_consumer(&mut self, ctx: &mut Context<'_>, group_id: &str) {
        let group_id: Rc<str> = Rc::from(group_id);
        let Some(state) = self.image.consumer.get(&*group_id) else { return };
        let mut deadlines = Vec::new();
        for (id, member) in &state.members {
            deadlines.push(Deadline::Session(id.clone(), self.session_timeout_ms(ctx, &group_id, id)));
            if member.classic.is_none() && state.current_of(id).state == MemberState::UnrevokedPartitions {
                deadlines.push(Deadline::Reconcile(id.clone(), Some(member.rebalance_timeout_ms)));
            }
        }
        self.groups.insert(group_id.clone(), Group::Consumer(Box::new(ConsumerGroup::new(group_id.clone()))));
        self.set_deadlines(ctx, &group_id, deadlines);
    }

    pub(super) fn session_timeout_ms(&self, ctx: &Context<'_>, group_id: &str, member: &str) -> i32 {
        let classic = self.image.consumer.get(group_id).and_then(|state| state.members.get(member)?.classic.as_ref());
        let view = View::of(ctx, group_id);
        classic.map_or_else(|| view.session_timeout_ms(), |classic| classic.session_timeout_ms)
    }
}
