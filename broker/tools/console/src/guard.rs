//! Decides whether a request comes from the console's own pages: any website can make a browser call a loopback port. Pure.

use std::net::IpAddr;

use crate::reply::Trouble;

/// What a browser says about a request; a missing header is empty.
#[derive(Clone, Copy, Default)]
pub(crate) struct Claims<'a> {
    pub(crate) is_post: bool,
    pub(crate) host: &'a str,
    pub(crate) origin: &'a str,
    pub(crate) fetch_site: &'a str,
    pub(crate) fetch_dest: &'a str,
}

pub(crate) fn check(claims: Claims<'_>, bound: IpAddr, has_tls: bool, knows: &dyn Fn(&str) -> bool) -> Result<(), Trouble> {
    if let Some(name) = unknown_name(claims.host, bound, knows) {
        return Err(Trouble::new(
            403,
            format!("The console is not known as '{name}'. If that name is yours, add it to console.host.names."),
        ));
    }
    if is_foreign(claims, has_tls) {
        return Err(Trouble::new(403, "This request does not come from a page of the console: its Origin must match its Host."));
    }
    Ok(())
}

/// A name must be known, because its owner can point it at this host. Ports are not compared: tunnels and containers change them.
pub(crate) fn unknown_name<'a>(host: &'a str, bound: IpAddr, knows: &dyn Fn(&str) -> bool) -> Option<&'a str> {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let name = name.trim_matches(['[', ']']);
    let is_own_address = name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback() || bound.is_unspecified() || address == bound);
    (!(is_own_address || name.eq_ignore_ascii_case("localhost") || knows(name))).then_some(name)
}

/// Whether a page of another site has caused the request.
pub(crate) fn is_foreign(claims: Claims<'_>, has_tls: bool) -> bool {
    // A proxy may add TLS.
    let origin = claims.origin.strip_prefix("https://").or(claims.origin.strip_prefix("http://").filter(|_| !has_tls));
    let is_own_origin = origin.is_some_and(|origin| origin.eq_ignore_ascii_case(claims.host));
    let is_embedded = matches!(claims.fetch_site, "cross-site" | "same-site") && claims.fetch_dest != "document";
    is_embedded || !is_own_origin && (claims.is_post || !claims.origin.is_empty())
}

/// Where to go after a login: never to another site.
pub(crate) fn own_address(wanted: &str) -> &str {
    let is_own =
        wanted.starts_with('/') && !wanted.starts_with("//") && wanted.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_own { wanted } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_hosts_and_own_pages_pass() {
        let passes = |claims| check(claims, [127, 0, 0, 1].into(), false, &|name| name == "kafka.example").is_ok();
        for host in ["localhost", "LOCALHOST:1", "127.0.0.1:9645", "[::1]:9645", "[::1]", "kafka.example:443"] {
            assert!(passes(Claims { host, ..Claims::default() }), "{host}");
        }
        for host in ["", "other.example", "localhost.other.example", "127.0.0.1.other.example", "localhost:1@other.example", "192.0.2.1"] {
            assert!(!passes(Claims { host, ..Claims::default() }), "{host}");
        }
        let get = Claims { host: "localhost:1", ..Claims::default() };
        let origins = ["http://localhost:1", "https://localhost:1", "", "null", "http://localhost:2"];
        assert_eq!(origins.map(|origin| passes(Claims { origin, is_post: true, ..get })), [true, true, false, false, false]);
        assert_eq!(["document", "image"].map(|fetch_dest| passes(Claims { fetch_site: "cross-site", fetch_dest, ..get })), [true, false]);
    }

    #[test]
    fn a_login_leads_to_no_other_site() {
        assert_eq!(own_address("/group?group=a%2Fb"), "/group?group=a%2Fb");
        assert_eq!(["", "//a.example", "/\\a.example", "/\t/a.example", "http://a.example"].map(own_address), ["/"; 5]);
    }
}
