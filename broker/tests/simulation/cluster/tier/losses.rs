//! One seed in which both replicas lose disks and are elected uncleanly. What was uploaded stays at its offset, whatever else is lost.

use std::cell::Cell;
use std::rc::Rc;

use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_storage::io::sim::Rng;
use coreline_tier::memory::Fate;

use super::seeded::{Trouble, transact};
use super::{Site, delete_records, insist};
use crate::cluster::client::{Client, Failed};
use crate::cluster::nodes::{Loss, Nodes, State};
use crate::cluster::operator::give_up_lost_records;
use crate::cluster::scene::{TOPIC, sleep_ms};
use crate::cluster::shape::pick;
use crate::cluster::{replicas, wait_for};
use crate::seeds::explore;
use crate::world::{Plan, Ran};

#[test]
fn a_tier_outlives_its_replicas() {
    explore("a_tier_outlives", run, 1, &[("records from the tier", 1), ("unclean elections", 2)]);
}

fn run(seed: u64, _: Plan) -> Ran {
    super::run(seed, Nodes::with_one_shard, async move |site| live(site, Rng::new(seed)).await)
}

async fn live(site: Site, mut rng: Rng) {
    // Neither votes, so the metadata stay whole.
    let pair = [site.scene.replicas[0], site.scene.replicas[1]];
    site.book.expect_losses();
    site.scene.reassign(&pair).await;
    site.scene.wait_for_isr(&pair).await;
    site.scene.set_config(None, "unclean.leader.election.enable", "true").await;
    site.scene.set_config(None, "local.retention.ms", pick(&mut rng, &["300", "2000", "600000"])).await;
    let is_over = Rc::new(Cell::new(false));
    let mut own = || (site.clone(), Rng::new(rng.next_u64()), Rc::clone(&is_over));
    let clients = [spawn_on(0, write(own())), spawn_on(0, transact(own(), "first"))];
    let mut trouble = Trouble::new(&site, rng);
    for _ in 0..2 {
        let unclean_epoch = site.scene.partition().unclean_epoch;
        sleep_ms(500 + trouble.rng.below(1_000)).await;
        for _ in 0..1 + trouble.rng.below(3) {
            strike(&site, &mut trouble, pair).await;
        }
        site.store.decide_with(|_| Fate::Served);
        await_leader(&site).await;
        site.await_whole().await;
        site.nodes().add("unclean elections", u64::from(site.scene.partition().unclean_epoch != unclean_epoch));
        let entry = site.entry();
        site.read(entry.log_start.get()..entry.end.get(), false).await;
        site.book.give_up_from(entry.end.get());
    }
    is_over.set(true);
    futures_util::future::join_all(clients).await;
    site.scene.set_config(None, "local.retention.ms", "300").await;
    site.await_tiered().await;
    site.read_all().await;
}

/// One replica is away while the other goes on. Then they change places.
async fn strike(site: &Site, trouble: &mut Trouble, pair: [usize; 2]) {
    let (nodes, first) = (site.nodes(), trouble.rng.below(2) as usize);
    let (away, other, losses) = (pair[first], pair[1 - first], [Loss::Process, Loss::Power, Loss::Disk]);
    nodes.kill(away, pick(&mut trouble.rng, &losses));
    if nodes.state(other) == State::Down {
        nodes.start(other);
    }
    sleep_ms(trouble.rng.below(1_500)).await;
    match trouble.rng.below(6) {
        0 => trouble.spoil_store(),
        1 => {
            let (mut client, before) = (Client::new(nodes), site.entry().end.get() + 5 - trouble.rng.below(20) as i64);
            client.refresh().await;
            // It may fail in any way. The metadata say what counts.
            let _ = delete_records(&mut client, before.max(0)).await;
        }
        _ => {}
    }
    trouble.aim().await;
    tracing::info!(away, other, "FAULT: the replicas change places");
    nodes.kill(other, pick(&mut trouble.rng, &losses));
    nodes.start(away);
    sleep_ms(trouble.rng.below(2_000)).await;
    site.store.land_late_writes();
}

async fn await_leader(site: &Site) {
    let mut client = Client::new(site.nodes());
    wait_for("replicas in sync", async || {
        site.nodes().start_all();
        give_up_lost_records(&mut client, TOPIC).await;
        replicas::are_in_sync(site.nodes())
    })
    .await;
}

/// Takes a new producer id when a lost batch has put the old one out of order.
async fn write((site, mut rng, is_over): (Site, Rng, Rc<Cell<bool>>)) {
    let mut client = Client::new(site.nodes());
    while !is_over.get() {
        let mut producer = insist("a producer id", &mut client, async |client| client.producer().await).await;
        let mut values = vec![site.book.new_value().into_bytes()];
        while !is_over.get() {
            match client.produce(TOPIC, 0, -1, producer, &values).await {
                Ok(_) => {
                    producer.sequence += values.len() as i32;
                    values = (0..=rng.below(3)).map(|_| site.book.new_value().into_bytes()).collect();
                    sleep_ms(rng.below(120)).await;
                }
                Err(Failed::Refused(code)) if !code.is_retriable() => break,
                Err(_) => client.back_off().await,
            }
        }
    }
}
