//! Which waits there are on which descriptor, and what epoll is told about it.
//!
//! A descriptor stays registered when its wait ends, so a connection's next wait costs no system call. Events are levels. One that nobody
//! waits for would come in every turn, so it cuts the registration down to what is still awaited.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::rc::Rc;

use hashbrown::HashMap;
use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};

use super::Completion;
use crate::pollable::Descriptor;

/// These end every wait, and epoll reports them unasked.
const FAILURES: EpollFlags = EpollFlags::EPOLLERR.union(EpollFlags::EPOLLHUP);

/// Shared with the descriptors, which leave it before they close.
#[derive(Debug)]
pub(crate) struct Watches {
    pub(super) epoll: Epoll,
    by_number: RefCell<HashMap<RawFd, Watch>>,
    /// The descriptor of each wait, by its key.
    numbers: RefCell<HashMap<usize, RawFd>>,
}

#[derive(Debug)]
struct Watch {
    /// What epoll reports. Empty if it does not know the descriptor.
    registered: EpollFlags,
    /// The key of each wait, and what it waits for.
    waits: Vec<(usize, EpollFlags)>,
}

impl Watches {
    pub(super) fn new(epoll: Epoll) -> Watches {
        Watches { epoll, by_number: RefCell::default(), numbers: RefCell::default() }
    }

    /// The caller keeps the descriptor open until the wait is reported or removed.
    pub(super) fn add(self: &Rc<Self>, key: usize, fd: &Descriptor, events: EpollFlags) -> nix::Result<()> {
        let known = fd.watched_in.get_or_init(|| Rc::clone(self));
        assert!(Rc::ptr_eq(known, self), "a descriptor belongs to one executor");
        let number = fd.as_fd().as_raw_fd();
        let mut by_number = self.by_number.borrow_mut();
        let watch = by_number.entry(number).or_insert_with(|| Watch { registered: EpollFlags::empty(), waits: Vec::new() });
        self.register(number, watch, watch.registered | events)?;
        watch.waits.push((key, events));
        self.numbers.borrow_mut().insert(key, number);
        Ok(())
    }

    /// False if the wait has been reported already.
    pub(super) fn remove(&self, key: usize) -> bool {
        let Some(number) = self.numbers.borrow_mut().remove(&key) else { return false };
        let mut by_number = self.by_number.borrow_mut();
        let watch = by_number.get_mut(&number).expect("a wait keeps its descriptor open");
        watch.waits.retain(|(other, _)| *other != key);
        true
    }

    /// Ends the waits for what has happened to a descriptor.
    pub(super) fn report(&self, number: RawFd, happened: EpollFlags, ended: &mut VecDeque<Completion>) {
        let mut by_number = self.by_number.borrow_mut();
        let watch = by_number.get_mut(&number).expect("epoll knows only what is watched");
        let awaited = watch.waits.iter().fold(EpollFlags::empty(), |all, (_, events)| all | *events);
        for (key, _) in watch.waits.extract_if(.., |(_, events)| happened.intersects(*events | FAILURES)) {
            self.numbers.borrow_mut().remove(&key);
            ended.push_back((key, happened.bits()));
        }
        if awaited.is_empty() || !(awaited | FAILURES).contains(happened) {
            self.register(number, watch, awaited).expect("asking for less takes no memory");
        }
    }

    /// Call before the descriptor closes. epoll would go on reporting it while it has a copy, under a number that may be another's by then.
    pub(crate) fn forget(&self, fd: BorrowedFd<'_>) {
        let number = fd.as_raw_fd();
        if let Some(mut watch) = self.by_number.borrow_mut().remove(&number) {
            self.register(number, &mut watch, EpollFlags::empty()).expect("the descriptor is still open");
        }
    }

    #[allow(unsafe_code)]
    fn register(&self, number: RawFd, watch: &mut Watch, events: EpollFlags) -> nix::Result<()> {
        if events == watch.registered {
            return Ok(());
        }
        // SAFETY: a descriptor has a watch only while it is open, see `forget`.
        let fd = unsafe { BorrowedFd::borrow_raw(number) };
        let mut event = EpollEvent::new(events, number as u64);
        if events.is_empty() {
            self.epoll.delete(fd)?;
        } else if watch.registered.is_empty() {
            self.epoll.add(fd, event)?;
        } else {
            self.epoll.modify(fd, &mut event)?;
        }
        watch.registered = events;
        Ok(())
    }
}
