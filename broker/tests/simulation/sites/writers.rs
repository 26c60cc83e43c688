//! The applications of a site. They stay with it whatever its role is, and note what it acknowledges.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_storage::io::sim::Rng;
use coreline_testkit::client::Failed;

use super::site::Site;
use crate::cluster::transaction_requests::Instance;

pub(super) const PLAIN: &str = "plain";
/// A transaction writes one record to each of its two partitions, and commits its own number as an offset in [`INPUT`].
pub(super) const PAIRS: &str = "pairs";
pub(super) const INPUT: &str = "input";

/// A record that a site has acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Acknowledged {
    pub(super) value: String,
    pub(super) topic: String,
    pub(super) site: &'static str,
    pub(super) at_ms: i64,
}

/// Clones share the book.
#[derive(Clone, Default)]
pub(super) struct Book {
    pub(super) records: Rc<RefCell<Vec<Acknowledged>>>,
    /// The site of each number that was given out.
    pub(super) numbers: Rc<RefCell<Vec<&'static str>>>,
}

impl Book {
    fn number(&self, site: &Site) -> usize {
        self.numbers.borrow_mut().push(site.name);
        self.numbers.borrow().len() - 1
    }

    fn note(&self, site: &Site, topic: &str, value: String) {
        self.records.borrow_mut().push(Acknowledged { value, topic: topic.to_owned(), site: site.name, at_ms: time::now_ms() });
    }

    /// Sends records to partition 0 or 1 in turn until one fails. No record is sent twice.
    pub(super) async fn write(&self, site: &Site, topic: &str, mut pause: impl FnMut() -> Option<Duration>) -> Result<(), Failed> {
        let mut client = site.client();
        client.refresh().await;
        let (mut producers, mut turn) = ([client.producer().await?; 2], 0);
        while let Some(pause) = pause() {
            clock::sleep(pause).await;
            let value = format!("{topic} {}", self.number(site));
            client.produce(topic, turn as i32, -1, producers[turn], &[value.clone().into_bytes()]).await?;
            producers[turn].sequence += 1;
            self.note(site, topic, value);
            turn = 1 - turn;
        }
        Ok(())
    }

    async fn transact(&self, site: &Site, rng: &mut Rng) -> Result<(), Failed> {
        let mut client = site.client();
        client.refresh().await;
        let instance = Instance::new(site.name, rng.percent(50));
        let coordinator = instance.coordinator(&mut client).await?;
        let (mut instance, mut sequence) = (instance.init(&mut client, &coordinator, 5_000).await?, 0);
        loop {
            let (number, commits) = (self.number(site), rng.percent(85));
            for index in 0..2 {
                clock::sleep(Duration::from_millis(rng.below(400))).await;
                if !instance.raises {
                    instance.add(&mut client, &coordinator, PAIRS, index).await?;
                }
                instance.produce(&mut client, (PAIRS, index), sequence, &[(number as _, index as _)]).await?;
            }
            if !instance.raises {
                instance.add_offsets(&mut client, &coordinator).await?;
            }
            instance.commit_offset(&mut client, INPUT, number as i64).await?;
            instance = instance.end(&mut client, &coordinator, commits).await?;
            sequence = if instance.raises { 0 } else { sequence + 1 };
            (0..2).filter(|_| commits).for_each(|index| self.note(site, PAIRS, format!("{number} {index}")));
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self, site: Site, has_transactions: bool, seed: u64) {
        let (mut one, mut other) = (Rng::new(seed), Rng::new(!seed));
        let rest = || clock::sleep(Duration::from_millis(700));
        let plain = async {
            loop {
                let _ = self.write(&site, PLAIN, || Some(Duration::from_millis(one.below(600)))).await;
                rest().await;
            }
        };
        let transactions = async {
            while has_transactions && self.transact(&site, &mut other).await.is_err() {
                rest().await;
            }
        };
        futures_util::future::join(plain, transactions).await;
    }
}
