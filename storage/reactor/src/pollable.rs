//! Waits until a descriptor is readable or writable; the caller does the I/O.

use std::cell::OnceCell;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::time::Duration;

use io_uring::types;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};

use crate::driver::Held;
use crate::fallback::Watches;
use crate::operation::Operation;

/// The pause between two looks at a half-closed socket while the process has no descriptor to watch it with.
const UNWATCHED_PAUSE: Duration = Duration::from_millis(20);

/// A descriptor to wait for. If a wait was dropped, it closes in the next turn, so that its number is not used again too early.
#[derive(Debug)]
pub struct PollableFd(pub(crate) Rc<Descriptor>);

/// Shared with the operations on it.
#[derive(Debug)]
pub(crate) struct Descriptor {
    fd: OwnedFd,
    /// Set by the fallback at the first wait.
    pub(crate) watched_in: OnceCell<Rc<Watches>>,
}

impl PollableFd {
    /// Takes the descriptor and leaves its flags alone.
    pub fn new(fd: impl Into<OwnedFd>) -> PollableFd {
        PollableFd(Rc::new(Descriptor { fd: fd.into(), watched_in: OnceCell::new() }))
    }

    /// Waits for something to read or accept, the end of the stream, or an error.
    pub async fn readable(&self) -> io::Result<()> {
        self.until(libc::POLLIN).await.map(drop)
    }

    /// Waits for room to write, or an error.
    pub async fn writable(&self) -> io::Result<()> {
        let events = self.until(libc::POLLOUT).await?;
        // io_uring adds POLLRDHUP to every poll, so on a socket whose receiving side is closed each one ends at once.
        let has_news = events & (libc::POLLOUT | libc::POLLERR | libc::POLLHUP) as usize != 0;
        if has_news { Ok(()) } else { Box::pin(self.writable_half_closed()).await }
    }

    /// Waits through an epoll instance, which reports only what it was asked for.
    async fn writable_half_closed(&self) -> io::Result<()> {
        let watch = |epoll: Epoll| epoll.add(self, EpollEvent::new(EpollFlags::EPOLLOUT, 0)).map(|()| epoll);
        match Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).and_then(watch) {
            Ok(epoll) => PollableFd::new(epoll.0).readable().await,
            Err(_) => {
                crate::timer::sleep(UNWATCHED_PAUSE).await;
                Ok(())
            }
        }
    }

    /// Returns the events that have ended the wait.
    async fn until(&self, events: libc::c_short) -> io::Result<usize> {
        Operation::start(|driver| driver.start_poll(&self.0, events, None)).await.result()
    }

    pub(crate) fn held(&self) -> Held {
        [Some(self.0.clone()), None]
    }
}

impl AsFd for PollableFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Descriptor {
    pub(crate) fn number(&self) -> types::Fd {
        types::Fd(self.fd.as_raw_fd())
    }
}

impl AsFd for Descriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        if let Some(watches) = self.watched_in.get() {
            watches.forget(self.fd.as_fd());
        }
    }
}
