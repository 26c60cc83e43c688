//! Parses broker addresses: `HOST`, `HOST:PORT`, `[::1]:PORT`, or a comma-separated list. The default port is 9092.

use super::security::PROTOCOLS;

/// Default port of a listener.
const DEFAULT_PORT: u16 = 9092;

/// Parses a list of addresses into the form `HOST:PORT`.
pub fn parse_list(text: &str) -> Result<Vec<String>, String> {
    let all: Vec<String> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(parse).collect::<Result<_, _>>()?;
    if all.is_empty() { Err("the list has no broker address".into()) } else { Ok(all) }
}

/// The security protocols that a list names before its addresses, as in `SSL://HOST:PORT`, but for PLAINTEXT.
pub fn protocols(text: &str) -> impl Iterator<Item = String> {
    let schemes = text.split(',').filter_map(|address| Some(address.trim().split_once("://")?.0.to_ascii_uppercase()));
    schemes.filter(|scheme| scheme != "PLAINTEXT")
}

/// Parses one address.
fn parse(text: &str) -> Result<String, String> {
    let bare = match text.split_once("://") {
        None => text,
        Some((scheme, rest)) if PROTOCOLS.iter().any(|protocol| protocol.eq_ignore_ascii_case(scheme)) => rest,
        Some((scheme, _)) => return Err(format!("'{text}': {scheme} is not one of {}; give HOST:PORT", PROTOCOLS.join(", "))),
    };
    let (host, port) = match bare.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, rest)) => (host, Some(rest.strip_prefix(':').ok_or_else(|| wrong(text))?)),
        None => match bare.rsplit_once(':') {
            // More than one colon without brackets is an IPv6 address.
            Some((host, _)) if host.contains(':') => (bare, None),
            Some((host, port)) => (host, Some(port)),
            None => (bare, None),
        },
    };
    let port = match port {
        None => DEFAULT_PORT,
        Some(port) => port.parse().ok().filter(|p| *p > 0).ok_or_else(|| wrong(text))?,
    };
    if host.is_empty() || host.contains(char::is_whitespace) || host.contains('/') {
        return Err(wrong(text));
    }
    Ok(join(host, i32::from(port)))
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub fn join(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn wrong(text: &str) -> String {
    format!("'{text}' is not an address; use HOST:PORT, such as localhost:9092")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let one = |text: &str| parse_list(text).map(|all| all.join(" "));
        for (text, wanted) in [
            ("localhost", "localhost:9092"),
            ("a:1, b:2,", "a:1 b:2"),
            ("10.0.0.1:19092", "10.0.0.1:19092"),
            ("::1", "[::1]:9092"),
            ("[::1]", "[::1]:9092"),
            ("[fe80::2]:9", "[fe80::2]:9"),
            ("PLAINTEXT://h:3", "h:3"),
        ] {
            assert_eq!(one(text).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn wrong_addresses_are_refused_with_a_sentence() {
        for text in ["", ",", ":9092", "h:0", "h:70000", "h:x", "[::1]x", "a b:1", "http/x"] {
            assert!(parse_list(text).is_err(), "{text:?}");
        }
        assert!(parse_list("http://h:1").is_err_and(|e| e.contains("http is not one of PLAINTEXT, SSL")));
    }
}
