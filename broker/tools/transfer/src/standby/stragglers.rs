//! Names the connected clients that will not follow a switch by themselves.

use std::collections::BTreeSet;

use coreline_client::Cluster;
use coreline_reports::clients::{self, Client, List, Question, ROWS_MAX};
use coreline_wire::message::import::CLIENT_ID;
use coreline_wire::message::standby::follows_a_switch;

/// Most clients that a warning names.
const NAMED_MAX: usize = 20;

/// Lines for the plan. They hold no switch up, so a source that does not answer only gets one of its own.
pub(super) fn warnings(source: &mut Cluster) -> Vec<String> {
    // One row of a client would show only one of the libraries that share its name.
    match clients::fetch(source, &Question { by_connection: true, rows: ROWS_MAX, ..Question::default() }, None) {
        Ok(list) => lines(&list),
        Err(why) => {
            vec![format!("warning: cannot tell which clients must restart: {}", why.sentence().unwrap_or("the source does not list them"))]
        }
    }
}

fn lines(list: &List) -> Vec<String> {
    let named = |moves: Option<bool>| {
        let fits = |client: &&Client| client.client_id != CLIENT_ID && client.software.as_deref().and_then(follows_a_switch) == moves;
        let name = |client: &Client| {
            format!("'{}' at {} ({})", client.client_id, client.address, client.software.as_deref().unwrap_or("an unnamed library"))
        };
        let all = BTreeSet::from_iter(list.clients.iter().filter(fits).map(name));
        let more = (all.len() > NAMED_MAX).then(|| format!("and {} more, which `coreline client list` shows", all.len() - NAMED_MAX));
        Some(Vec::from_iter(all.into_iter().take(NAMED_MAX).chain(more)).join(", ")).filter(|names| !names.is_empty())
    };
    let stay = named(Some(false)).map(|names| {
        format!("warning: these clients are older than Java 4.0 or librdkafka 2.16, and stay until you restart them: {names}")
    });
    let unknown = named(None).map(|names| format!("warning: cannot tell whether these clients move, so restart them too: {names}"));
    let of_nodes =
        list.missing.iter().map(|one| format!("warning: cannot tell which clients of node {} must restart: {}", one.node, one.why));
    let is_partial = list.more > 0 || !list.notes.is_empty();
    let rest = is_partial.then(|| "warning: the source has not listed all its clients, so others may have to restart too".to_owned());
    stay.into_iter().chain(unknown).chain(of_nodes).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_names_who_stays_and_of_whom_it_cannot_tell() {
        let client = |id: &str, software: Option<&str>| Client {
            client_id: id.into(),
            address: "host".into(),
            software: software.map(str::to_owned),
            ..Client::default()
        };
        let mut list = List { clients: vec![client("new", Some("librdkafka 2.16.0")), client(CLIENT_ID, None)], ..List::default() };
        assert_eq!(lines(&list), [""; 0]);
        list.clients.extend([client("old", Some("librdkafka 2.15.0")), client("old", Some("librdkafka 2.15.0")), client("mute", None)]);
        list.more = 1;
        let [stay, unknown, rest] = &lines(&list)[..] else { panic!("{:?}", lines(&list)) };
        assert!(stay.ends_with("restart them: 'old' at host (librdkafka 2.15.0)"), "{stay}");
        assert!(unknown.ends_with("too: 'mute' at host (an unnamed library)") && rest.contains("not listed all"), "{unknown} {rest}");
    }
}
