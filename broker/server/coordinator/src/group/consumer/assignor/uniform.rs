//! The uniform assignor: the members' partition counts differ by at most one, and members keep their partitions as far as that allows.
//!
//! If all members subscribe to the same topics, each member's count is known in advance: members above it give up their last partitions,
//! and members below it take free ones. Otherwise each free partition goes to the subscriber with the fewest partitions. Then single
//! partitions move from the most loaded to the least loaded subscribers, while that makes the loads more equal. Each move reduces the sum
//! of the squared loads, so this ends.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::TopicId;

use super::GroupSpec;
use crate::group::consumer::record::Partitions;

type Partition = (TopicId, i32);

pub(super) fn assign(spec: &GroupSpec<'_>) -> BTreeMap<String, Partitions> {
    let mut shares = Shares::kept(spec);
    let mut subscriptions = spec.members.values().map(|member| &member.topics);
    let first = subscriptions.next();
    if subscriptions.all(|topics| Some(topics) == first) {
        shares.even_out()
    } else {
        shares.spread(spec)
    }
    shares.finish()
}

/// The assignment in progress.
struct Shares<'a> {
    by_member: BTreeMap<&'a str, BTreeSet<Partition>>,
    /// Partitions without an owner.
    free: BTreeSet<Partition>,
}

impl<'a> Shares<'a> {
    /// Starts with the partitions that members may keep: the topic is subscribed, the partition exists, and no other member has it.
    fn kept(spec: &GroupSpec<'a>) -> Self {
        let mut free: BTreeSet<Partition> = spec.topics.iter().flat_map(|(topic, count)| (0..*count).map(|p| (*topic, p))).collect();
        let mut by_member = BTreeMap::new();
        for (id, member) in &spec.members {
            let had = member.target.into_iter().flatten().filter(|(topic, _)| member.topics.contains(topic));
            let had = had.flat_map(|(topic, partitions)| partitions.iter().map(|partition| (*topic, *partition)));
            by_member.insert(*id, had.filter(|partition| free.remove(partition)).collect());
        }
        Shares { by_member, free }
    }

    /// Balances members that all subscribe to the same topics: their counts differ by at most one.
    fn even_out(&mut self) {
        let members = self.by_member.len();
        let total = self.free.len() + self.by_member.values().map(BTreeSet::len).sum::<usize>();
        let (least, mut larger) = (total / members, total % members);
        // Members that already have more than the minimum keep one more, as long as larger shares are available.
        for share in self.by_member.values_mut() {
            let quota = if share.len() > least && larger > 0 {
                larger -= 1;
                least + 1
            } else {
                least
            };
            while share.len() > quota {
                self.free.extend(share.pop_last());
            }
        }
        for share in self.by_member.values_mut() {
            // The remaining larger shares go to members that do not have one yet.
            let quota = if share.len() <= least && larger > 0 {
                larger -= 1;
                least + 1
            } else {
                least
            };
            while share.len() < quota {
                let Some(partition) = self.free.pop_first() else { break };
                share.insert(partition);
            }
        }
        debug_assert!(self.free.is_empty(), "{} partitions are left", self.free.len());
    }

    /// Distributes free partitions to members with different subscriptions.
    fn spread(&mut self, spec: &GroupSpec<'a>) {
        let mut subscribers: BTreeMap<TopicId, Vec<&'a str>> = BTreeMap::new();
        for (id, member) in &spec.members {
            member.topics.iter().for_each(|topic| subscribers.entry(*topic).or_default().push(id));
        }
        // Start with the topics that have the fewest subscribers; the others can balance the loads later.
        let mut free: Vec<Partition> = std::mem::take(&mut self.free).into_iter().collect();
        free.sort_by_key(|(topic, partition)| (subscribers.get(topic).map_or(0, Vec::len), *topic, *partition));
        for of_topic in free.chunk_by(|a, b| a.0 == b.0) {
            let mut takers = self.by_load(subscribers.get(&of_topic[0].0).into_iter().flatten().copied());
            for partition in of_topic {
                let Some((load, fewest)) = takers.pop_first() else { break };
                self.by_member.entry(fewest).or_default().insert(*partition);
                takers.insert((load + 1, fewest));
            }
        }
        let mut moved = true;
        while moved {
            moved = false;
            for (topic, takers) in &subscribers {
                moved |= self.level(*topic, takers);
            }
        }
    }

    fn by_load(&self, members: impl Iterator<Item = &'a str>) -> BTreeSet<(usize, &'a str)> {
        members.map(|id| (self.load(id), id)).collect()
    }

    fn load(&self, member: &str) -> usize {
        self.by_member.get(member).map_or(0, BTreeSet::len)
    }

    fn last_of(&self, member: &str, topic: TopicId) -> Option<Partition> {
        self.by_member.get(member)?.range((topic, 0)..=(topic, i32::MAX)).next_back().copied()
    }

    /// Moves partitions of the topic from its most loaded owners to its least loaded subscribers, while that makes the loads more equal.
    /// Returns whether any has moved.
    fn level(&mut self, topic: TopicId, subscribers: &[&'a str]) -> bool {
        let mut takers = self.by_load(subscribers.iter().copied());
        let mut owners = self.by_load(subscribers.iter().copied().filter(|id| self.last_of(id, topic).is_some()));
        let mut moved = false;
        while let (Some(&(high, most)), Some(&(low, least))) = (owners.last(), takers.first())
            && high > low + 1
            && let Some(partition) = self.last_of(most, topic)
        {
            self.by_member.entry(most).or_default().remove(&partition);
            self.by_member.entry(least).or_default().insert(partition);
            for (id, before) in [(most, high), (least, low)] {
                takers.remove(&(before, id));
                owners.remove(&(before, id));
                takers.insert((self.load(id), id));
                owners.extend(self.last_of(id, topic).map(|_| (self.load(id), id)));
            }
            moved = true;
        }
        moved
    }

    fn finish(self) -> BTreeMap<String, Partitions> {
        let mut all = BTreeMap::new();
        for (id, share) in self.by_member {
            let mut partitions = Partitions::new();
            for (topic, partition) in share {
                partitions.entry(topic).or_default().insert(partition);
            }
            if !partitions.is_empty() {
                all.insert(id.to_owned(), partitions);
            }
        }
        all
    }
}
