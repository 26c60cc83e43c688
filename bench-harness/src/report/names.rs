//! The names of a comparison's sides for people, such as `Kafka 4.4` and `Coreline 0.4`. Pure.

use coreline_text::visible::harmless;

use crate::result::TargetInfo;
use crate::result::comparison::{CompareResult, Side};

/// The user's own, or else the shortest that tell the two apart.
pub(super) fn of(result: &CompareResult) -> [String; 2] {
    let [a, b] = result.sides().map(|(side, target)| candidates(side, target));
    let place = a.iter().zip(&b).position(|(a, b)| a != b).unwrap_or(0);
    [&a[place], &b[place]].map(|name| harmless(name))
}

/// Each has another detail.
fn candidates(side: Side, target: &TargetInfo) -> [String; 6] {
    let told = target.version.as_deref().unwrap_or_default();
    let product = match told.strip_prefix("coreline") {
        _ if target.label.is_some() => None,
        Some(rest) => Some(("Coreline", rest.trim())),
        None => (target.name.starts_with("kafka") && !target.is_elsewhere()).then_some(("Kafka", told)),
    };
    let Some((product, rest)) = product else {
        let name = target.label.as_ref().unwrap_or(&target.name);
        return std::array::from_fn(|place| if place < 5 { name.clone() } else { format!("{name} ({side})") });
    };
    let version = rest.split(' ').next().filter(|word| word.starts_with(|c: char| c.is_ascii_digit())).unwrap_or_default();
    let [short, long] = [version.rsplit_once('.').map_or(version, |(release, _)| release), version].map(|it| format!("{product} {it}"));
    let with = |detail: Option<&str>| detail.map_or(short.trim().to_owned(), |detail| format!("{} ({detail})", short.trim()));
    let commit = rest.split(['(', ')']).nth(1).or(target.commit.as_deref());
    let options = target.name.split_once(',').filter(|_| !target.is_elsewhere()).map(|(_, options)| options);
    let address = target.is_elsewhere().then_some(target.name.as_str());
    [with(None), long.trim().to_owned(), with(commit), with(options), with(address), with(Some(&side.to_string()))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sides_get_the_shortest_names_that_differ() {
        let target = |(name, version): (&str, &str)| {
            let pid = (!name.contains(':')).then_some(1);
            TargetInfo { name: name.into(), version: Some(version.into()), pid, ..TargetInfo::default() }
        };
        let named = |a, b| of(&CompareResult { a: target(a), b: target(b), ..CompareResult::default() });
        let ours = ("coreline", "coreline 0.4.0 (abc)");
        assert_eq!(named(("kafka,nodes=3", "4.4.0"), ours), ["Kafka 4.4", "Coreline 0.4"]);
        assert_eq!(named(("kafka", "4.4.0"), ("kafka,durable", "4.4.0")), ["Kafka 4.4", "Kafka 4.4 (durable)"]);
        assert_eq!(named(ours, ("coreline", "coreline 0.4.1 (def)")), ["Coreline 0.4.0", "Coreline 0.4.1"]);
        assert_eq!(named(ours, ("coreline", "coreline 0.4.0 (def)")), ["Coreline 0.4 (abc)", "Coreline 0.4 (def)"]);
        assert_eq!(named(ours, ours), ["Coreline 0.4 (A)", "Coreline 0.4 (B)"]);
        assert_eq!(named(("kafka:9092", "it tells no version"), ("n1:9092", ours.1)), ["kafka:9092", "Coreline 0.4"]);
        let own = TargetInfo { label: Some("next\u{1b}".into()), ..target(ours) };
        assert_eq!(of(&CompareResult { a: target(ours), b: own, ..CompareResult::default() }), ["Coreline 0.4", "next\\u{1b}"]);
    }
}
