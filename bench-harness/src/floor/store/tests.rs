//! `LogsState` on a disk that ends its steps in any order, with a power cut after each.

use std::collections::BTreeMap;

use super::blocks::BLOCK;
use super::{Action, FileId, LogId, LogsState, Route, Sizes, Step};

#[path = "../../../tests/bench/floor_files.rs"]
mod floor_files;

const LOGS: u32 = 4;

impl Sizes {
    /// A few batches reach each of them.
    pub(in crate::floor) const SMALL: Sizes = Sizes { memory: 1, piece: 48 << 10, unwritten_max: 128 << 10, journal: 64 << 10 };
}

impl LogsState {
    pub(in crate::floor) fn end_all_steps(&mut self) {
        self.steps(0).into_iter().filter(|step| step.purpose.is_awaited).for_each(|step| self.complete(step.purpose));
    }
}

struct Trial {
    route: Route,
    random: u64,
    state: LogsState,
    running: Vec<Step>,
    /// What each file has, and what of it survives a power cut.
    cached: BTreeMap<FileId, Vec<u8>>,
    durable: BTreeMap<FileId, Vec<u8>>,
    appended: BTreeMap<LogId, Vec<u8>>,
    /// Each batch with its ticket and its end.
    tickets: Vec<(u64, LogId, usize)>,
    now_ns: u64,
    journal_bytes: usize,
}

impl Trial {
    fn new(route: Route, seed: u64) -> Trial {
        let mut state = LogsState::new(route, Sizes::SMALL);
        (0..LOGS).for_each(|partition| state.create(LogId { topic: 2, partition }));
        Trial {
            route,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            state,
            running: Vec::new(),
            cached: BTreeMap::new(),
            durable: BTreeMap::new(),
            appended: BTreeMap::new(),
            tickets: Vec::new(),
            now_ns: 0,
            journal_bytes: 0,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) as usize % bound
    }

    fn append(&mut self) {
        let id = LogId { topic: 2, partition: self.below(LOGS as usize) as u32 };
        let size = self.appended.get(&id).map_or(0, Vec::len);
        let to_boundary = 2 * BLOCK - size % BLOCK;
        let bytes = [61 + self.below(300), 61 + self.below(9_000), to_boundary, 33_000 + self.below(9_000)][self.below(4)];
        let mut batch = self.random.to_be_bytes()[1..].repeat(bytes / 7 + 1);
        batch.truncate(bytes);
        let pieces = self.state.append(id, size as i64, &batch);
        batch[..8].copy_from_slice(&(size as i64).to_be_bytes());
        assert!(pieces.concat() == batch, "readers get the batch with its base offset");
        self.appended.entry(id).or_default().extend_from_slice(&batch);
        self.tickets.push((self.state.ticket(), id, size + bytes));
    }

    fn begin_steps(&mut self) {
        let steps = self.state.steps(self.now_ns);
        self.running.extend(steps.into_iter().filter(|step| !matches!(step.action, Action::Create | Action::Remove)));
    }

    fn end_a_step(&mut self) {
        let chosen = self.below(self.running.len());
        let Step { purpose, action } = self.running.swap_remove(chosen);
        let file = self.cached.entry(purpose.file).or_default();
        if let Action::Write { position, blocks } = &action {
            assert!(blocks.iter().all(|block| block.len() == BLOCK && block.as_ptr().align_offset(BLOCK) == 0), "fit for a direct write");
            floor_files::put(file, *position as usize, &blocks.concat());
            self.journal_bytes += if matches!(purpose.file, FileId::Journal(_)) { blocks.len() * BLOCK } else { 0 };
        }
        if matches!(action, Action::Flush) || purpose.file.is_synchronous(self.route) {
            self.durable.insert(purpose.file, file.clone());
        }
        self.state.complete(purpose);
    }

    /// Checks that a power cut would leave every batch up to this ticket.
    fn check(&self, ticket: u64, seed: u64) {
        let journals = [0, 1].map(|number| self.durable.get(&FileId::Journal(number)).map_or(&[][..], Vec::as_slice));
        let owed: BTreeMap<LogId, usize> = self.tickets.iter().filter(|(own, ..)| *own <= ticket).map(|(_, id, end)| (*id, *end)).collect();
        for (id, end) in owed {
            let own = self.durable.get(&FileId::Log(id)).cloned().unwrap_or_default();
            let found = floor_files::partition(own, &journals, id.topic, id.partition);
            assert!(found.get(..end) == Some(&self.appended[&id][..end]), "{}, seed {seed}: {id:?} lacks bytes below {end}", self.route);
        }
    }

    fn turn(&mut self) {
        match self.below(5) {
            0 | 1 if !self.state.is_full() => self.append(),
            _ if self.running.is_empty() => assert!(!self.state.is_full(), "{}: it is full and does nothing", self.route),
            _ => self.end_a_step(),
        }
        self.now_ns += 20_000_000;
        self.begin_steps();
    }

    fn settle(&mut self) {
        while !self.running.is_empty() || self.state.due_ns().is_some() {
            self.now_ns = self.now_ns.max(self.state.due_ns().unwrap_or(0));
            if !self.running.is_empty() {
                self.end_a_step();
            }
            self.begin_steps();
        }
    }
}

#[test]
fn a_power_cut_at_any_step_leaves_every_flushed_batch_that_may_be_acknowledged() {
    for seed in 0..4 {
        let journal_bytes = [Route::Twice, Route::Placed].map(|route| {
            let mut trial = Trial::new(route, seed);
            for _ in 0..400 {
                trial.turn();
                trial.check(trial.state.durable(), seed);
            }
            trial.settle();
            assert_eq!(trial.state.durable(), trial.state.ticket(), "all are acknowledged in the end");
            let kept: usize = [0, 1].iter().map(|number| trial.durable[&FileId::Journal(*number)].len()).sum();
            assert!(kept < trial.journal_bytes, "the journal was used again");
            trial.journal_bytes
        });
        assert!(journal_bytes[1] < journal_bytes[0], "placing spares the journal: {journal_bytes:?}");
    }
}

#[test]
fn unflushed_batches_are_acknowledged_at_once_and_flushed_without_further_requests() {
    for seed in 0..4 {
        let mut trial = Trial::new(Route::Behind, seed);
        for _ in 0..400 {
            trial.turn();
            assert_eq!(trial.state.durable(), trial.state.ticket());
        }
        trial.settle();
        trial.check(u64::MAX, seed);
        assert_eq!(trial.journal_bytes, 0);
    }
}

#[test]
fn a_topic_that_is_deleted_in_a_checkpoint_holds_nothing_up() {
    let mut trial = Trial::new(Route::Behind, 1);
    (0..20).for_each(|_| trial.append());
    trial.now_ns = trial.state.due_ns().unwrap();
    trial.begin_steps();
    (0..LOGS).for_each(|partition| trial.state.remove(LogId { topic: 2, partition }));
    trial.settle();
    let id = LogId { topic: 4, partition: 0 };
    trial.state.create(id);
    trial.state.append(id, 0, &[0; 100]);
    assert!(!trial.state.is_full() && trial.state.due_ns().is_some());
}
