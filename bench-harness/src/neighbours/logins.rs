//! The neighbour that connects with TLS, logs in with SCRAM and closes, again and again.

use std::io;
use std::path::Path;
use std::time::Duration;

use coreline_client::access::Protection;

use super::crew::Work;
use super::site::{Endpoint, retry};
use super::stage::Stage;
use crate::client::access::Access;
use crate::client::names::resolve;

/// Connections that come at once.
const THREADS: usize = 16;
/// Makes at most 400 connections a second. More would use up the local ports, each of which rests for a minute.
const BEAT: Duration = Duration::from_millis(40);
/// Longest wait until a node knows a new user.
const USER_WAIT: Duration = Duration::from_secs(10);

/// A listener with TLS and SCRAM.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    /// `HOST:PORT`.
    pub(crate) address: String,
    /// Without a login, the row creates a user.
    pub(crate) access: Access,
}

/// Without a `listener`, the storm goes to that of the quiet client.
pub(super) fn start(stage: &mut Stage<'_>, listener: Option<&Listener>) -> io::Result<()> {
    let mut endpoint = match listener {
        Some(listener) => prepare(stage, listener)?,
        None => stage.node.clone(),
    };
    let access = endpoint.access.filter(Access::has_tls_and_scram);
    let access = access.ok_or_else(|| io::Error::other("it needs a listener with TLS and SCRAM; name one with --logins"))?;
    // A resumed session would save the broker most of the handshake.
    endpoint.access = Some(access.without_resumption());
    for _ in 0..THREADS {
        let endpoint = endpoint.clone();
        stage.crew.spawn(move |tally| {
            while tally.next_beat(BEAT) {
                endpoint.connect(&tally.stop)?;
                tally.add(Work { count: 1, bytes: 0 });
            }
            Ok(())
        })?;
    }
    Ok(())
}

fn prepare(stage: &mut Stage<'_>, listener: &Listener) -> io::Result<Endpoint> {
    let address = resolve(&listener.address, &stage.site.flag)?;
    if listener.access.has_tls_and_scram() {
        return Ok(Endpoint { address, access: Some(listener.access.clone()) });
    }
    let mut secret = [0; 16];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| io::Error::other("no random bytes for a password"))?;
    let password = format!("{:032x}", u128::from_be_bytes(secret));
    let user = stage.site.create_user(&password)?;
    let settings = [("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.username", user.as_str()), ("sasl.password", password.as_str())];
    let login = Protection::of_settings(settings.into_iter(), Path::new("the new user")).map_err(io::Error::other)?.login;
    let endpoint = Endpoint { address, access: Some(listener.access.with_login(login)) };
    // A refused login is no final error yet.
    retry(USER_WAIT, &stage.site.flag, || endpoint.connect(&stage.site.flag).map_err(io::Error::other))?;
    Ok(endpoint)
}
