//! The heaviest clients in `/metrics`. They are rates and not counters, because a client's series ends when others overtake it.

use std::fmt::Write;

use coreline_health::clients::Client;
use coreline_text::visible::label;

use crate::metrics::registry::{
    CLIENT_BYTES_IN, CLIENT_BYTES_OUT, CLIENT_CONNECTIONS, CLIENT_ERRORS, CLIENT_REQUESTS, CLIENT_THROTTLE, CLIENTS_LEFT_OUT, MetricSpec,
};

/// Each family has so many clients, so there are at most 61 series.
const CLIENTS_MAX: usize = 10;

type Figure = fn(&Client) -> f64;

const FAMILIES: [(MetricSpec, Figure); 6] = [
    (CLIENT_BYTES_IN, |client| client.per_second.bytes_in),
    (CLIENT_BYTES_OUT, |client| client.per_second.bytes_out),
    (CLIENT_REQUESTS, |client| client.per_second.requests),
    (CLIENT_ERRORS, |client| client.per_second.errors),
    (CLIENT_THROTTLE, |client| client.per_second.throttle_ms / 1e3),
    (CLIENT_CONNECTIONS, |client| client.connections as f64),
];

/// Each family has its own heaviest clients, so that a light one with many errors shows too.
pub fn render(clients: &[Client]) -> String {
    let (mut text, mut is_shown) = (String::new(), vec![false; clients.len()]);
    for (spec, figure) in FAMILIES {
        let mut ranked = Vec::from_iter(clients.iter().map(figure).enumerate().filter(|(_, value)| *value > 0.0));
        ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
        spec.append_head(&mut text);
        for (at, value) in ranked.into_iter().take(CLIENTS_MAX) {
            let Client { user, client_id, address, .. } = &clients[at];
            // Doubled first, or an escaped character and the text of its escape would be the same series, which fails a scrape.
            let [user, client_id] = [user, client_id].map(|name| label(&name.replace('\\', r"\\")));
            let value = (value * 1e3).round() / 1e3;
            let _ = writeln!(text, "{}{{user=\"{user}\",client_id=\"{client_id}\",address=\"{address}\"}} {value}", spec.name);
            is_shown[at] = true;
        }
    }
    CLIENTS_LEFT_OUT
        .append(&mut text, clients.iter().zip(is_shown).filter(|(client, is_shown)| client.connections > 0 && !is_shown).count());
    text
}
