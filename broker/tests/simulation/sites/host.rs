//! `Process`: a command in the simulation. Its threads are real, but only one runs at a time, and only while the simulation waits for it.
//!
//! Each thread has a task. The thread asks that task whenever it would block, and the task answers once the wait is over in virtual time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use coreline_client::world::{self, Link, World};
use coreline_dataplane::net::transport::Transport;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{self, SimulatedTask, spawn_on};
use coreline_dataplane::time;

use super::site::Site;

type Work = Box<dyn FnOnce() + Send>;

thread_local! {
    /// On a thread of a command.
    static THREAD: RefCell<Option<Arc<Thread>>> = const { RefCell::new(None) };
    /// On the simulation's thread: the number of the last process, far above those of the brokers.
    static LAST: Cell<simulation::Node> = const { Cell::new(100) };
}

/// Only the first four wait for an answer.
enum Ask {
    Sleep(Duration),
    Dial(String, Duration),
    Write(usize, Vec<u8>),
    Read(usize, usize, Duration),
    Close(usize),
    Spawn(Work),
    Note(String),
}

/// The number of a link or the bytes that were read, with the time.
type Answer = (io::Result<(usize, Vec<u8>)>, (Instant, i64));

/// Unwinds the threads of a process that has ended.
struct Killed;

/// A thread's end of the talk with its task.
struct Thread {
    asks: Sender<Ask>,
    answers: Mutex<Receiver<Answer>>,
    time: Mutex<(Instant, i64)>,
    planted: Option<&'static str>,
}

impl Thread {
    fn ask(&self, ask: Ask) -> io::Result<(usize, Vec<u8>)> {
        self.tell(ask);
        self.wait()
    }

    fn tell(&self, ask: Ask) {
        // Its task is gone once the process has ended.
        let _ = self.asks.send(ask);
    }

    fn wait(&self) -> io::Result<(usize, Vec<u8>)> {
        let answer = self.answers.lock().unwrap().recv();
        let Ok((result, time)) = answer else { resume_unwind(Box::new(Killed)) };
        *self.time.lock().unwrap() = time;
        result
    }
}

impl World for Thread {
    fn time(&self) -> (Instant, i64) {
        *self.time.lock().unwrap()
    }

    fn sleep(&self, time: Duration) {
        drop(self.ask(Ask::Sleep(time)));
    }

    fn dial(&self, at: &str, wait: Duration) -> io::Result<Box<dyn Link>> {
        Ok(Box::new(Socket(self.ask(Ask::Dial(at.to_owned(), wait))?.0)))
    }

    fn spawn(&self, work: Work) {
        self.tell(Ask::Spawn(work));
    }

    fn note(&self, text: String) {
        self.tell(Ask::Note(text));
    }

    fn planted(&self) -> Option<&str> {
        self.planted
    }
}

/// A link, for whichever thread of its process has it.
#[derive(Debug)]
struct Socket(usize);

fn this_thread() -> Arc<Thread> {
    THREAD.with_borrow(Option::clone).expect("only a command has links")
}

impl Link for Socket {
    fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        this_thread().ask(Ask::Write(self.0, bytes.to_vec())).map(drop)
    }

    fn read(&self, buffer: &mut [u8], wait: Duration) -> io::Result<usize> {
        let (_, bytes) = this_thread().ask(Ask::Read(self.0, buffer.len(), wait))?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        THREAD.with_borrow(|thread| thread.iter().for_each(|thread| thread.tell(Ask::Close(self.0))));
    }
}

/// The simulation's end of a link.
struct Line {
    transport: Transport,
    site: Site,
    /// When the response to the last request can be here.
    ready_at: Cell<Instant>,
}

/// Where a command runs, and what is wrong with it.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) sites: Vec<Site>,
    /// It is next to the sites, so it reaches them at once, and also while the way between them is cut.
    pub(super) is_near: bool,
    pub(super) planted: Option<&'static str>,
}

struct Shared {
    host: Host,
    node: simulation::Node,
    lines: RefCell<BTreeMap<usize, Rc<Line>>>,
    dials: Cell<usize>,
    said: Rc<RefCell<String>>,
}

/// A command that runs. Dropping it kills it.
pub(super) struct Process<T> {
    node: simulation::Node,
    main: Option<SimulatedTask<()>>,
    result: Receiver<std::thread::Result<T>>,
    said: Rc<RefCell<String>>,
}

impl Host {
    pub(super) fn start<T: Send + 'static>(&self, command: impl FnOnce() -> T + Send + 'static) -> Process<T> {
        let (node, said, (sender, result)) = (LAST.replace(LAST.get() + 1), Rc::default(), channel());
        let shared = Rc::new(Shared { host: self.clone(), node, lines: RefCell::default(), dials: Cell::new(0), said: Rc::clone(&said) });
        let main = spawn_on(node, serve(shared, Box::new(move || drop(sender.send(catch_unwind(AssertUnwindSafe(command)))))));
        Process { node, main: Some(main), result, said }
    }

    /// Returns the result, and what the command has printed on standard error.
    pub(super) async fn run<T: Send + 'static>(&self, command: impl FnOnce() -> T + Send + 'static) -> (T, String) {
        let mut process = self.start(command);
        (process.end().await, process.said())
    }
}

impl<T> Process<T> {
    /// Waits for its end. A panic of the command goes on here.
    pub(super) async fn end(&mut self) -> T {
        self.main.as_mut().expect("it ends once").await;
        self.main = None;
        self.result.try_recv().expect("it has ended").unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Its result, if it has ended.
    pub(super) fn result(&self) -> Option<T> {
        Some(self.result.try_recv().ok()?.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    pub(super) fn said(&self) -> String {
        self.said.borrow().clone()
    }
}

impl<T> Drop for Process<T> {
    fn drop(&mut self) {
        simulation::kill(self.node);
    }
}

/// Ends a thread with its task.
struct Leash(Option<Sender<Answer>>, Option<JoinHandle<()>>);

impl Drop for Leash {
    fn drop(&mut self) {
        self.0 = None;
        drop(self.1.take().map(JoinHandle::join));
    }
}

fn now() -> (Instant, i64) {
    (time::now(), time::now_ms())
}

async fn serve(shared: Rc<Shared>, work: Work) {
    let ((asks, asked), (answers, told)) = (channel(), channel());
    let thread = Arc::new(Thread { asks, answers: Mutex::new(told), time: Mutex::new(now()), planted: shared.host.planted });
    let handle = std::thread::spawn(move || {
        THREAD.set(Some(Arc::clone(&thread)));
        world::enter(thread);
        work();
    });
    let leash = Leash(Some(answers), Some(handle));
    // This blocks the whole simulation while the thread runs. The channel closes when the thread ends.
    while let Ok(ask) = asked.recv() {
        let answer = match ask {
            Ask::Sleep(time) => {
                clock::sleep(time).await;
                Ok((0, Vec::new()))
            }
            Ask::Dial(at, wait) => shared.dial(&at, wait).await.map(|id| (id, Vec::new())),
            Ask::Write(id, bytes) => shared.write(id, &bytes).await.map(|()| (id, Vec::new())),
            Ask::Read(id, len, wait) => {
                clock::within(wait, shared.read(id, len)).await.unwrap_or(Err(ErrorKind::WouldBlock.into())).map(|bytes| (id, bytes))
            }
            Ask::Close(id) => {
                shared.lines.borrow_mut().remove(&id);
                continue;
            }
            Ask::Spawn(work) => {
                shared.spawn(work);
                continue;
            }
            Ask::Note(text) => {
                tracing::info!("coreline: {text}");
                *shared.said.borrow_mut() += &format!("{text}\n");
                continue;
            }
        };
        drop(leash.0.as_ref().map(|answers| answers.send((answer, now()))));
    }
}

impl Shared {
    fn spawn(self: &Rc<Self>, work: Work) {
        let serving: std::pin::Pin<Box<dyn Future<Output = ()>>> = Box::pin(serve(Rc::clone(self), work));
        spawn_on(self.node, serving).detach();
    }

    fn round_trip(&self, site: &Site) -> Duration {
        if self.host.is_near { Duration::from_micros(100) } else { site.round_trip.get() }
    }

    fn is_cut_off(&self, site: &Site) -> bool {
        !self.host.is_near && site.is_cut_off.get()
    }

    async fn dial(&self, at: &str, wait: Duration) -> io::Result<usize> {
        let site = self.host.sites.iter().find(|site| at.starts_with(site.name)).ok_or(ErrorKind::ConnectionRefused)?;
        if self.is_cut_off(site) {
            clock::sleep(wait).await;
            return Err(ErrorKind::TimedOut.into());
        }
        clock::sleep(self.round_trip(site)).await;
        let line =
            Line { transport: site.accept(at).ok_or(ErrorKind::ConnectionRefused)?, site: site.clone(), ready_at: Cell::new(time::now()) };
        let id = self.dials.replace(self.dials.get() + 1);
        self.lines.borrow_mut().insert(id, Rc::new(line));
        Ok(id)
    }

    fn line(&self, id: usize) -> io::Result<Rc<Line>> {
        let line = Rc::clone(&self.lines.borrow()[&id]);
        if self.is_cut_off(&line.site) { Err(ErrorKind::ConnectionReset.into()) } else { Ok(line) }
    }

    async fn write(&self, id: usize, mut bytes: &[u8]) -> io::Result<()> {
        let line = self.line(id)?;
        line.site.count(!self.host.is_near, bytes.len());
        line.ready_at.set(time::now() + self.round_trip(&line.site));
        while !bytes.is_empty() {
            match line.transport.send(&[IoSlice::new(bytes)], false) {
                Ok(sent) => bytes = &bytes[sent..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => line.transport.writable().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn read(&self, id: usize, len: usize) -> io::Result<Vec<u8>> {
        let line = self.line(id)?;
        if line.ready_at.get() > time::now() {
            clock::sleep(line.ready_at.get() - time::now()).await;
        }
        line.transport.readable().await?;
        let mut bytes = BytesMut::with_capacity(len.min(16 << 10));
        self.line(id)?.transport.receive(&mut bytes, len)?;
        line.site.count(!self.host.is_near, bytes.len());
        Ok(bytes.into())
    }
}
