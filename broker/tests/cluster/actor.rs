//! `Actor`: a transactional producer of a trial, which remembers what must be readable after its acknowledged commits.

use std::time::{Duration, Instant};

use coreline_storage::io::sim::Rng;
use coreline_testkit::PATIENCE;
use coreline_testkit::client::Failed;
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::transactor::Transactor;

use crate::committed::Partition;

pub(crate) const TOPIC: &str = "ledger";
pub(crate) const PARTITIONS: i32 = 6;
/// No transaction of a trial ends by this timeout.
const LONG_MS: i32 = 900_000;

/// A producer and what it has been told.
pub(crate) struct Actor {
    pub(crate) producer: Transactor,
    pub(crate) rng: Rng,
    /// Grows with each transaction, and is the offset that it commits.
    number: i64,
    has_offset: bool,
    /// Partition and value of the records of the open transaction.
    open: Vec<(Partition, String)>,
    /// The same of all acknowledged commits.
    pub(crate) committed: Vec<(Partition, String)>,
    /// The group's offset after them.
    offset: i64,
}

impl Actor {
    pub(crate) fn start(sockets: &Sockets, id: &str, is_tv2: bool, seed: u64, number: i64) -> Result<Actor, Failed> {
        let mut producer = Transactor::start(sockets, id, is_tv2, LONG_MS)?;
        let offset = producer.offset(TOPIC)?;
        Ok(Actor { producer, rng: Rng::new(seed), number, has_offset: false, open: Vec::new(), committed: Vec::new(), offset })
    }

    pub(crate) fn write(&mut self, partition: Partition) -> Result<(), Failed> {
        let value = format!("{}/{}/{}", self.producer.id, self.number, self.open.len());
        self.producer.write(partition.0, partition.1, &value)?;
        self.open.push((partition, value));
        Ok(())
    }

    /// Begins a transaction with a record for each of these partitions.
    pub(crate) fn fill(&mut self, partitions: &[Partition], has_offset: bool) -> Result<(), Failed> {
        (self.number, self.has_offset) = (self.number + 1, has_offset);
        partitions.iter().try_for_each(|partition| self.write(*partition))?;
        if has_offset { self.producer.write_offset(TOPIC, self.number) } else { Ok(()) }
    }

    /// Commits three of four transactions.
    pub(crate) fn end(&mut self) -> Result<(), Failed> {
        let commit = self.rng.percent(75);
        self.producer.end(commit)?;
        if commit {
            self.committed.append(&mut self.open);
            self.offset = if self.has_offset { self.number } else { self.offset };
        }
        self.open.clear();
        Ok(())
    }

    /// One transaction on random partitions.
    pub(crate) fn transact(&mut self) -> Result<(), Failed> {
        let partitions: Vec<Partition> = (0..=self.rng.below(3)).map(|_| (TOPIC, self.rng.below(PARTITIONS as u64) as i32)).collect();
        let has_offset = self.rng.percent(70);
        self.fill(&partitions, has_offset).and_then(|()| self.end())
    }

    /// A new instance takes over, which aborts what is open.
    pub(crate) fn restart(&mut self, sockets: &Sockets) -> Result<(), Failed> {
        self.producer = Transactor::start(sockets, &self.producer.id, self.rng.percent(50), LONG_MS)?;
        self.open.clear();
        Ok(())
    }

    /// Waits until the coordinator has nothing open, and compares the group's offset.
    pub(crate) fn settle(&mut self) -> Result<(), Failed> {
        until(&mut self.producer, |producer| Ok(matches!(&*producer.state()?, "Empty" | "CompleteCommit" | "CompleteAbort")))?;
        assert_eq!(self.producer.offset(TOPIC)?, self.offset, "the offset of {}", self.producer.id);
        Ok(())
    }
}

/// Waits for something that the producer asks about.
pub(crate) fn until(producer: &mut Transactor, is_reached: impl Fn(&mut Transactor) -> Result<bool, Failed>) -> Result<(), Failed> {
    let deadline = Instant::now() + PATIENCE;
    while !is_reached(producer)? {
        assert!(Instant::now() < deadline, "{} stays {:?}", producer.id.clone(), producer.state());
        sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Runs `work` on all items side by side; none may fail.
pub(crate) fn side_by_side<T: Send, R: Send>(items: impl IntoIterator<Item = T>, work: impl Fn(T) -> Result<R, Failed> + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap().expect("a request of a producer")).collect()
    })
}
