//! What the acknowledgements of a comparison's two sides promise, in words, and whether that is the same. Pure.

use std::collections::BTreeMap;

use crate::result::comparison::CompareResult;

/// As a server describes a topic.
type Settings = BTreeMap<String, String>;

const DIFFER: &str = "THE PROMISES DIFFER";
const ADVICE: &str = "The side that promises more has more work. For equal promises set topic.replication and \
                      topic.config.min.insync.replicas, and use targets such as `kafka,durable` or `coreline,log.durability.class=replicated`.";

/// When a record is on the disk, whatever the server calls that.
fn flush(settings: &Settings) -> Option<String> {
    let words = |value: &str| match value {
        "durable" | "1" => "flushed before the acknowledgement",
        "memory" => "acknowledged from memory",
        _ => "not flushed before the acknowledgement",
    };
    let values = settings.get("durability.class").or(settings.get("flush.messages"))?;
    let mut all: Vec<&str> = values.split(" or ").map(words).collect();
    all.sort_unstable();
    all.dedup();
    Some(all.join(" or "))
}

/// No server waits for more replicas than there are.
fn min_isr(settings: &Settings) -> Option<String> {
    let asked = settings.get("min.insync.replicas")?;
    let both = asked.parse::<u32>().ok().zip(settings.get("replicas").and_then(|replicas| replicas.parse().ok()));
    Some(both.map_or_else(|| asked.clone(), |(asked, replicas)| asked.min(replicas).to_string()))
}

fn parts(settings: &Settings) -> [(&'static str, Option<String>); 3] {
    [("replicas", settings.get("replicas").cloned()), ("min ISR", min_isr(settings)), ("flushes", flush(settings))]
}

/// Such as `replicas 3, min ISR 2, flushed before the acknowledgement (durability.class=durable)`.
pub(super) fn words(settings: &Settings) -> String {
    let [replicas, min_isr, (_, flush)] = parts(settings);
    let [replicas, min_isr] = [replicas, min_isr].map(|(name, value)| format!("{name} {}", value.as_deref().unwrap_or("not told")));
    let named = settings.iter().filter(|(key, _)| ["durability.class", "flush.messages"].contains(&key.as_str()));
    let named: Vec<String> = named.map(|(key, value)| format!("{key}={value}")).collect();
    format!("{replicas}, {min_isr}, {}", flush.map_or("flushes not told".to_owned(), |flush| format!("{flush} ({})", named.join(", "))))
}

/// Such as `2 of 3 replicas, flushed`. `durability` begins with the producers' `acks`.
pub(super) fn brief(settings: &Settings, durability: &str) -> String {
    let [(_, replicas), (_, min_isr), (_, flush)] = parts(settings);
    let needed = match durability.split(':').next() {
        Some("acks=0") => return "none (acks=0)".to_owned(),
        Some("acks=1") => Some("1".to_owned()),
        Some("acks=all") => min_isr,
        _ => None,
    };
    let replicas = replicas.map(|all| match needed {
        _ if all == "1" => "1 replica".to_owned(),
        Some(needed) => format!("{needed} of {all} replicas"),
        None => format!("{all} replicas"),
    });
    let flush = flush.map(|words| words.replace(" before the acknowledgement", "").replace("acknowledged from", "in"));
    replicas.into_iter().chain(flush).reduce(|replicas, flush| format!("{replicas}, {flush}")).unwrap_or_else(|| "not told".to_owned())
}

/// Whether the sides are known to promise different things.
pub(super) fn differ(result: &CompareResult) -> bool {
    warning(result).is_some_and(|warning| warning.starts_with(DIFFER))
}

/// What a reader must know before any figure; `None` if both sides promise the same for every stream.
pub(super) fn warning(result: &CompareResult) -> Option<String> {
    let of_streams = result.streams.iter().map(|stream| [&stream.promise[0], &stream.promise[1]]);
    let has_both = result.sides().iter().all(|(side, _)| result.blocks.iter().any(|measured| measured.block.side == *side));
    compare(of_streams.chain(result.streams.is_empty().then_some([&result.a.promise, &result.b.promise]))).filter(|_| has_both)
}

fn compare<'a>(streams: impl Iterator<Item = [&'a Settings; 2]>) -> Option<String> {
    let (mut unequal, mut unknown) = (Vec::new(), Vec::new());
    for ((name, a), (_, b)) in streams.flat_map(|[a, b]| parts(a).into_iter().zip(parts(b))) {
        let list = if a.is_none() || b.is_none() { &mut unknown } else { &mut unequal };
        if (a != b || a.is_none()) && !list.contains(&name) {
            list.push(name);
        }
    }
    match (unequal.join(", "), unknown.join(", ")) {
        (unequal, _) if !unequal.is_empty() => Some(format!("{DIFFER} in {unequal}. {ADVICE}")),
        (_, unknown) if !unknown.is_empty() => {
            Some(format!("Cannot tell whether the promises are equal: a server does not tell its {unknown}."))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promises_are_compared_by_what_they_mean() {
        let of = |replicas: &str, min_isr: &str, flush: (&str, &str)| -> Settings {
            [("replicas", replicas), ("min.insync.replicas", min_isr), flush].map(|(key, value)| (key.to_owned(), value.to_owned())).into()
        };
        let said = |a: Settings, b: Settings| compare([[&a, &b]].into_iter()).map(|text| text.split('.').next().unwrap().to_owned());
        let [durable, replicated] = ["durable", "replicated"].map(|class| ("durability.class", class));
        assert_eq!(said(of("1", "1", ("flush.messages", "1")), of("1", "2", durable)), None);
        assert_eq!(said(of("3", "2", ("flush.messages", "never")), of("3", "2", replicated)), None);
        let unequal = said(of("1", "1", ("flush.messages", "never")), of("3", "2", durable));
        assert_eq!(unequal.as_deref(), Some("THE PROMISES DIFFER in replicas, min ISR, flushes"));
        let briefly = ["acks=all: stored", "acks=1: stored", "acks=0: none"].map(|acks| brief(&of("3", "2", replicated), acks));
        assert_eq!(briefly, ["2 of 3 replicas, not flushed", "1 of 3 replicas, not flushed", "none (acks=0)"]);
        assert!(said(Settings::new(), Settings::new()).is_some_and(|text| text.starts_with("Cannot tell")));
    }
}
