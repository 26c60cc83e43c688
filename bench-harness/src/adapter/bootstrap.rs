//! Chooses the broker to ask first from a list such as `a:9092,b:9092`. That broker tells of the others.

use std::sync::Arc;

use coreline_client::access::Protection;

use crate::admin::Admin;
use crate::client::names;
use crate::client::obstacle::Obstacle;
use crate::client::stream::Tls;
use crate::error::BenchError;

/// The first one that answers, or else the first that accepts a connection. A single address is not tried: the run reports a failure.
pub(super) fn first_reachable<'a>(list: &'a str, protection: Option<&Protection>) -> Result<&'a str, BenchError> {
    if !list.contains(',') {
        return Ok(list);
    }
    let access = protection.cloned().map(Tls::from);
    let mut accepting = None;
    for broker in list.split(',') {
        let access = access.as_ref().map(|access| names::access_to(broker, access));
        match Admin::reach(broker, access.as_ref(), &Arc::default(), Admin::connect_briefly) {
            Ok(_) => return Ok(broker),
            Err(error) if error.raw_os_error().is_some() || error.kind() == std::io::ErrorKind::TimedOut => {}
            Err(error) if Obstacle::of(&error) == Some(Obstacle::Name) => {}
            Err(_) => accepting = accepting.or(Some(broker)),
        }
    }
    accepting.ok_or_else(|| BenchError::target(list, "none of these brokers accepts a connection".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_broker_that_is_down_is_passed_over() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let up = listener.local_addr().unwrap();
        // The client's end of a connection holds a port on which nobody listens.
        let client = TcpStream::connect(up).unwrap();
        let down = client.local_addr().unwrap();
        assert_eq!(first_reachable(&format!("{down},{up},{down}"), None).ok(), Some(&*up.to_string()));
        assert!(first_reachable(&format!("{down},{down}"), None).is_err());
    }
}
