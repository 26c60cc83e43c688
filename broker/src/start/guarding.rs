//! What the process does when its shards cannot: the watchdog's thread hangs up on clients, and every failure ends in bounded time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_dataplane::net::hang_up;
use coreline_dataplane::runtime::watchdog::{Alertness, Pulse, Watchdog};
use coreline_dataplane::security::audit;
use coreline_dataplane::shard::lifecycle::Lifecycle;
use coreline_dataplane::shard::node::guard::Guard;
use coreline_dataplane::shard::node::health;
use coreline_dataplane::time;
use coreline_metadata::config::Config;

use super::logging;

/// Time between two rounds of hanging up. Each reads all descriptors of the process.
const HANG_UP_EVERY: Duration = Duration::from_millis(250);
/// Enough for the audit log, the log and the last sentence, if they can be written at all.
const LAST_WORDS_WITHIN: Duration = Duration::from_secs(4);

/// Starts the watchdog with the node's guard. `entrances` are the addresses of the listeners for clients.
pub(super) fn start(
    config: &Config,
    lifecycle: &Arc<Lifecycle>,
    pulses: &[Arc<Pulse>],
    entrances: Vec<SocketAddr>,
) -> io::Result<Watchdog> {
    let limit = u64::try_from(config.runtime_watchdog_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
    let seconds = limit.unwrap_or_default().as_secs();
    let mut guard = Guard::new(config, Arc::clone(lifecycle), pulses);
    let lifecycle = Arc::clone(lifecycle);
    let end = {
        let (lifecycle, entrances) = (Arc::clone(&lifecycle), entrances.clone());
        move |sentence: String| {
            give_up(&lifecycle, &entrances);
            audit::finish();
            logging::finish();
            eprintln!("coreline: {sentence}; exiting");
            std::process::exit(1);
        }
    };
    let dead = {
        let end = end.clone();
        move |shard| end(format!("shard {shard} has pending work and has not run for {seconds} s"))
    };
    let (mut hung_up_at, mut stopping_since) = (None::<Instant>, None);
    let look = move |planned| {
        let now = time::now();
        let alertness = guard.look(planned, now);
        if lifecycle.are_clients_shut_out() && hung_up_at.is_none_or(|at| now - at >= HANG_UP_EVERY) {
            hung_up_at = Some(now);
            hang_up::on_clients(&entrances);
        }
        if let Some(limit) = limit.filter(|_| alertness == Alertness::Stopping)
            && now - *stopping_since.get_or_insert(now) >= limit
            && !health::disk_silence(limit).is_zero()
        {
            end(format!("the stop waits for a disk that has not answered for {seconds} s"));
        }
        alertness
    };
    Watchdog::start(pulses.to_vec(), limit.unwrap_or(Duration::MAX), dead, look)
}

/// Call first when the process has failed. Other nodes take over at once, and it ends with status 1 within a few seconds, also if its
/// last words wait for a pipe that nobody reads.
pub(super) fn give_up(lifecycle: &Lifecycle, entrances: &[SocketAddr]) {
    lifecycle.vitals.end();
    let end = || {
        #[allow(clippy::disallowed_methods, reason = "a thread of its own")]
        std::thread::sleep(LAST_WORDS_WITHIN);
        // Without the handlers of `exit`, which may wait too.
        signal_hook::low_level::exit(1);
    };
    // Without a thread there is only the usual way out.
    let _ = std::thread::Builder::new().name("exit".into()).spawn(end);
    // A thread that sleeps in a file system keeps the sockets open beyond the end of the process.
    hang_up::on_clients(entrances);
}
