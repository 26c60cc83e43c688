//! The balancer against the model: it evens out what is uneven, then stands still, and leaves alone what it must.
//!
//! `CORELINE_SEEDS=N` runs N seeds of each seeded test.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use coreline_testkit::seeds::seeds;

use super::testing::{DISK_BYTES, Dice, GB, Model, Trap, WINDOW, id};
use super::*;

/// The largest value as a multiple of the mean.
fn worst(values: impl IntoIterator<Item = f64>) -> f64 {
    let all: Vec<f64> = values.into_iter().collect();
    all.iter().copied().fold(0.0, f64::max) * all.len() as f64 / all.iter().sum::<f64>()
}

fn worst_shard(model: &Model) -> f64 {
    worst(model.busy().into_iter().flatten())
}

fn worst_disk(model: &Model) -> f64 {
    worst(model.used_bytes().into_iter().flatten().map(|bytes| bytes as f64))
}

fn started(model: &Model, kind: Kind) -> usize {
    model.started.iter().filter(|step| step.kind == kind).count()
}

fn copied_bytes(model: &Model) -> u64 {
    model.started.iter().map(|step| step.size_bytes).sum()
}

fn assert_stands_still(model: &mut Model, seed: u64) {
    let before = model.started.len();
    model.run(30.0);
    assert_eq!(model.started.len(), before, "seed {seed}: {:?}", model.started[before]);
}

fn notes(model: &Model) -> String {
    model.balancer.status().notes.iter().map(Note::sentence).collect::<Vec<_>>().join("\n")
}

/// Three nodes, of which the first leads all the partitions with traffic.
fn one_hot_node(seed: u64) -> Model {
    let mut model = Model::new(seed, 3, 1, 1);
    model.add_topic(36, 3, &[0, 1, 2], GB).iter_mut().filter(|part| part.leader == id(0)).for_each(|part| part.busy = 0.07);
    model
}

/// Three nodes with replicas, and one without.
fn one_new_node(seed: u64) -> Model {
    let mut model = Model::new(seed, 4, 2, 1);
    for size_bytes in [GB, 10 * GB, 0] {
        model.add_topic(16, 3, &[0, 1, 2], size_bytes);
    }
    model
}

/// Four nodes with as many replicas each. Those of the first are large.
fn one_full_node(seed: u64) -> Model {
    let mut model = Model::new(seed, 4, 1, 1);
    let mut dice = Dice::new(seed);
    for part in model.add_topic(120, 1, &[0, 1, 2, 3], 0) {
        part.size_bytes = (if part.leader == id(0) { 27.0 } else { 8.0 } * dice.around(0.3)) as u64 * GB;
    }
    model
}

#[test]
fn an_even_cluster_is_never_asked_for_its_replicas() {
    for (seed, busy) in seeds(2).zip([0.0, 0.04].into_iter().cycle()) {
        let mut model = Model::new(seed, 3, 1, 2);
        model.noise = 0.4;
        model.add_topic(30, 3, &[0, 1, 2], 50 * GB).iter_mut().for_each(|part| part.busy = busy);
        model.run(30.0);
        assert_eq!((model.listings, model.started.len()), (0, 0), "seed {seed}");
        assert!(model.balancer.status().summary.starts_with("Nothing moves"));
    }
}

#[test]
fn nothing_moves_below_the_marks_or_for_a_burst() {
    let mut model = one_hot_node(1);
    model.parts.iter_mut().for_each(|part| part.busy /= 2.0);
    model.machines[1].other_bytes[0] = 600 * GB;
    model.run(5.0);
    for _ in 0..10 {
        model.parts.iter_mut().for_each(|part| part.busy *= 2.0);
        model.run(0.6);
        model.parts.iter_mut().for_each(|part| part.busy /= 2.0);
        model.run(0.4);
    }
    assert_eq!(model.started, []);
}

#[test]
fn a_hot_node_gives_leads_away_after_a_whole_window_and_copies_nothing() {
    for seed in seeds(3) {
        let mut model = one_hot_node(seed);
        model.run(1.0);
        assert_eq!(model.started, [], "seed {seed}");
        model.run(9.0);
        assert!(worst_shard(&model) < 1.2, "seed {seed}: {:?}", model.busy());
        assert_eq!(started(&model, Kind::Leader), model.started.len(), "seed {seed}");
        assert!(model.started[0].reason.starts_with("shard 0 of node 0 is 8"), "{:?}", model.started[0]);
        assert_stands_still(&mut model, seed);
    }
}

#[test]
fn leads_that_weigh_more_than_their_estimate_do_not_all_go_at_once() {
    let mut model = one_hot_node(1);
    // So few requests cannot explain the time of the shards.
    model.garble = |_, mut report| {
        report.shards.iter_mut().flat_map(|shard| &mut shard.replicas).for_each(|replica| replica.work /= 400);
        Ok(report)
    };
    model.run(10.0);
    assert!(worst_shard(&model) < 1.2, "{:?}", model.busy());
}

#[test]
fn a_hot_shard_of_single_replicas_gives_small_ones_away() {
    for seed in seeds(3) {
        let mut model = Model::new(seed, 3, 2, 1);
        model.moves_shards = false;
        for (turn, part) in model.add_topic(120, 1, &[0, 1, 2], GB).iter_mut().enumerate() {
            part.busy = if turn.is_multiple_of(6) { 0.04 } else { 0.02 };
            part.size_bytes = if turn.is_multiple_of(12) { 30 * GB } else { GB };
        }
        model.run(10.0);
        assert!(worst_shard(&model) < 1.25 && model.busy().concat().iter().all(|busy| *busy < 0.6), "seed {seed}: {:?}", model.busy());
        assert!(model.started.iter().all(|step| step.size_bytes == GB), "seed {seed}");
        assert_stands_still(&mut model, seed);
    }
}

/// Three equal nodes, on each of which the same one of four shards has all partitions with traffic.
fn one_hot_shard_on_each_node(seed: u64) -> Model {
    let mut model = Model::new(seed, 3, 4, 1);
    model.add_topic(144, 3, &[0, 1, 2], GB).iter_mut().step_by(4).for_each(|part| part.busy = 0.048);
    model
}

#[test]
fn a_hot_shard_gives_replicas_to_the_other_shards_of_its_node_and_copies_nothing() {
    for seed in seeds(3) {
        let mut model = one_hot_shard_on_each_node(seed);
        model.run(10.0);
        assert!(model.busy().concat().iter().all(|busy| *busy < 0.5), "seed {seed}: {:?}", model.busy());
        assert!(started(&model, Kind::Shard) > started(&model, Kind::Leader) && copied_bytes(&model) == 0, "seed {seed}");
        assert_eq!(model.balancer.running(), 0);
        assert!(model.started[0].from.to_string().ends_with(" shard 1"), "{:?}", model.started[0]);
        assert_stands_still(&mut model, seed);
    }
}

#[test]
fn a_replica_keeps_its_shard_before_the_upgrade_and_in_the_mode_for_leaders() {
    for (moves_shards, mode) in [(false, Mode::All), (true, Mode::Leaders)] {
        let mut model = one_hot_shard_on_each_node(1);
        (model.moves_shards, model.settings.mode) = (moves_shards, mode);
        model.run(3.0);
        assert_eq!((model.started.len(), notes(&model).contains("a move between shards")), (0, moves_shards), "{}", notes(&model));
    }
}

#[test]
fn one_hot_partition_is_named_and_not_passed_around() {
    let mut model = Model::new(1, 3, 1, 1);
    model.add_topic(30, 3, &[0, 1, 2], GB).iter_mut().for_each(|part| part.busy = 0.002);
    model.parts[4].busy = 0.8;
    model.run(30.0);
    assert_eq!(model.started, []);
    assert!(notes(&model).contains("the target would become too busy. t:4 alone takes"), "{}", notes(&model));
    assert!(model.listings < 30 * 3, "{} listings", model.listings);
}

#[test]
fn what_partitions_do_not_cause_moves_none() {
    let mut model = Model::new(1, 3, 1, 1);
    model.add_topic(30, 2, &[0, 1, 2], GB / 100);
    model.machines[0].other_busy = 0.9;
    model.machines[1].other_bytes[0] = 850 * GB;
    model.run(10.0);
    assert_eq!(model.started, []);
    assert!(notes(&model).contains("its time does not go into") && notes(&model).contains("its space does not go into"));
}

#[test]
fn a_new_node_gets_its_part_of_every_topic_and_of_the_leaders() {
    let mut model = one_new_node(1);
    model.run(10.0);
    // The mean is 36, and 33 are within a tenth of it.
    assert_eq!((model.counts(3), started(&model, Kind::Replica)), (vec![37, 37, 37, 33], 33));
    assert_eq!(model.counts(1), [12; 4]);
    let of_topic = |topic: &[testing::Part]| topic.iter().filter(|part| part.replicas.contains(&id(3))).count();
    assert!(model.parts.chunks(16).map(of_topic).all(|count| (10..=12).contains(&count)));
    assert_stands_still(&mut model, 1);
}

#[test]
fn a_new_node_beside_many_gets_replicas_too() {
    let mut model = Model::new(1, 10, 1, 1);
    model.add_topic(90, 3, &[0, 1, 2, 3, 4, 5, 6, 7, 8], GB);
    model.run(10.0);
    assert_eq!(model.counts(3)[9], 25);
}

#[test]
fn a_full_node_copies_little_more_than_it_must() {
    for seed in seeds(3) {
        let mut model = one_full_node(seed);
        let used = model.used_bytes().concat();
        let least = used[0] - used.iter().sum::<u64>() / 4 * 11 / 10;
        model.run(10.0);
        assert!(worst_disk(&model) < 1.2, "seed {seed}: {:?}", model.used_bytes());
        assert!(copied_bytes(&model) <= least * 3 / 2, "seed {seed}: {} for {least}", copied_bytes(&model));
        assert_stands_still(&mut model, seed);
    }
}

#[test]
fn a_full_disk_fills_the_other_disks_of_its_node_but_no_cordoned_one() {
    let mut model = Model::new(1, 3, 1, 3);
    model.add_topic(30, 3, &[0, 1, 2], 25 * GB).iter_mut().for_each(|part| part.logs.get_mut(&id(0)).unwrap().disk = 0);
    model.machines[0].cordoned_disk = Some(2);
    model.run(10.0);
    assert_eq!(model.used_bytes()[0], [400 * GB, 350 * GB, 0]);
    assert_eq!((started(&model, Kind::Disk), model.started[0].to.to_string()), (14, "node 0 /disk1".to_owned()));
    assert_stands_still(&mut model, 1);
}

#[test]
fn replicas_spread_over_racks_and_counts_do_not_undo_that() {
    let mut model = Model::new(1, 4, 1, 1);
    model.members.iter_mut().zip(["a", "a", "a", "b"]).for_each(|(member, rack)| member.rack = Some(rack.to_owned()));
    model.add_topic(24, 2, &[0, 1, 2, 3], GB);
    model.run(10.0);
    assert_eq!(model.counts(2), [8, 8, 8, 24]);
    assert!(notes(&model).contains("between 8 and 24 replicas, but replicas would share a rack"), "{}", notes(&model));
    let listings = model.listings;
    assert_stands_still(&mut model, 1);
    assert!(model.listings - listings <= 14, "an idle cluster has planned {} times", (model.listings - listings) / 2);
}

#[test]
fn no_room_moves_nothing_and_says_so() {
    let mut model = one_new_node(1);
    model.machines[3].other_bytes[0] = 805 * GB;
    model.run(5.0);
    assert_eq!(started(&model, Kind::Replica), 0);
    assert!(notes(&model).contains("between 0 and 48 replicas, but the target's disk would become too full"), "{}", notes(&model));
}

#[test]
fn a_copy_is_cancelled_when_its_target_fills_up_or_goes_down() {
    for (is_down, reason) in [(false, "the disk of node 3 is 91 % full"), (true, "node 3 is down")] {
        let mut model = one_new_node(1);
        model.copied_bytes_per_turn = 0;
        model.parts.iter_mut().for_each(|part| part.size_bytes = GB);
        model.run(3.0);
        assert_eq!((model.started.len(), model.balancer.running()), (2, 2));
        let states: Vec<&str> = model.balancer.status().moves.iter().map(|one| one.state.as_str()).collect();
        assert_eq!(states, ["running", "running", "next", "next"]);
        if is_down {
            model.set_standing(3, Standing::Absent);
        } else {
            model.machines[3].other_bytes[0] = 910 * GB;
        }
        model.run(1.0);
        assert_eq!(model.cancelled.iter().map(|step| step.reason.as_str()).collect::<Vec<_>>(), [reason; 2]);
        assert_eq!((model.counts(4)[3], model.balancer.running()), (0, 0));
        assert!(model.balancer.status().moves.iter().any(|one| one.state == "cancelled"));
    }
}

#[test]
fn only_a_ready_node_is_a_target_and_an_absent_one_stops_everything() {
    for standing in [Standing::Returned, Standing::Slow, Standing::Drained, Standing::Full, Standing::Cordoned] {
        let mut model = one_new_node(1);
        model.set_standing(3, standing);
        model.run(3.0);
        assert_eq!(model.counts(3)[3], 0, "{standing:?}");
        model.set_standing(3, Standing::Ready);
        model.run(2.0);
        assert!(model.counts(3)[3] > 0, "{standing:?}");
    }
    for (standing, summary) in [(Standing::Absent, "until node 2 is back"), (Standing::Leaving, "the decommission of node 2")] {
        let mut model = one_hot_node(1);
        model.set_standing(2, standing);
        model.run(3.0);
        assert!(model.balancer.status().summary.contains(summary));
        model.set_standing(2, Standing::Ready);
        model.run(1.0);
        assert_eq!(model.started, [], "a whole window is watched first");
        model.run(1.0);
        assert!(!model.started.is_empty());
    }
}

#[test]
fn a_node_with_a_replica_out_of_sync_is_no_target() {
    let mut model = one_hot_node(1);
    model.parts[1].isr.retain(|node| *node != id(2));
    model.run(5.0);
    assert!(!model.started.is_empty() && model.started.iter().all(|step| step.to.node != id(2)), "{:?}", model.started);
    assert_eq!(model.balancer.status().nodes[2].state, "slow");
}

#[test]
fn each_mode_moves_only_what_it_may() {
    let mut model = one_new_node(1);
    model.settings.mode = Mode::Advise;
    model.run(3.0);
    let status = model.balancer.status();
    assert!(status.summary.contains("balance.mode is advise") && status.moves.iter().all(|one| one.state == "advised"), "{status:?}");
    assert_eq!((status.moves.len(), status.moves[0].to.as_str()), (2, "node 3"));
    model.settings.mode = Mode::Leaders;
    model.set_standing(0, Standing::Ready);
    model.run(3.0);
    assert!(notes(&model).contains("copying records needs balance.mode=all"), "{}", notes(&model));

    let mut model = one_hot_node(1);
    model.settings.leaders_return = false;
    model.run(3.0);
    assert!(model.started.is_empty() && notes(&model).contains("auto.leader.rebalance.enable"), "{}", notes(&model));
}

#[test]
fn a_missing_or_absurd_report_stops_balancing() {
    type Garble = fn(usize, LoadReport) -> Result<LoadReport, String>;
    let cases: [(Garble, &str); 5] = [
        (|node, report| if node == 1 { Err("timed out".to_owned()) } else { Ok(report) }, "node 1 is not known: timed out"),
        (|_, report| Ok(LoadReport { shards: Vec::new(), ..report }), "no shard"),
        (|_, report| Ok(LoadReport { disks: vec![DiskLoad { free_bytes: 1, ..DiskLoad::default() }], ..report }), "more free space"),
        (|_, report| Ok(LoadReport { shards: vec![ShardLoad { busy_us: u64::MAX, ..ShardLoad::default() }], ..report }), "longer than"),
        (
            |_, mut report| {
                let partition = coreline_wire::TopicPartition { topic: Default::default(), partition: 0 };
                report.shards[0].replicas.push(ReplicaLoad {
                    partition,
                    disk: 7,
                    moving_to: None,
                    is_placed: false,
                    size_bytes: 0,
                    work: 0,
                });
                Ok(report)
            },
            "a disk that the node does not have",
        ),
    ];
    for (garble, why) in cases {
        let mut model = one_hot_node(1);
        model.garble = garble;
        model.run(3.0);
        assert!(model.started.is_empty() && model.balancer.status().summary.contains(why), "{:?}", model.balancer.status());
        model.garble = |_, report| Ok(report);
        model.run(2.0);
        assert!(!model.started.is_empty(), "{why}");
    }
}

#[test]
fn a_new_controller_counts_the_running_moves_and_cancels_those_that_are_no_operators() {
    let mut model = one_new_node(1);
    model.copied_bytes_per_turn = 0;
    model.parts.iter_mut().for_each(|part| part.size_bytes = GB);
    model.run(2.0);
    model.parts.iter_mut().filter(|part| part.id == model.started[0].partition).for_each(|part| part.is_pinned = true);
    model.balancer = Balancer::default();
    model.run(3.0);
    assert_eq!((started(&model, Kind::Replica), model.balancer.running()), (2, 1));
    model.set_standing(3, Standing::Absent);
    model.run(1.0);
    assert_eq!(model.cancelled.iter().map(|step| step.partition).collect::<Vec<_>>(), [model.started[1].partition]);
}

#[test]
fn every_trap_is_found() {
    let fails = |trap: Option<Trap>, (build, windows): (fn() -> Model, f64)| {
        let mut model = build();
        model.trap = trap;
        model.set_standing(2, model.machines[2].standing);
        catch_unwind(AssertUnwindSafe(|| model.run(windows))).is_err()
    };
    let with_slow_node = || {
        let mut model = one_hot_node(1);
        model.machines[2].standing = Standing::Slow;
        model
    };
    let with_pins = || {
        let mut model = one_hot_node(1);
        model.parts.iter_mut().for_each(|part| part.is_pinned = true);
        model
    };
    let with_slow_copies = || {
        let mut model = one_new_node(1);
        model.copied_bytes_per_turn = GB / 100;
        model
    };
    let with_little_room = || {
        let mut model = one_new_node(1);
        model.parts.iter_mut().for_each(|part| part.size_bytes = 10 * GB);
        model.machines.iter_mut().zip([220, 220, 220, 600]).for_each(|(machine, gb)| machine.other_bytes[0] = gb * GB);
        model
    };
    let cases: [(Trap, fn() -> Model); 4] = [
        (Trap::SlowNodeHidden, with_slow_node),
        (Trap::PinsHidden, with_pins),
        (Trap::RunningMovesHidden, with_slow_copies),
        (Trap::StaleDisks, with_little_room),
    ];
    for (trap, build) in cases {
        assert_eq!((fails(None, (build, 4.0)), fails(Some(trap), (build, 4.0))), (false, true), "{trap:?}");
    }
}

/// Any nodes, racks, topics, sizes and traffic.
fn any_cluster(seed: u64) -> Model {
    let mut dice = Dice::new(seed);
    let mut model = Model::new(seed, 0, 0, 0);
    let (nodes, racks) = (3 + dice.below(4), dice.below(4));
    for node in 0..nodes {
        model.add_node(1 + dice.below(3), 1 + dice.below(2));
        model.members[node].rack = (racks > 1).then(|| dice.below(racks).to_string());
    }
    for _ in 0..1 + dice.below(4) {
        let some: Vec<usize> = (0..nodes).cycle().skip(dice.below(nodes)).take(3 + dice.below(nodes - 2)).collect();
        let (busy, size, is_pinned) = (dice.below(40) as f64, dice.below(40) as f64, dice.below(8) == 0);
        let is_on_first_disks = dice.below(2) == 0;
        for part in model.add_topic(1 + dice.below(20), 1 + dice.below(3), &some, 0) {
            part.busy = busy * dice.around(1.0).powi(3);
            part.size_bytes = (size * dice.around(0.9) * 1e6) as u64;
            part.is_pinned = is_pinned;
            part.logs.values_mut().filter(|_| is_on_first_disks).for_each(|log| log.disk = 0);
        }
    }
    // The worst shard and the worst disk begin between 49 and 91 %.
    let busy_scale = 0.7 * dice.around(0.3) / model.busy().concat().into_iter().fold(1e-9, f64::max);
    let size_scale = 0.7 * dice.around(0.3) * DISK_BYTES as f64 / model.used_bytes().concat().into_iter().fold(1, u64::max) as f64;
    for part in &mut model.parts {
        part.busy *= busy_scale;
        part.size_bytes = (part.size_bytes as f64 * size_scale) as u64;
    }
    model.copied_bytes_per_turn = 20 * GB;
    model
}

#[test]
fn any_cluster_comes_to_rest_and_its_worst_gets_no_worse() {
    let mut steps = [0; 4];
    for seed in seeds(8) {
        let mut model = any_cluster(seed);
        let peak = |model: &Model| model.busy().concat().into_iter().fold(0.0, f64::max);
        let before = peak(&model);
        model.run(40.0);
        let mean = peak(&model) / worst_shard(&model);
        assert!(peak(&model) <= before.max(0.5).max(1.2 * mean) * 1.1, "seed {seed}: {before} has become {:?}", model.busy());
        assert!(model.started.len() <= 3 * model.parts.len(), "seed {seed}: {} steps", model.started.len());
        // Noise may let one step for counts pass late, if its target is right at the ceiling. Nothing follows from it.
        let settled = model.started.len();
        model.run(30.0);
        let late = &model.started[settled..];
        assert!(late.len() <= 1 && late.iter().all(|step| step.reason.starts_with("node ")), "seed {seed}: {late:?}");
        model.started.iter().for_each(|step| steps[step.kind as usize] += 1);
    }
    assert!(steps.iter().all(|count| *count > 0), "some kind of step was never made: {steps:?}");
}

/// Returns the time of the round that plans.
fn plan_many_partitions(partitions: usize, nodes: usize, topics: usize) -> Duration {
    let mut model = Model::new(1, nodes, 4, 2);
    let (old, mut dice) = (Vec::from_iter(0..nodes - 1), Dice::new(1));
    for _ in 0..topics {
        for part in model.add_topic(partitions / topics, 3, &old, GB / 100) {
            part.busy = nodes as f64 * dice.around(0.5) * if part.leader == id(0) { 2.0 } else { 0.3 } / partitions as f64;
        }
    }
    loop {
        model.pass(WINDOW / 10);
        let asked = model.balancer.due(model.now, model.settings, &model).expect("a sample is due");
        let (reports, mut balancer) = (model.reports(asked), std::mem::take(&mut model.balancer));
        let began = Instant::now();
        let orders = balancer.round(Round { now: model.now, settings: model.settings, metadata: &model, asked, reports });
        if !orders.start.is_empty() {
            assert!([Kind::Leader, Kind::Replica].iter().all(|kind| orders.start.iter().any(|step| step.kind == *kind)));
            return began.elapsed();
        }
        assert!(model.now < 2 * WINDOW, "{:?}", balancer.status().summary);
        model.balancer = balancer;
    }
}

#[test]
#[ignore = "long: plans for 100,000 partitions, and prints the times"]
fn a_hundred_thousand_partitions_are_planned_in_one_round() {
    for (nodes, topics) in [(4, 100), (30, 1_000), (30, 100_000)] {
        let [quarter, all] = [4, 1].map(|part| plan_many_partitions(100_000 / part, nodes, topics / part));
        println!("{nodes} nodes, {topics} topics: {all:.0?} for 100,000 partitions, {quarter:.0?} for a quarter of them");
    }
}
