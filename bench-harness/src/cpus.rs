//! CPUs and priorities: lists of CPUs, pinning of threads, real-time priority, and how long a thread ran and waited for a CPU.

use std::io;

use coreline_text::figures::list;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::{Pid, gettid};
use procfs_core::FromRead;
use procfs_core::process::Schedstat;

/// Parses a list in the kernel's format: `0-2,5`; may be empty.
pub fn parse(text: &str) -> Result<Vec<usize>, String> {
    coreline_text::cpu_list::parse(text, CpuSet::count())
}

/// The CPUs that the calling thread may use.
pub fn open() -> io::Result<Vec<usize>> {
    let open = sched_getaffinity(Pid::from_raw(0))?;
    Ok((0..CpuSet::count()).filter(|cpu| open.is_set(*cpu).unwrap_or(false)).collect())
}

/// Fails if this process may not use one of these CPUs.
pub fn check(cpus: &[usize]) -> io::Result<()> {
    let open = open()?;
    match cpus.iter().find(|cpu| !open.contains(cpu)) {
        None => Ok(()),
        Some(cpu) => {
            let list: Vec<String> = open.iter().map(usize::to_string).collect();
            Err(io::Error::other(format!("this process may not use CPU {cpu}, only {}", list.join(", "))))
        }
    }
}

/// Pins the calling thread and processes that it starts to these CPUs; empty: any.
pub(crate) fn keep_on(cpus: &[usize]) -> io::Result<()> {
    if cpus.is_empty() {
        return Ok(());
    }
    let mut set = CpuSet::new();
    cpus.iter().try_for_each(|cpu| set.set(*cpu))?;
    sched_setaffinity(Pid::from_raw(0), &set).map_err(|e| io::Error::other(format!("pinning a thread to CPU {}: {e}", list(cpus))))
}

/// Gives the calling thread a priority under SCHED_FIFO (1 to 99; 0 leaves it as it is), by util-linux' `chrt`.
pub fn realtime(priority: u32) -> io::Result<()> {
    if priority == 0 {
        return Ok(());
    }
    let (priority, thread) = (priority.to_string(), gettid().to_string());
    let said = std::process::Command::new("chrt").args(["--fifo", "--pid", &priority, &thread]).output();
    let fail = |why: String| io::Error::other(format!("generator.realtime = {priority}: chrt: {why}"));
    let out = said.map_err(|e| fail(e.to_string()))?;
    if out.status.success() { Ok(()) } else { Err(fail(String::from_utf8_lossy(&out.stderr).trim().to_string())) }
}

/// The calling thread's id, for [`times`].
pub(crate) fn thread_id() -> i32 {
    gettid().as_raw()
}

/// How long a thread of this process ran and how long it waited for a CPU, nanoseconds. `None` if the kernel does not count it.
pub fn times(thread: i32) -> Option<(u64, u64)> {
    Schedstat::from_file(format!("/proc/self/task/{thread}/schedstat")).ok().map(|times| (times.sum_exec_runtime, times.run_delay))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_the_kernel_writes_them() {
        for (text, cpus) in [("", &[][..]), ("1", &[1]), ("0-2,5", &[0, 1, 2, 5]), (" 3 , 4 ", &[3, 4])] {
            assert_eq!(parse(text).as_deref(), Ok(cpus), "{text}");
        }
        for text in ["x", "1,", "2-", "3-1", "99999999", "-1"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_thread_stays_where_it_was_put_and_a_cpu_that_is_not_there_is_named() {
        let thread = std::thread::spawn(|| {
            let one = *open().expect("asked").last().expect("a CPU");
            check(&[one]).expect("open");
            keep_on(&[one]).expect("kept");
            assert_eq!(open().expect("asked"), [one]);
            let closed = (0..CpuSet::count()).find(|cpu| *cpu != one).expect("another");
            check(&[closed]).expect_err("not open").to_string()
        });
        let why = thread.join().expect("ran");
        assert!(why.contains("this process may not use CPU "), "{why}");
        // The kernel adds to the time only at a tick or a switch, and this thread may have had neither yet.
        let began = std::time::Instant::now();
        while times(thread_id()).expect("counted").0 == 0 {
            assert!(began.elapsed() < coreline_testkit::PATIENCE, "the time on the CPU stays 0");
        }
    }
}
