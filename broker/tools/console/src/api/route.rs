//! `Route`: what a method and a path ask for, and which threads do it. Pure.

use coreline_client::Partition;
use percent_encoding::percent_decode_str;

use super::answer::{Refusal, shown};
use super::media::{OF_SCHEMAS, OF_TOPICS};
use super::query::Query;
use super::schemas::{Change, Read};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    SchemaRead(Read),
    SchemaChange(Change),
    Brokers,
    Topics,
    Topic { topic: String },
    Partitions { topic: String },
    Partition { partition: Partition },
    Bounds { partition: Partition },
    Produce { topic: String, partition: Option<i32> },
    Consume { partition: Partition },
    Offsets { group: String },
    Commit { group: String },
}

/// A kind of work with its own number of threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Lookup,
    /// Has a schema as its body, or changes something: it may wait for the parser or for the controller.
    SchemaChange,
    Transfer,
    WaitingRead,
}

impl Route {
    /// The label in metrics.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Route::SchemaRead(_) | Route::SchemaChange(_) => "schemas",
            Route::Brokers
            | Route::Topics
            | Route::Topic { .. }
            | Route::Partitions { .. }
            | Route::Partition { .. }
            | Route::Bounds { .. } => "topics",
            Route::Produce { .. } => "produce",
            Route::Consume { .. } => "consume",
            Route::Offsets { .. } | Route::Commit { .. } => "offsets",
        }
    }

    pub(super) fn lane(&self, query: &Query) -> Lane {
        match self {
            Route::SchemaChange(_) | Route::SchemaRead(Read::Test { .. } | Read::Lookup { .. }) => Lane::SchemaChange,
            Route::SchemaRead(_) => Lane::Lookup,
            Route::Consume { .. } if matches!(query.number::<u64>("timeout"), Ok(Some(1..))) => Lane::WaitingRead,
            _ => Lane::Transfer,
        }
    }
}

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

pub(super) fn find(method: &str, path: &str) -> Result<Route, Refusal> {
    let parts = split(path)?;
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    if let Some(route) = of_parts(method, &parts) {
        return Ok(route);
    }
    if METHODS.iter().any(|other| of_parts(other, &parts).is_some()) {
        return Err(Refusal::new(405, "HTTP 405 Method Not Allowed"));
    }
    let hint = match parts.first().copied().unwrap_or_default() {
        "consumers" => ": there are no consumer instances. Read with GET /topics/TOPIC/partitions/N/records",
        "contexts" | "exporters" | "dek-registry" | "catalog" => ": contexts, exporters, key management and the catalog are not supported",
        _ => "",
    };
    Err(Refusal::new(404, format!("HTTP 404 Not Found{hint}")))
}

/// The value of the header `Allow`.
pub(super) fn methods(path: &str) -> String {
    METHODS.into_iter().filter(|method| find(method, path).is_ok()).collect::<Vec<_>>().join(", ")
}

/// The media types of a path, also of an unknown one.
pub(super) fn media_types(path: &str) -> &'static [&'static str] {
    let first = path.split('/').find(|part| !part.is_empty());
    if matches!(first, Some("brokers" | "topics" | "groups" | "consumers")) { OF_TOPICS } else { OF_SCHEMAS }
}

/// Clients that join a base address and a path may send slashes in excess at both ends.
fn split(path: &str) -> Result<Vec<String>, Refusal> {
    let decoded = |part: &str| match percent_decode_str(part).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => Err(Refusal::new(400, format!("'{}' in the path is not UTF-8.", shown(part)))),
    };
    path.trim_matches('/').split_terminator('/').map(decoded).collect()
}

fn of_parts(method: &str, parts: &[&str]) -> Option<Route> {
    if parts.contains(&"") {
        return None;
    }
    let partition = |topic: &str, number: &str| Some((topic.to_owned(), number.parse().ok()?));
    Some(match (method, parts) {
        ("GET", ["brokers"]) => Route::Brokers,
        ("GET", ["topics"]) => Route::Topics,
        ("GET", ["topics", topic]) => Route::Topic { topic: (*topic).to_owned() },
        ("GET", ["topics", topic, "partitions"]) => Route::Partitions { topic: (*topic).to_owned() },
        ("GET", ["topics", topic, "partitions", number]) => Route::Partition { partition: partition(topic, number)? },
        ("GET", ["topics", topic, "partitions", number, "offsets"]) => Route::Bounds { partition: partition(topic, number)? },
        ("GET", ["topics", topic, "partitions", number, "records"]) => Route::Consume { partition: partition(topic, number)? },
        ("POST", ["topics", topic]) => Route::Produce { topic: (*topic).to_owned(), partition: None },
        ("POST", ["topics", topic, "partitions", number]) => {
            Route::Produce { topic: (*topic).to_owned(), partition: Some(number.parse().ok()?) }
        }
        ("GET", ["groups", group, "offsets"]) => Route::Offsets { group: (*group).to_owned() },
        ("POST", ["groups", group, "offsets"]) => Route::Commit { group: (*group).to_owned() },
        _ => return Read::find(method, parts).map(Route::SchemaRead).or_else(|| Change::find(method, parts).map(Route::SchemaChange)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_hold_any_character() {
        assert_eq!(find("GET", "//groups/a%2Fb+%20%C3%A9/offsets/"), Ok(Route::Offsets { group: "a/b+ é".to_owned() }));
        assert_eq!(find("GET", "/groups/%ff/offsets").unwrap_err().code, 400);
    }

    #[test]
    fn an_unknown_path_differs_from_a_wrong_method() {
        for path in ["/associations/resources/-/t", "/subjects//versions", "/schemas/ids/x", "/topics/t/partitions/x/records"] {
            assert_eq!(find("GET", path).unwrap_err().code, 404, "{path}");
        }
        assert_eq!(find("PATCH", "/config/s").unwrap_err().code, 405);
        assert_eq!(methods("/config/s"), "GET, PUT, DELETE");
    }
}
