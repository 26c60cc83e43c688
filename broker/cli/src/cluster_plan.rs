//! Plans where replicas go, for `coreline topic replicas` and `coreline cluster balance`. Pure.
//!
//! Each topic is spread evenly first, and then the sum of all topics. Loads are numbers of partitions, not bytes or traffic.

use std::collections::BTreeMap;

use super::cluster_state::{Placed, State};

/// Partitions with their new replicas.
pub(crate) type Plan<'a> = Vec<(&'a Placed, Vec<i32>)>;

/// Counts by node, for each topic and for all.
#[derive(Default)]
struct Load<'a>(BTreeMap<(Option<&'a str>, i32), i64>);

impl<'a> Load<'a> {
    fn add(&mut self, p: &'a Placed, nodes: &[i32], change: i64) {
        for key in nodes.iter().flat_map(|node| [(Some(p.name.0.as_str()), *node), (None, *node)]) {
            *self.0.entry(key).or_default() += change;
        }
    }

    /// The node's count in the partition's topic, and in all topics.
    fn of(&self, p: &'a Placed, node: i32) -> [i64; 2] {
        [Some(p.name.0.as_str()), None].map(|topic| self.0.get(&(topic, node)).copied().unwrap_or(0))
    }

    /// How much more `from` has than `to`, if moving one makes them more even.
    fn gain(&self, p: &'a Placed, from: i32, to: i32) -> Option<[i64; 2]> {
        let (from, to) = (self.of(p, from), self.of(p, to));
        Some([from[0] - to[0], from[1] - to[1]]).filter(|more| *more > [1, 1])
    }
}

/// The number of other replicas in a node's rack.
fn in_rack(state: &State, replicas: &[i32], node: i32) -> usize {
    let rack = |id: i32| state.find(id).and_then(|node| node.rack.as_ref());
    replicas.iter().filter(|other| **other != node && rack(node).is_some() && rack(**other) == rack(node)).count()
}

/// Gives each partition `factor` replicas, as far as nodes take them. When replicas go, the leader and those in sync stay.
pub(crate) fn with_factor<'a>(state: &'a State, partitions: &[&'a Placed], factor: usize) -> Plan<'a> {
    let mut load = Load::default();
    state.partitions.iter().for_each(|p| load.add(p, p.target(), 1));
    let one = |p: &&'a Placed| {
        let mut replicas = p.target().to_vec();
        while replicas.len() < factor {
            let free = state.nodes.iter().filter(|node| node.takes_replicas() && !replicas.contains(&node.id)).map(|node| node.id);
            let Some(best) = free.min_by_key(|id| (in_rack(state, &replicas, *id), load.of(p, *id))) else { break };
            load.add(p, &[best], 1);
            replicas.push(best);
        }
        while replicas.len() > factor {
            let stays = |id: i32| state.find(id).is_some_and(|node| !node.leaving);
            let burden =
                |id: &i32| (!p.in_sync.contains(id), !stays(*id), p.leader != Some(*id), in_rack(state, &replicas, *id), load.of(p, *id));
            let Some(worst) = replicas.iter().copied().max_by_key(burden) else { break };
            load.add(p, &[worst], -1);
            replicas.retain(|id| *id != worst);
        }
        (*p, replicas)
    };
    changed(partitions.iter().map(one).collect())
}

/// Evens out the replicas and then the preferred leaders. No partition ends up in fewer racks.
pub(crate) fn balance(state: &State) -> Plan<'_> {
    let mut plan: Plan<'_> = state.partitions.iter().map(|p| (p, p.target().to_vec())).collect();
    let mut load = Load::default();
    plan.iter().for_each(|(p, replicas)| load.add(p, replicas, 1));
    // Every step lowers the number of replicas that share a rack, or keeps it and lowers the sum of the squared counts, so this ends.
    while each(&mut plan, |p, replicas| {
        let others = state.nodes.iter().filter(|node| node.takes_replicas() && !replicas.contains(&node.id));
        let steps = others.flat_map(|to| (0..replicas.len()).map(move |place| (place, to.id))).filter_map(|(place, to)| {
            let rest = [&replicas[..place], &replicas[place + 1..]].concat();
            let racks = in_rack(state, &rest, replicas[place]).checked_sub(in_rack(state, &rest, to))?;
            let gain = load.gain(p, replicas[place], to);
            (racks > 0 || gain.is_some()).then_some(((racks, gain, std::cmp::Reverse(load.of(p, to))), place, to))
        });
        let (_, place, to) = steps.max()?;
        load.add(p, &[replicas[place]], -1);
        load.add(p, &[to], 1);
        replicas[place] = to;
        Some(())
    }) {}
    let mut leaders = Load::default();
    plan.iter().for_each(|(p, replicas)| leaders.add(p, &replicas[..replicas.len().min(1)], 1));
    while each(&mut plan, |p, replicas| {
        let (_, place) = (1..replicas.len()).filter_map(|place| Some((leaders.gain(p, replicas[0], replicas[place])?, place))).max()?;
        leaders.add(p, &replicas[..1], -1);
        replicas.swap(0, place);
        leaders.add(p, &replicas[..1], 1);
        Some(())
    }) {}
    changed(plan)
}

/// Tries a step on every partition; true if one was made.
fn each<'a>(plan: &mut Plan<'a>, mut step: impl FnMut(&'a Placed, &mut Vec<i32>) -> Option<()>) -> bool {
    plan.iter_mut().filter_map(|(p, replicas)| step(p, replicas)).count() > 0
}

/// Leaves out the partitions that stay as they are.
pub(crate) fn changed(mut plan: Plan<'_>) -> Plan<'_> {
    plan.retain(|(p, replicas)| p.target() != replicas);
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(state: &State, plan: &Plan<'_>) -> State {
        let mut after = state.clone();
        plan.iter().for_each(|(p, replicas)| after.partitions[p.name.1 as usize].replicas.clone_from(replicas));
        after
    }

    fn counts(state: &State, places: usize) -> Vec<usize> {
        state
            .nodes
            .iter()
            .map(|node| state.partitions.iter().filter(|p| p.replicas.iter().take(places).any(|id| *id == node.id)).count())
            .collect()
    }

    #[test]
    fn a_new_node_gets_its_share_and_nothing_else_is_copied() {
        let state = State::sample(&["", "", "", ""], &[&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(4));
        let plan = balance(&state);
        let balanced = after(&state, &plan);
        assert_eq!((counts(&balanced, 3), counts(&balanced, 1)), (vec![9; 4], vec![3; 4]));
        assert_eq!(plan.iter().flat_map(|(p, to)| to.iter().filter(|id| !p.replicas.contains(id))).count(), 9);
        assert!(balance(&balanced).is_empty());
    }

    #[test]
    fn racks_go_before_numbers() {
        let state = State::sample(&["a", "b", "b", "b"], &[&[1, 2][..], &[1, 3], &[1, 4], &[2, 3]]);
        assert_eq!(counts(&after(&state, &balance(&state)), 2)[0], 4);
        let single = State::sample(&["a", "a", "b"], &[&[1][..], &[1], &[2]]);
        let plan = with_factor(&single, &single.partitions.iter().collect::<Vec<_>>(), 2);
        assert!(plan.len() == 3 && plan.iter().all(|(_, replicas)| replicas[1] == 3));
    }

    #[test]
    fn replicas_that_are_out_of_sync_go_first() {
        let mut state = State::sample(&["", "", ""], &[&[1, 2, 3]]);
        (state.partitions[0].in_sync, state.partitions[0].leader) = (vec![2, 3], Some(3));
        let kept = |factor| with_factor(&state, &[&state.partitions[0]], factor).remove(0).1;
        assert_eq!((kept(2), kept(1)), (vec![2, 3], vec![3]));
    }
}
