//! Turns the configured addresses of the ports into those that are bound, and warns of ports that no other host can reach.

use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};

use coreline_dataplane::error::Fatal;
use coreline_metadata::config::HostPort;
use socket2::{Domain, Socket, Type};

/// The first address of a host and port.
pub(super) fn resolve(address: &HostPort, setting: &str) -> Result<SocketAddr, Fatal> {
    let text = address.to_string();
    match text.to_socket_addrs().map(|mut all| all.next()) {
        Ok(Some(found)) => {
            if let Some(warning) = name_is_loopback(address, found) {
                tracing::warn!("{setting}: {warning}");
            }
            Ok(found)
        }
        Ok(None) => Err(Fatal::new(format!("{setting}: {text} does not resolve to an address: check the host name"))),
        Err(error) => Err(Fatal::new(format!("{setting}: cannot resolve {text}: {error}"))),
    }
}

/// The same for a port that may be written without a host. That means IPv4 and IPv6, as in Java, where one socket can serve both.
pub(super) fn resolve_port(address: &HostPort, has_no_host: bool, setting: &str) -> Result<SocketAddr, Fatal> {
    if has_no_host && has_dual_stack() { Ok((Ipv6Addr::UNSPECIFIED, address.port).into()) } else { resolve(address, setting) }
}

fn has_dual_stack() -> bool {
    let own = SocketAddr::from((Ipv6Addr::LOCALHOST, 0));
    Socket::new(Domain::IPV6, Type::STREAM, None)
        .is_ok_and(|socket| matches!(socket.only_v6(), Ok(false)) && socket.bind(&own.into()).is_ok())
}

/// Debian and Ubuntu give a host's own name the address 127.0.1.1.
fn name_is_loopback(address: &HostPort, found: SocketAddr) -> Option<String> {
    let (host, ip, port) = (&address.host, found.ip(), address.port);
    (address.is_public() && ip.is_loopback()).then(|| {
        format!(
            "{host} is the loopback address {ip} here, so no other host can connect: give {host} its real address in /etc/hosts, or listen \
             on 0.0.0.0:{port} and advertise {address}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_hides_loopback_gets_a_warning() {
        for (written, found, warns) in [
            ("n1:1", "127.0.1.1:1", true),
            ("n1.example:1", "[::1]:1", true),
            ("n1:1", "192.0.2.1:1", false),
            ("localhost:1", "127.0.0.1:1", false),
            ("127.0.1.1:1", "127.0.1.1:1", false),
        ] {
            assert_eq!(name_is_loopback(&written.parse().unwrap(), found.parse().unwrap()).is_some(), warns, "{written}");
        }
    }
}
