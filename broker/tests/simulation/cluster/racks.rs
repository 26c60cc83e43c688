//! Clusters in racks: the layouts of the seeds, the loss of a rack beside the answer of `--without-rack`, and situations step by step.

use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_health::rack_loss::{Fate, Outlook, Stop, TAG};
use coreline_metadata::planted::bugs::Bug;
use coreline_metadata::racks::RackRules;
use coreline_storage::io::sim::Rng;
use coreline_wire::{ErrorCode, TopicPartition};
use futures_util::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;

use super::client::{Client, Network};
use super::history::CheckResult;
use super::nodes::{Loss, Nodes, address};
use super::probe::Probe;
use super::replicas::newest_image;
use super::replication::cut;
use super::scene::{Scene, finds, play, sleep_ms};
use super::shape::{Shape, pick};
use super::{DURABLE, wait_for};

/// Writes that go on must do so within this time. Those that stop are tried for [`TRIED_FOR`].
const RESUMED_WITHIN: Duration = Duration::from_secs(15);
const TRIED_FOR: Duration = Duration::from_secs(3);
/// A leader that is cut off with enough followers goes on until its clients hear of that.
const FENCED_WITHIN: Duration = Duration::from_secs(6);

pub(super) const LOSSES: &str = "racks lost";
pub(super) const WENT_ON: &str = "partitions that went on as foretold";
pub(super) const STOPPED: &str = "partitions that stopped as foretold";

/// The racks of one seed, and what its settings ask of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Racks {
    /// The rack of each machine; empty in a seed without racks.
    pub(super) of_nodes: Vec<&'static str>,
    /// Of the durable topic.
    pub(super) min: usize,
    /// It is the default of all topics.
    is_default: bool,
}

impl Racks {
    /// The racks that must have each committed record of a topic.
    pub(super) fn asked_by(&self, topic: &str) -> usize {
        if self.is_default || topic == DURABLE { self.min } else { 1 }
    }

    /// The setting of the durable topic, if it needs one.
    pub(super) fn setting(&self) -> Option<(&'static str, &'static str)> {
        (self.min > 1 && !self.is_default).then_some(("min.insync.racks", if self.min == 2 { "2" } else { "3" }))
    }
}

/// Puts the nodes of a seed into two or three racks.
pub(super) fn with_racks(mut shape: Shape, rng: &mut Rng) -> Shape {
    let names = pick::<&[&str]>(rng, &[&["a", "b"], &["a", "b", "c"], &["a", "b", "c"]]);
    let mut of_nodes = Vec::from_iter((0..shape.nodes).map(|node| names.get(node).copied().unwrap_or_else(|| pick(rng, names))));
    of_nodes.rotate_left(rng.below(shape.nodes as u64) as usize);
    shape.replicas = if shape.nodes > 3 && rng.percent(40) { 4 } else { shape.replicas };
    let min = pick(rng, &[1, 2, 2, 2, 3]).min(names.len()).min(shape.replicas as usize);
    let is_default = rng.percent(40);
    shape.settings.extend(is_default.then(|| format!("min.insync.racks={min}")));
    shape.settings.extend(rng.percent(50).then(|| format!("leader.racks={}", pick(rng, &["a", "b,a", "c,b"]))));
    Shape { racks: Racks { of_nodes, min, is_default }, ..shape }
}

/// The answer of `coreline cluster health --without-rack`.
pub(super) async fn outlook(nodes: &Nodes, asked: usize, rack: &'static str) -> Option<Outlook> {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, rack.into());
    let response = Client::new(nodes).call(&nodes.addresses()[asked], 1, &request, Duration::from_secs(5)).await.ok()?;
    Some(serde_json::from_slice(response.unknown_tagged_fields.get(&TAG)?).unwrap())
}

/// Checks that each partition does what `outlook` has said before its rack was lost. `via` is a node that is left.
pub(super) async fn compare(probe: &Probe, outlook: &Outlook, via: usize) {
    let (nodes, probe) = (&probe.nodes, probe.of_writes());
    let image = newest_image(nodes).expect("a node is left");
    let check = async |id: TopicPartition| {
        let topic = image.topic_name(id.topic).map(ToString::to_string);
        let harm = outlook.harms.iter().find(|harm| harm.topic == topic && harm.partitions.contains(&id.partition));
        let fate = harm.map_or(Fate::default(), |harm| harm.fate);
        let goes_on = matches!(fate.stop, None | Some(Stop::CatchingUp));
        if !goes_on {
            clock::sleep(FENCED_WITHIN).await;
        }
        let (mut client, mut open) = (Client::new(nodes), vec![(id, String::new())]);
        let writing = async {
            while !open.is_empty() {
                probe.attempt(&mut client, via, &mut open).await;
            }
        };
        clock::within(if goes_on { RESUMED_WITHIN } else { TRIED_FOR }, writing).await;
        let now = newest_image(nodes).and_then(|image| image.partition(id).cloned()).expect("no topic is deleted");
        // Commits without a late follower may go on without the controller, but nothing promises that.
        let may_go_on = fate.stop == Some(Stop::NoQuorum) && now.slack.is_some();
        assert!(open.is_empty() == goes_on || may_go_on, "{topic:?} does not do as {outlook:?} says: {open:?}, {now:?}");
        // `Logs` checks that whoever may be elected has all committed records.
        let left = Vec::from_iter(now.isr.iter().chain(&*now.elr).copied().filter(|id| !outlook.nodes.contains(&id.get())));
        let has_complete_replica = !left.is_empty() && now.is_complete_among(left);
        assert!(fate.could_lose || has_complete_replica, "{topic:?} was to keep its records by {outlook:?}, but is {now:?}");
        nodes.count(if goes_on { WENT_ON } else { STOPPED });
    };
    let _timed = nodes.moments().begin_timing();
    // A topic that was created after the question is not in the answer.
    if image.live_partition_count() == outlook.partitions {
        join_all(image.partitions().map(|(id, _)| check(id))).await;
    }
}

/// In a whole cluster, each partition is led from the best rack that has a replica on a node which is not drained.
pub(super) fn are_led_from_best_rack(nodes: &Nodes) -> CheckResult {
    let image = newest_image(nodes).ok_or("no node is ready")?;
    for (id, partition) in image.partitions() {
        let rules = RackRules::of(&image, image.topic_name(id.topic).unwrap());
        if partition.replicas.iter().any(|replica| !image.is_drained(*replica) && rules.rank(*replica) < rules.rank(partition.leader)) {
            return Err(format!("{id}: {partition:?}, {rules:?}"));
        }
    }
    Ok(())
}

const ALL: i16 = -1;

/// Restarts the nodes of a scene, with the first two replicas in rack a and the third in rack b. The other nodes have a rack each, so
/// that rack a never gets two votes.
async fn into_racks(scene: &Scene) {
    for node in scene.nodes.all() {
        let rack =
            scene.replicas.iter().position(|replica| *replica == node).map_or(format!("c{node}"), |place| ["a", "a", "b"][place].into());
        scene.nodes.configure(node, &[&format!("broker.rack={rack}")]);
        scene.nodes.kill(node, Loss::Process);
        scene.nodes.start(node);
        scene.come_to_rest().await;
    }
    scene.set_config(None, "leader.racks", "a").await;
    wait_for("the first replica to lead", async || super::replicas::are_led_by_preferred(&scene.nodes)).await;
    scene.wait_for_isr(&scene.replicas).await;
}

fn one_rack_acknowledges_nothing() {
    play(&[], &[], async |scene| {
        into_racks(&scene).await;
        let [leader, near, far] = scene.replicas;
        scene.set_config(None, "min.insync.racks", "2").await;
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
        scene.nodes.kill(far, Loss::Power);
        scene.wait_for_isr(&[leader, near]).await;
        assert_eq!(scene.produce(leader, ALL, 10).await, Err(ErrorCode::NotEnoughReplicas), "one rack has acknowledged");
        assert_eq!(scene.produce(leader, 1, 10).await, Ok(1));
        sleep_ms(500).await;
        assert_eq!(scene.replica(leader).unwrap().high_watermark.get().get(), 1);
        let health = super::health::verdict(&mut Client::new(&scene.nodes), scene.outsider).await.unwrap();
        assert!(health.problems.iter().any(|problem| problem.what.starts_with("too few racks in sync for 1 partition")), "{health:?}");

        [leader, near].into_iter().for_each(|node| scene.nodes.kill(node, Loss::Disk));
        scene.nodes.start(far);
        scene.wait_for_isr(&[far]).await;
        scene.nodes.start_all();
        scene.come_to_rest().await;
        assert_eq!(scene.produce(scene.wait_for_isr(&scene.replicas).await, ALL, 10).await, Ok(1));
        assert_eq!(scene.partition().unclean_epoch.get(), -1);
    });
}

#[test]
fn one_rack_acknowledges_and_shows_nothing_so_the_other_survives_its_loss() {
    one_rack_acknowledges_nothing();
    finds(Bug::MinRacksIgnored, "one rack has acknowledged", one_rack_acknowledges_nothing);
}

fn far_follower_is_awaited() {
    play(&["latency.objective.ms=20"], &[], async |scene| {
        into_racks(&scene).await;
        let [leader, _, far] = scene.replicas;
        scene.nodes.network().delay_node(&address(far), Duration::from_millis(40));
        for offset in 0..100 {
            assert_eq!(scene.produce(leader, ALL, 10).await, Ok(offset));
            assert!(scene.replica(far).unwrap().ack_end.get().get() > offset, "the other rack was left out at offset {offset}");
        }
    });
}

#[test]
fn a_late_follower_is_awaited_if_it_is_the_last_outside_the_leaders_rack() {
    far_follower_is_awaited();
    finds(Bug::LastRackSkipped, "the other rack was left out", far_follower_is_awaited);
}

#[test]
fn the_lead_leaves_its_rack_only_while_that_is_away_and_the_balancer_leaves_it_there() {
    play(&["balance.window.ms=10000"], &[], async |scene| {
        into_racks(&scene).await;
        let [first, second, far] = scene.replicas;
        let mut client = Client::new(&scene.nodes);
        client.create_topic("many", 12, 4, &[("leader.racks", "a")]).await.unwrap();
        scene.set_config(None, "min.insync.replicas", "1").await;
        let others = Vec::from_iter(scene.nodes.all().filter(|node| ![first, second].contains(node)));
        [first, second].into_iter().for_each(|node| cut(&scene, node, &others));
        wait_for("the other rack to lead", async || (scene.partition().leader.get() == far as i32).then_some(()).ok_or(String::new()))
            .await;
        scene.wait_for_isr(&[far]).await;
        assert_eq!(scene.produce(far, ALL, 10).await, Ok(0));
        scene.nodes.network().heal();
        scene.come_to_rest().await;
        wait_for("the return of the leads", async || are_led_from_best_rack(&scene.nodes)).await;
        for _ in 0..60 {
            sleep_ms(1_000).await;
            are_led_from_best_rack(&scene.nodes).unwrap();
        }
    });
}
