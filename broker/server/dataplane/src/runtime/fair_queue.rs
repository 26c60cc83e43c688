//! `FairQueue`: lets a few jobs run at a time, and takes the next one from each waiting client in turn.
//!
//! A client's own jobs start in order. So a new job waits for at most one job of each other client, however many those have queued.
//! Single-threaded; the connections and their requests in flight limit the queue.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::rc::Rc;

use hashbrown::HashMap;

use super::credits::WakerCell;

/// A queue whose clients are told apart by a `K`. Clones share it.
#[derive(Clone)]
pub(crate) struct FairQueue<K>(Rc<RefCell<State<K>>>);

struct State<K> {
    running_max: usize,
    running_each_max: usize,
    running: usize,
    last_number: u64,
    /// Those that have a job, or are in `rotation`.
    clients: HashMap<K, Client>,
    /// The clients that may start a job, each once, the next one first.
    rotation: VecDeque<K>,
}

#[derive(Default)]
struct Client {
    running: usize,
    waiting: BTreeMap<u64, Rc<Start>>,
    is_in_rotation: bool,
}

#[derive(Default)]
struct Start {
    has_come: Cell<bool>,
    task: WakerCell,
}

/// A job, from the time when it is queued. Dropping it ends or withdraws it.
pub(crate) struct Job<K: Copy + Eq + Hash> {
    queue: FairQueue<K>,
    client: K,
    number: u64,
}

impl<K: Copy + Eq + Hash> FairQueue<K> {
    /// So many jobs run at a time, in all and for one client.
    pub(crate) fn new(running_max: usize, running_each_max: usize) -> FairQueue<K> {
        assert!((1..=running_max).contains(&running_each_max), "{running_each_max} jobs for each client of {running_max}");
        let (clients, rotation) = Default::default();
        FairQueue(Rc::new(RefCell::new(State { running_max, running_each_max, running: 0, last_number: 0, clients, rotation })))
    }

    /// Waits until a job of this client may run.
    pub(crate) async fn start(&self, client: K) -> Job<K> {
        let start = Rc::<Start>::default();
        let number = self.0.borrow_mut().add(client, Rc::clone(&start));
        let job = Job { queue: self.clone(), client, number };
        start.task.wait_until(|| start.has_come.get()).await;
        job
    }
}

impl<K: Copy + Eq + Hash> Drop for Job<K> {
    fn drop(&mut self) {
        self.queue.0.borrow_mut().remove(self.client, self.number);
    }
}

impl<K: Copy + Eq + Hash> State<K> {
    fn add(&mut self, key: K, start: Rc<Start>) -> u64 {
        self.last_number += 1;
        self.clients.entry(key).or_default().waiting.insert(self.last_number, start);
        self.review(key);
        self.start_jobs();
        self.last_number
    }

    fn remove(&mut self, key: K, number: u64) {
        let client = self.clients.get_mut(&key).expect("a client is kept while it has a job");
        if client.waiting.remove(&number).is_none() {
            client.running -= 1;
            self.running -= 1;
        }
        self.review(key);
        self.start_jobs();
    }

    /// Puts a client at the end of the rotation if it may start a job, and forgets it if it has none.
    fn review(&mut self, key: K) {
        let Some(client) = self.clients.get_mut(&key).filter(|client| !client.is_in_rotation) else { return };
        if client.waiting.is_empty() && client.running == 0 {
            self.clients.remove(&key);
        } else if !client.waiting.is_empty() && client.running < self.running_each_max {
            client.is_in_rotation = true;
            self.rotation.push_back(key);
        }
    }

    fn start_jobs(&mut self) {
        while self.running < self.running_max
            && let Some(key) = self.rotation.pop_front()
        {
            let client = self.clients.get_mut(&key).expect("a client is kept while it is in the rotation");
            client.is_in_rotation = false;
            // It has none if they were withdrawn.
            if let Some((_, start)) = client.waiting.pop_first() {
                client.running += 1;
                self.running += 1;
                start.has_come.set(true);
                start.task.wake();
            }
            self.review(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Queues one job for each letter, whose client it names, and returns the letters in the order in which the jobs start.
    fn order_of_starts(queue: &FairQueue<char>, clients: &str) -> String {
        let mut waiting: Vec<_> = clients.chars().map(|client| Box::pin(queue.start(client))).collect();
        let (mut running, mut order) = (VecDeque::new(), String::new());
        while !waiting.is_empty() {
            waiting.retain_mut(|start| {
                let Some(job) = start.now_or_never() else { return true };
                order.push(job.client);
                running.push_back(job);
                false
            });
            assert!(running.pop_front().is_some(), "nothing runs after {order}");
        }
        order
    }

    #[test]
    fn a_backlog_delays_another_client_by_one_job() {
        let queue = FairQueue::new(1, 1);
        assert_eq!(order_of_starts(&queue, "aaaaabbbc"), "abcababaa");
        assert!(queue.0.borrow().clients.is_empty());
    }

    #[test]
    fn one_client_leaves_room_for_another() {
        let queue = FairQueue::new(3, 2);
        let running = [queue.start('a').now_or_never(), queue.start('a').now_or_never()];
        assert!(running.iter().all(Option::is_some));
        assert!(queue.start('a').now_or_never().is_none());
        assert!(queue.start('b').now_or_never().is_some());
    }

    #[test]
    fn a_withdrawn_job_takes_nothing_with_it() {
        let queue = FairQueue::new(1, 1);
        let first = queue.start('a').now_or_never();
        let mut waiting = ['b', 'c', 'd'].map(|client| Some(Box::pin(queue.start(client))));
        assert!(waiting.iter_mut().flatten().all(|start| start.now_or_never().is_none()));
        // One before it may start, and one after that.
        waiting[0] = None;
        drop(first);
        waiting[1] = None;
        assert!(waiting[2].take().and_then(FutureExt::now_or_never).is_some());
        let state = queue.0.borrow();
        assert_eq!((state.running, state.clients.len(), state.rotation.len()), (0, 0, 0));
    }
}
