//! Chooses the broker to ask first from a list such as `a:9092,b:9092`. That broker tells of the others.

use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::error::BenchError;

const CONNECT_WITHIN: Duration = Duration::from_secs(3);

/// The first one that accepts a connection. A single address is not tried, because the run reports its failure.
pub(super) fn first_reachable(list: &str) -> Result<&str, BenchError> {
    let accepts = |broker: &&str| {
        let mut addresses = broker.to_socket_addrs().into_iter().flatten();
        addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_WITHIN).is_ok())
    };
    if !list.contains(',') {
        return Ok(list);
    }
    list.split(',').find(accepts).ok_or_else(|| BenchError::target(list, "none of these brokers accepts a connection".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_broker_that_is_down_is_passed_over() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let up = listener.local_addr().unwrap();
        // The client's end of a connection holds a port on which nobody listens.
        let client = TcpStream::connect(up).unwrap();
        let down = client.local_addr().unwrap();
        assert_eq!(first_reachable(&format!("{down},{up},{down}")).ok(), Some(&*up.to_string()));
        assert!(first_reachable(&format!("{down},{down}")).is_err());
    }
}
