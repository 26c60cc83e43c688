//! One GET over https: `ureq` speaks HTTP, over a connection that trusts certificates by the same rules as all others here. Blocks.

use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use ureq::{Agent, Error};

/// The body of an answer with status 200. Neither a redirect nor a proxy is used, and errors do not repeat the address.
pub(super) fn get(
    url: &str,
    host: &ServerName<'static>,
    tls: &Arc<ClientConfig>,
    within: Duration,
    bytes_max: usize,
) -> Result<Vec<u8>, String> {
    let failed = |error| match error {
        Error::Timeout(_) => format!("no answer within {} s", within.as_secs()),
        Error::BodyExceedsLimit(_) => format!("the answer has more than {bytes_max} bytes"),
        Error::BadUri(_) => "is no valid address".to_owned(),
        Error::Io(error) => error.to_string(),
        error => error.to_string(),
    };
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false).timeout_global(Some(within));
    let config = config.user_agent("coreline").accept("application/json").build();
    let agent = coreline_http::agent(config, Some((Arc::clone(tls), host.clone())));
    // The name is looked up on a thread, which may outlast the call.
    let mut answer = without_signals(|| agent.get(url).header("Connection", "close").call()).map_err(failed)?;
    match answer.status().as_u16() {
        200 => answer.body_mut().with_config().limit(bytes_max as u64).read_to_vec().map_err(failed),
        status @ 300..400 => Err(format!("the answer is a redirect (HTTP {status}), which is not followed: name the final address")),
        status => Err(format!("the answer is HTTP {status}")),
    }
}

/// Runs work that starts threads before the broker handles signals. SIGTERM would end the process at once if it reached one of them.
pub(super) fn without_signals<T>(work: impl FnOnce() -> T) -> T {
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let outcome = work();
    // These calls fail only for invalid arguments.
    let _ = before.and_then(|mask| mask.thread_set_mask());
    outcome
}
