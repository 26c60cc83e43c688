//! The one choice between io_uring and its fallback. It holds for all executors of the process.

use std::io;
use std::sync::OnceLock;

use crate::ring;

/// How executors wait for sockets and files. Only reports need to know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoMode {
    /// One ring for each executor, and glommio's task queues.
    Uring,
    /// epoll for sockets, threads for files, and task queues of our own.
    Epoll,
}

/// The mode of this process, and why.
#[derive(Debug)]
pub struct IoChoice {
    /// The mode.
    pub mode: IoMode,
    /// Why no ring can be had, if one was tried.
    pub refusal: Option<io::Error>,
}

static CHOICE: OnceLock<IoChoice> = OnceLock::new();

impl IoMode {
    /// Its name in settings, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            IoMode::Uring => "uring",
            IoMode::Epoll => "epoll",
        }
    }

    /// Takes this mode, or the fallback if the kernel refuses a ring. Only the first call of the process counts.
    pub fn prefer(self) -> &'static IoChoice {
        CHOICE.get_or_init(|| match self {
            IoMode::Uring => {
                let refusal = ring::probe().err();
                IoChoice { mode: if refusal.is_some() { IoMode::Epoll } else { IoMode::Uring }, refusal }
            }
            IoMode::Epoll => IoChoice { mode: IoMode::Epoll, refusal: None },
        })
    }

    /// The mode of this process. If nobody has said what it prefers, that is io_uring.
    pub fn current() -> IoMode {
        IoMode::Uring.prefer().mode
    }
}
