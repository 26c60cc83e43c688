//! Makes one row of a series of brief clients, such as Java's `producer-1`, `producer-2` and so on.
//!
//! A program that creates a producer for each record often gets a new client id each time, so none of its rows would show its weight or
//! its mistake.

use std::collections::BTreeMap;

use super::{Client, add_up};

/// Fewer ids stay apart.
const IDS_MIN: usize = 10;
/// A client that has done more keeps its name.
const REQUESTS_MAX: u64 = 30;
const BYTES_MAX: u64 = 2 << 20;

/// Gives the brief clients of one user and host that have gone their common beginning and a `*` as their id, and adds them up.
pub fn join_series(mut clients: Vec<Client>) -> Vec<Client> {
    let mut series: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (at, client) in clients.iter().enumerate() {
        let is_brief = client.connections == 0 && client.total.requests <= REQUESTS_MAX && client.total.bytes() <= BYTES_MAX;
        if let Some(stem) = stem(&client.client_id).filter(|_| is_brief) {
            series.entry((stem, &client.user, &client.address)).or_default().push(at);
        }
    }
    let long =
        Vec::from_iter(series.into_iter().filter(|(_, all)| all.len() >= IDS_MIN).map(|((stem, ..), all)| (format!("{stem}*"), all)));
    for (id, all) in &long {
        all.iter().for_each(|at| clients[*at].client_id.clone_from(id));
    }
    if long.is_empty() { clients } else { add_up(clients) }
}

/// What comes before the first number, which may be hexadecimal as in a UUID.
fn stem(id: &str) -> Option<&str> {
    let before = &id[..id.find(|c: char| c.is_ascii_digit())?];
    let before_hex = before.trim_end_matches(|c: char| c.is_ascii_hexdigit());
    Some(if before_hex.ends_with(char::is_alphabetic) { before } else { before_hex })
}
