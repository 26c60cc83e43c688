//! The child process in which the parsers run: both ends of its socket, and its limits.
//!
//! A frame is its length in 4 bytes and a postcard message. Both ends are one program, so the messages have no versions.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sched::{sched_getaffinity, sched_setaffinity};
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::time::TimeValLike;
use nix::unistd::Pid;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::Engine;
use crate::job::{Answer, Error, Job};

/// The only argument of the child process.
pub const CHILD_COMMAND: &str = "schema-parser";

static CAN_START: AtomicBool = AtomicBool::new(false);

/// To be called first in `main`. In a child process it calls `lower_priority`, serves jobs until the parent is gone, and exits. In any
/// other process it only notes that this program can be its own child.
pub fn serve_if_child(lower_priority: impl FnOnce()) {
    if !std::env::args_os().skip(1).eq([CHILD_COMMAND]) {
        CAN_START.store(true, Ordering::Relaxed);
        return;
    }
    lower_priority();
    let served = limit_process().and_then(|()| {
        // The main thread's stack is whatever `ulimit` says.
        let thread = std::thread::Builder::new().name(CHILD_COMMAND.into()).stack_size(STACK_BYTES).spawn(serve)?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("it panicked")))
    });
    match served {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
            eprintln!("coreline {CHILD_COMMAND}, which only coreline itself starts, failed: {error}");
            std::process::exit(1)
        }
        _ => std::process::exit(0),
    }
}

pub(crate) fn can_start() -> bool {
    CAN_START.load(Ordering::Relaxed)
}

fn limit_process() -> io::Result<()> {
    // The broker's threads block signals, and this process has inherited that. The limits on time and stack need these two.
    SigSet::from_iter([Signal::SIGXCPU, Signal::SIGSEGV]).thread_unblock()?;
    set_soft_limit(Resource::RLIMIT_CORE, 0)?;
    set_soft_limit(Resource::RLIMIT_DATA, MEMORY_BYTES_MAX)?;
    // The thread that started this process may be pinned to the CPU of a shard. If this fails, the child only stays there.
    let _ = sched_getaffinity(Pid::parent()).and_then(|cpus| sched_setaffinity(Pid::from_raw(0), &cpus));
    Ok(())
}

fn set_soft_limit(resource: Resource, limit: u64) -> io::Result<()> {
    let (_, hard) = getrlimit(resource)?;
    Ok(setrlimit(resource, limit.min(hard), hard)?)
}

fn serve() -> io::Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut engine = Engine::default();
    loop {
        let job: Job<'_> = receive(&mut socket)?;
        // The limit is on CPU time: at its low priority the child may wait long for a CPU, which is not the schema's fault.
        let usage = getrusage(UsageWho::RUSAGE_SELF)?;
        let used_ms = (usage.user_time() + usage.system_time()).num_milliseconds().unsigned_abs();
        set_soft_limit(Resource::RLIMIT_CPU, (used_ms + 500) / 1000 + JOB_CPU_SECONDS_MAX)?;
        send(&mut socket, &engine.run(&job))?;
    }
}

/// The parent's end. Dropping it ends the process.
pub(crate) struct Child {
    process: std::process::Child,
    socket: UnixStream,
}

impl Child {
    pub(crate) fn start() -> Result<Child, Error> {
        Child::spawn().map_err(|error| Error::Unavailable(format!("cannot start the schema parser: {error}")))
    }

    fn spawn() -> io::Result<Child> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(JOB_WAIT_MAX))?;
        socket.set_write_timeout(Some(JOB_WAIT_MAX))?;
        // This path still names the running program after an upgrade has replaced its file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("coreline").arg(CHILD_COMMAND);
        // The parent's variables may hold passwords. The allocator would reserve 1 GiB at once, which counts against the limit.
        command.env_clear().env("MIMALLOC_ARENA_RESERVE", "32MiB");
        command.envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::piped());
        Ok(Child { process: command.spawn()?, socket })
    }

    pub(crate) fn is_alive(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    pub(crate) fn run(&mut self, job: &Job<'_>) -> Result<Answer, Error> {
        let answer = send(&mut self.socket, job).and_then(|()| receive(&mut self.socket));
        answer.unwrap_or_else(|error| Err(self.end(&error)))
    }

    /// Ends the process after a failed job, and says what happened to it.
    fn end(&mut self, error: &io::Error) -> Error {
        // A process that is already exiting keeps its own status.
        let _ = self.process.kill();
        let signal = self.process.wait().ok().and_then(|status| status.signal()).and_then(|number| Signal::try_from(number).ok());
        let mut last_words = String::new();
        if let Some(stderr) = self.process.stderr.take() {
            let _ = stderr.take(1024).read_to_string(&mut last_words);
        }
        let why = match (error.kind(), signal) {
            (io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut, _) => {
                return Error::Unavailable(format!("the schema parser did not answer within {} s", JOB_WAIT_MAX.as_secs()));
            }
            (io::ErrorKind::FileTooLarge, _) => error.to_string(),
            (_, Some(Signal::SIGXCPU)) => format!("it needed more than {JOB_CPU_SECONDS_MAX} s"),
            _ if last_words.contains("overflowed its stack") => "the schema is nested too deeply".to_string(),
            _ if last_words.contains("memory allocation") => format!("it needed more than {} MiB", MEMORY_BYTES_MAX >> 20),
            (_, Some(signal)) if last_words.is_empty() => format!("it got {signal}"),
            _ => last_words.split_whitespace().collect::<Vec<_>>().join(" "),
        };
        Error::Killed(format!("the schema parser was stopped: {why}"))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn send(socket: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut frame = postcard::to_extend(message, vec![0; 4]).map_err(io::Error::other)?;
    let length = checked_length(frame.len() - 4)? as u32;
    frame[..4].copy_from_slice(&length.to_le_bytes());
    socket.write_all(&frame)
}

fn receive<T: DeserializeOwned>(socket: &mut UnixStream) -> io::Result<T> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut frame = vec![0; checked_length(u32::from_le_bytes(length) as usize)?];
    socket.read_exact(&mut frame)?;
    postcard::from_bytes(&frame).map_err(io::Error::other)
}

fn checked_length(bytes: usize) -> io::Result<usize> {
    if bytes > FRAME_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("the job or its answer exceeds {} MiB", FRAME_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

const MEMORY_BYTES_MAX: u64 = 512 << 20;
const STACK_BYTES: usize = 16 << 20;
const JOB_CPU_SECONDS_MAX: u64 = 5;
const JOB_WAIT_MAX: Duration = Duration::from_secs(60);
const FRAME_BYTES_MAX: usize = 128 << 20;
