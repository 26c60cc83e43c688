//! Plans where replicas go, for `coreline topic replicas` and `coreline cluster balance`. Pure.
//!
//! Each topic is spread evenly first, and then the sum of all topics. Then large and small replicas change places until the nodes hold
//! about the same bytes. Traffic does not count.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coreline_health::state::{Placed, State};

/// Nodes that differ by less than this many bytes, or by less than a tenth, count as even.
const GAP_BYTES_MIN: i64 = 64 << 20;
/// The largest replicas of a node for which an exchange is looked for.
const LARGEST_TRIED: usize = 256;

/// Partitions with their new replicas.
pub type Plan<'a> = Vec<(&'a Placed, Vec<i32>)>;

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
pub fn with_factor<'a>(state: &'a State, partitions: &[&'a Placed], factor: usize) -> Plan<'a> {
    let mut load = Load::default();
    state.partitions.iter().for_each(|p| load.add(p, p.target(), 1));
    let one = |p: &&'a Placed| {
        let mut replicas = p.target().to_vec();
        while replicas.len() < factor {
            let free = state
                .nodes
                .iter()
                .filter(|node| node.takes_replicas() && !node.cordoned && !replicas.contains(&node.id))
                .map(|node| node.id);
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

/// Evens out the numbers of replicas, their bytes, and then the preferred leaders. No partition ends up in fewer racks, and no preferred
/// leader in a worse one.
pub fn balance<'a>(state: &'a State, size: &dyn Fn(&Placed) -> i64) -> Plan<'a> {
    let mut plan: Plan<'_> = state.partitions.iter().map(|p| (p, p.target().to_vec())).collect();
    let (mut load, sizes) = (Load::default(), state.partitions.iter().map(size).collect::<Vec<_>>());
    plan.iter().for_each(|(p, replicas)| load.add(p, replicas, 1));
    // Every step lowers the number of replicas that share a rack, or else the sum of the squared counts, or else that of the squared bytes,
    // so this ends.
    loop {
        while each(&mut plan, |p, replicas| even_counts(state, &mut load, p, replicas)) {}
        if std::iter::from_fn(|| even_bytes(state, &mut load, &mut plan, &sizes)).count() == 0 {
            break;
        }
    }
    let mut leaders = Load::default();
    plan.iter().for_each(|(p, replicas)| leaders.add(p, &replicas[..replicas.len().min(1)], 1));
    while each(&mut plan, |p, replicas| {
        let places = (1..replicas.len()).filter(|place| state.leader_rank(p, replicas[*place]) <= state.leader_rank(p, replicas[0]));
        let (_, place) = places.filter_map(|place| Some((leaders.gain(p, replicas[0], replicas[place])?, place))).max()?;
        leaders.add(p, &replicas[..1], -1);
        replicas.swap(0, place);
        leaders.add(p, &replicas[..1], 1);
        Some(())
    }) {}
    changed(plan)
}

/// How many fewer replicas share a rack if `to` takes the place of `from`; `None` if more do, or the lead would be in a worse rack.
fn rack_gain(state: &State, p: &Placed, replicas: &[i32], from: i32, to: i32) -> Option<usize> {
    if replicas.first() == Some(&from) && state.leader_rank(p, to) > state.leader_rank(p, from) {
        return None;
    }
    let rest: Vec<i32> = replicas.iter().copied().filter(|id| *id != from).collect();
    in_rack(state, &rest, from).checked_sub(in_rack(state, &rest, to))
}

fn shift<'a>(load: &mut Load<'a>, p: &'a Placed, replicas: &mut [i32], from: i32, to: i32) {
    load.add(p, &[from], -1);
    load.add(p, &[to], 1);
    replicas.iter_mut().filter(|id| **id == from).for_each(|id| *id = to);
}

/// Moves one replica of a partition, if that makes racks or counts more even.
fn even_counts<'a>(state: &State, load: &mut Load<'a>, p: &'a Placed, replicas: &mut [i32]) -> Option<()> {
    let others = state.nodes.iter().filter(|node| node.takes_replicas() && !node.full && !node.cordoned && !replicas.contains(&node.id));
    let steps = others.flat_map(|to| (0..replicas.len()).map(move |place| (place, to.id))).filter_map(|(place, to)| {
        let (racks, gain) = (rack_gain(state, p, replicas, replicas[place], to)?, load.gain(p, replicas[place], to));
        (racks > 0 || gain.is_some()).then_some(((racks, gain, Reverse(load.of(p, to))), place, to))
    });
    let (_, place, to) = steps.max()?;
    shift(load, p, replicas, replicas[place], to);
    Some(())
}

/// Exchanges a large replica of a node with many bytes for a small one of a node with few. Racks and counts stay as even as they are.
fn even_bytes<'a>(state: &State, load: &mut Load<'a>, plan: &mut Plan<'a>, sizes: &[i64]) -> Option<()> {
    let held = |node: i32| (0..plan.len()).filter(|at| plan[*at].1.contains(&node)).collect::<Vec<_>>();
    // An exchange gives a replica to both nodes.
    let open = state.nodes.iter().filter(|node| !node.cordoned);
    let mut nodes: Vec<_> = open.map(|node| (held(node.id).iter().map(|at| sizes[*at]).sum::<i64>(), node.id, node.full)).collect();
    nodes.sort_unstable();
    // The replicas that may go from one node to another, the smallest first.
    let movable = |from: i32, to: i32| {
        let mut all = held(from);
        all.retain(|at| !plan[*at].1.contains(&to) && rack_gain(state, plan[*at].0, &plan[*at].1, from, to).is_some());
        all.sort_by_key(|at| sizes[*at]);
        all
    };
    let has_more = |at: usize, from: i32, to: i32| load.of(plan[at].0, from)[0] > load.of(plan[at].0, to)[0];
    let mut pairs = nodes.iter().rev().flat_map(|heavy| nodes.iter().filter(|(.., full)| !full).map(move |light| (*heavy, *light)));
    let (large, small, heavy, light) = pairs.find_map(|((more, heavy, _), (less, light, _))| {
        let gap = Some(more - less).filter(|gap| *gap > (more / 10).max(GAP_BYTES_MIN))?;
        let smalls = movable(light, heavy);
        movable(heavy, light).into_iter().rev().take(LARGEST_TRIED).find_map(|large| {
            // The gap must shrink, and by enough to be worth the two copies.
            let worthwhile = smalls.iter().copied().take_while(|small| 3 * sizes[*small] < 2 * sizes[large]);
            let small = worthwhile.filter(|small| sizes[large] - sizes[*small] <= gap / 4 * 3).find(|small| {
                plan[large].0.name.0 == plan[*small].0.name.0 || has_more(large, heavy, light) && has_more(*small, light, heavy)
            });
            Some((large, small?, heavy, light))
        })
    })?;
    for (at, from, to) in [(large, heavy, light), (small, light, heavy)] {
        let (p, replicas) = &mut plan[at];
        shift(load, p, replicas, from, to);
    }
    Some(())
}

/// Tries a step on every partition; true if one was made.
fn each<'a>(plan: &mut Plan<'a>, mut step: impl FnMut(&'a Placed, &mut Vec<i32>) -> Option<()>) -> bool {
    plan.iter_mut().filter_map(|(p, replicas)| step(p, replicas)).count() > 0
}

/// Leaves out the partitions that stay as they are.
pub fn changed(mut plan: Plan<'_>) -> Plan<'_> {
    plan.retain(|(p, replicas)| p.target() != replicas);
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    fn balance(state: &State) -> Plan<'_> {
        super::balance(state, &|_| 1 << 30)
    }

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
    fn leaders_are_evened_out_only_within_their_rack() {
        let mut state = State::sample(&["a", "a", "b", "b"], &[&[1, 2, 3, 4][..]; 8]);
        state.leader_racks.insert("t".to_owned(), vec!["a".to_owned()]);
        assert_eq!(counts(&after(&state, &balance(&state)), 1), [4, 4, 0, 0]);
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
    fn large_and_small_replicas_change_places() {
        let state = State::sample(&["", ""], &[&[1][..], &[2]].repeat(4));
        let size = |p: &Placed| if p.name.1 % 2 == 0 { 10 << 30 } else { 1 << 30 };
        let plan = super::balance(&state, &size);
        let balanced = after(&state, &plan);
        let bytes = |node| balanced.partitions.iter().filter(|p| p.replicas == [node]).map(size).sum::<i64>() >> 30;
        assert_eq!((plan.len(), bytes(1), bytes(2), counts(&balanced, 1)), (4, 22, 22, vec![4, 4]));
        assert!(super::balance(&balanced, &size).is_empty());
        assert!(super::balance(&state, &|p| size(p) >> 10).is_empty(), "not for a few megabytes");
    }

    #[test]
    fn a_cordoned_node_gets_no_replica() {
        let mut state = State::sample(&["", "", ""], &[&[1][..], &[2]].repeat(4));
        state.nodes[2].cordoned = true;
        assert!(balance(&state).is_empty());
        assert!(with_factor(&state, &[&state.partitions[0]], 3).iter().all(|(_, replicas)| *replicas == [1, 2]));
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
