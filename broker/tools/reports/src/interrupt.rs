//! Ctrl-C and SIGTERM in a command that has to end in good order.

use std::sync::Arc;

use crate::client::Stop;
use crate::failure::Failure;

/// After this call, the first Ctrl-C (or SIGTERM) raises `stop`, and the second ends the program immediately.
pub fn catch(stop: &Stop) -> Result<(), Failure> {
    if coreline_client::world::simulated().is_some() {
        return Ok(());
    }
    let (raised, number) = stop.flags();
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        let armed = signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&raised));
        let named = armed.and_then(|_| signal_hook::flag::register_usize(signal, Arc::clone(&number), signal as usize));
        let set = named.and_then(|_| signal_hook::flag::register(signal, Arc::clone(&raised)));
        set.map_err(|error| Failure::Failed(format!("cannot handle Ctrl-C: {error}")))?;
    }
    Ok(())
}

/// The error for an interruption by a signal; `so_far` describes what was done.
pub fn failure(stop: &Stop, so_far: String) -> Failure {
    Failure::Interrupted { signal: stop.signal().unwrap_or(signal_hook::consts::SIGINT), so_far }
}
