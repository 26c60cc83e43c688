//! The seeds of a seeded test, and the other numbers that a test takes from its environment.

use std::ops::Range;

/// A number from the environment.
pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| parsed(name, &text))
}

/// The seeds to run: `CORELINE_SEED` alone; `CORELINE_SEEDS`, which is a count or `FROM..TO`; or the first `count`.
pub fn seeds(count: u64) -> Range<u64> {
    seeds_from(0, count)
}

/// The size of a costly search: `full` with `CI=true`, and otherwise a fifth, so that the README's test command stays quick.
pub fn effort(full: u64) -> u64 {
    if crate::machine::is_ci() { full } else { full.div_ceil(5) }
}

/// The same as [`seeds`] for a test whose seeds begin at `first`.
pub fn seeds_from(first: u64, count: u64) -> Range<u64> {
    match number("CORELINE_SEED") {
        Some(seed) => seed..seed + 1,
        None => std::env::var("CORELINE_SEEDS").map_or(first..first + count, |text| range(first, &text)),
    }
}

fn range(first: u64, text: &str) -> Range<u64> {
    let number = |text| parsed("CORELINE_SEEDS", text);
    match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => first..first + number(text),
    }
}

fn parsed(name: &str, text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{name}: {text:?} is not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_begins_at_the_first_seed_and_a_range_stands_for_itself() {
        assert_eq!([range(0, "5"), range(100, "5"), range(100, "7..9")], [0..5, 100..105, 7..9]);
    }

    #[test]
    #[should_panic(expected = "CORELINE_SEEDS: \"1e3\" is not a number")]
    fn a_typing_error_does_not_run_the_usual_seeds() {
        range(0, "1e3");
    }
}
