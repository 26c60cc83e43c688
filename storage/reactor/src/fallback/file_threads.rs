//! The threads that do one shard's operations on files. They start on demand, and end with the executor.
//!
//! A thread owns nothing of its call. The driver keeps descriptor and memory until the answer is back, also if the task has gone.
//! Each lane may keep only so many threads, so a disk that hangs holds up nothing but its own operations.

#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::{self, Thread};

use hashbrown::HashMap;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

use super::Completion;
use crate::bell::Alarm;
use crate::file::Lane;
use crate::file_call::FileCall;

/// Operations of one lane that run at once. Further ones wait in their order.
pub(crate) const THREADS_PER_LANE: usize = 16;
/// Answers that wait for the shard's next turn. Further ones wait in their threads.
const ANSWERS_MAX: usize = 4 * THREADS_PER_LANE;
const STACK_BYTES: usize = 128 * 1024;

pub(crate) struct FileThreads {
    threads: Vec<Helper>,
    /// Indexes into `threads`. The last one has worked last, and is taken first.
    idle: Vec<usize>,
    /// One for each disk that was ever used.
    lanes: HashMap<Lane, Queue>,
    answers: Receiver<Answer>,
    for_answers: SyncSender<Answer>,
    /// Keys of operations for which no thread could be started.
    refused: Vec<usize>,
    alarm: Alarm,
    cpus: Option<CpuSet>,
}

#[derive(Default)]
struct Queue {
    running: usize,
    /// Not empty only while `running` is above zero, so that an answer will come that starts the next.
    waiting: VecDeque<Job>,
}

struct Job {
    key: usize,
    lane: Lane,
    call: FileCall,
}

struct Answer {
    thread: usize,
    job: Job,
    result: i32,
}

struct Helper {
    /// The thread parks instead of waiting on the channel, which would make the shard take a lock.
    jobs: SyncSender<Job>,
    thread: Thread,
}

impl FileThreads {
    pub(super) fn new(alarm: Alarm, cpus: Option<CpuSet>) -> FileThreads {
        let (for_answers, answers) = sync_channel(ANSWERS_MAX);
        FileThreads { threads: Vec::new(), idle: Vec::new(), lanes: HashMap::new(), answers, for_answers, refused: Vec::new(), alarm, cpus }
    }

    /// # Safety
    /// As for `FileCall::run`, until `next_completion` has returned the key.
    #[inline(never)]
    pub(crate) unsafe fn start(&mut self, key: usize, call: FileCall, lane: Lane) {
        let job = Job { key, lane, call };
        let queue = self.lanes.entry(lane).or_default();
        let is_next = queue.running < THREADS_PER_LANE && queue.waiting.is_empty();
        let thread = if is_next { self.idle.pop().or_else(|| self.add_thread().ok()) } else { None };
        let queue = self.lanes.entry(lane).or_default();
        match thread {
            Some(thread) => {
                queue.running += 1;
                self.threads[thread].give(job);
            }
            None if queue.running > 0 => queue.waiting.push_back(job),
            None => self.refused.push(key),
        }
    }

    /// Whether a completion waits that no thread will announce.
    pub(super) fn has_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    pub(super) fn next_completion(&mut self) -> Option<Completion> {
        if let Some(key) = self.refused.pop() {
            // No verdict of the disk: the operation is started again after a pause.
            return Some((key, -libc::EAGAIN));
        }
        let Answer { thread, job, result } = self.answers.try_recv().ok()?;
        let queue = self.lanes.get_mut(&job.lane).expect("a lane stays");
        match queue.waiting.pop_front() {
            Some(next) => self.threads[thread].give(next),
            None => {
                queue.running -= 1;
                self.idle.push(thread);
            }
        }
        Some((job.key, result))
    }

    fn add_thread(&mut self) -> io::Result<usize> {
        let number = self.threads.len();
        let (jobs, to_do) = sync_channel(1);
        let (answers, alarm, cpus) = (self.for_answers.clone(), self.alarm.clone(), self.cpus);
        let started = thread::Builder::new().name(format!("file-{number}")).stack_size(STACK_BYTES).spawn(move || {
            // If these CPUs were taken from the process meanwhile, the thread shares that of the shard.
            let _ = cpus.map(|cpus| sched_setaffinity(Pid::from_raw(0), &cpus));
            serve(number, &to_do, &answers, &alarm);
        })?;
        self.threads.push(Helper { jobs, thread: started.thread().clone() });
        Ok(number)
    }
}

impl Drop for FileThreads {
    fn drop(&mut self) {
        for Helper { jobs, thread } in self.threads.drain(..) {
            drop(jobs);
            thread.unpark();
        }
    }
}

impl Helper {
    fn give(&self, job: Job) {
        assert!(self.jobs.try_send(job).is_ok(), "a thread gets a job only after it has answered the last");
        self.thread.unpark();
    }
}

fn serve(thread: usize, jobs: &Receiver<Job>, answers: &SyncSender<Answer>, alarm: &Alarm) {
    loop {
        match jobs.try_recv() {
            Ok(job) => {
                // SAFETY: the caller of `start` has promised that until the answer is taken. If it never is, the driver leaks the memory.
                let result = unsafe { job.call.run() };
                if answers.send(Answer { thread, job, result }).is_err() {
                    return;
                }
                alarm.ring();
            }
            Err(TryRecvError::Empty) => thread::park(),
            Err(TryRecvError::Disconnected) => return,
        }
    }
}
