//! Tests of the executor on the real kernel, each also with what older kernels and larger pages allow, and on the fallback.

mod fallback;
mod files;
mod sockets;
mod tasks;
mod wake_ups;

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use crate::driver::Kernel;
use crate::reactor::Reactor;
use crate::{Executor, IoMode};

const MS: Duration = Duration::from_millis(1);

/// Runs the test once for each kind of kernel.
fn on_each_kernel(test: impl AsyncFn(Kernel) + Copy + Send + 'static) {
    let newest = Kernel::newest();
    let before_6_1 = Kernel { defers_completions: false, ..newest };
    let before_5_19 = Kernel { provides_buffers: false, ..before_6_1 };
    let with_pages = |bytes: usize| Kernel { page_bytes: newest.page_bytes.max(bytes), ..newest };
    let rings = [newest, before_6_1, before_5_19, with_pages(16 << 10), with_pages(64 << 10)];
    for kernel in rings.into_iter().filter(|kernel| kernel.mode == IoMode::Uring).chain([without_ring()]) {
        eprintln!("{kernel:?}");
        in_time(move || Executor::default().run_on(kernel, test(kernel)).unwrap());
    }
}

fn without_ring() -> Kernel {
    Kernel { mode: IoMode::Epoll, provides_buffers: false, ..Kernel::newest() }
}

/// The kernel of this host, and the fallback.
fn both_modes() -> [Kernel; 2] {
    [Kernel::newest(), without_ring()]
}

/// A lost wake-up would hang for ever. The limit is kept outside, because a timer of the executor would end that sleep.
fn in_time(test: impl FnOnce() + Send + 'static) {
    let (running, ended) = channel::<()>();
    let thread = std::thread::spawn(move || {
        test();
        drop(running);
    });
    assert_ne!(ended.recv_timeout(Duration::from_secs(120)), Err(RecvTimeoutError::Timeout), "the executor hangs");
    thread.join().unwrap();
}

fn calls() -> usize {
    Reactor::current().driver.borrow().calls()
}

async fn until_drained() {
    while !Reactor::current().driver.borrow().is_drained() {
        crate::sleep(MS).await;
    }
}
