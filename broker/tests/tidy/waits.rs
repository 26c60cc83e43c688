//! Tests pass on a slow host: they have no limits of their own on a time, and the kit reads their seeds.

use crate::source::Source;

pub(crate) const RULE: &str = "A test waits for a condition under the kit's PATIENCE, and gets its seeds from the kit. Think: can the behaviour be \
shown in virtual time or by a count? A limit on a time belongs in `speed::judge`, which only the measured trials enforce.";

/// Finds assertions that a time has stayed below a limit, further constants of patience, and parsers of seeds.
pub(crate) fn own_limits(source: &Source) -> Vec<String> {
    let is_test = source.path.contains("tests/") || source.path.contains("_test") || source.path.ends_with("tests.rs");
    // These have virtual time or run only as measured trials.
    let is_exempt = ["broker/tests/simulation/", "broker/tests/cluster/tier_long/", "broker/tests/tidy/"];
    if !is_test || is_exempt.iter().any(|folder| source.path.starts_with(folder)) {
        return Vec::new();
    }
    let lines = (1..).zip(source.text.lines());
    lines.filter_map(|(line, text)| Some(format!("{}:{line}: {}", source.path, complaint(text)?))).collect()
}

fn complaint(line: &str) -> Option<&'static str> {
    let limits_a_time = line.contains("assert") && [".elapsed() < ", "took < "].iter().any(|words| line.contains(words));
    if limits_a_time && !line.contains("PATIENCE") {
        Some("asserts a speed")
    } else if line.contains("const PATIENCE") {
        Some("has a patience of its own")
    } else if line.contains("(\"CORELINE_SEEDS\")") {
        Some("parses CORELINE_SEEDS")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upper_limit_other_than_the_kits_is_a_complaint() {
        assert_eq!(complaint("assert!(began.elapsed() < Duration::from_secs(5));"), Some("asserts a speed"));
        assert_eq!(complaint("const PATIENCE: Duration = Duration::from_secs(30);"), Some("has a patience of its own"));
        assert_eq!(complaint("let count = number(\"CORELINE_SEEDS\");"), Some("parses CORELINE_SEEDS"));
        assert_eq!(complaint("assert!(began.elapsed() < PATIENCE);"), None);
        assert_eq!(complaint("assert!(began.elapsed() >= Duration::from_secs(5));"), None);
    }
}
