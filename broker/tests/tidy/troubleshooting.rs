//! The page "Troubleshooting" has a place for every alert and every finding of health, and a trial runs each of its blocks of commands.

use coreline_health::health::Symptom;

use crate::paths::anchor_of;
use crate::source::{Source, root};

pub(crate) const RULE: &str = "An operator gets from each alert and each finding of health to its steps in docs/operate/troubleshooting.md. Give an \
alert the annotation `runbook`, and name it in that section. Make a finding with `Symptom::finding`. Run a new block of commands with \
`steps` in a trial of broker/tests/cluster/ that sets its scene.";

const PAGE: &str = "docs/operate/troubleshooting.md";

pub(crate) fn check(sources: &[Source]) -> Vec<String> {
    let read = |name: &str| std::fs::read_to_string(root().join("broker").join(name)).expect("the file is there");
    let sections = sections(&read(PAGE));
    let trials = sources.iter().filter(|source| source.path.starts_with("broker/tests/cluster/"));
    let trials = String::from_iter(trials.map(|source| &*source.text));
    let lost = Symptom::ALL.iter().filter(|symptom| find(&sections, &symptom.place()).is_none());
    let mut complaints = Vec::from_iter(lost.map(|symptom| format!("{symptom:?}: there is no {}", symptom.place())));
    complaints.extend(alerts(&read("package/monitoring/alerts.yml"), &sections));
    complaints.extend(sources.iter().flat_map(findings_without_place));
    complaints.extend(untried_blocks(&sections, &trials));
    complaints
}

/// The anchor of each heading, with the text up to the next one.
fn sections(page: &str) -> Vec<(String, String)> {
    let mut sections: Vec<(String, String)> = Vec::new();
    for line in page.lines() {
        match (anchor_of(line), sections.last_mut()) {
            (Some(anchor), _) => sections.push((anchor, String::new())),
            (None, Some((_, text))) => text.extend([line, "\n"]),
            (None, None) => {}
        }
    }
    sections
}

fn find<'a>(sections: &'a [(String, String)], place: &str) -> Option<&'a str> {
    let anchor = place.strip_prefix(PAGE)?.strip_prefix('#')?;
    sections.iter().find(|(known, _)| known == anchor).map(|(_, text)| &**text)
}

fn alerts(rules: &str, sections: &[(String, String)]) -> Vec<String> {
    let complain = |rule: &str| {
        let name = rule.lines().next()?;
        let place = rule.lines().find_map(|line| line.trim().strip_prefix("runbook: "));
        let text = place.and_then(|place| find(sections, place.trim_matches('"')));
        let is_named = text.is_some_and(|text| text.contains(&format!("`{name}`")));
        (!is_named).then(|| format!("alerts.yml: {name} has no runbook that leads to a section which names it"))
    };
    rules.split("- alert: ").skip(1).filter_map(complain).collect()
}

/// Findings that do not come from a `Symptom`, and so have no place.
fn findings_without_place(source: &Source) -> Vec<String> {
    let knows_health = source.path.starts_with("broker/common/health/src/health/") || source.code().contains("health::");
    let calls_it =
        |line: &str| line.match_indices("finding(").any(|(at, _)| !line[..at].ends_with(['.', '_']) && !line[..at].ends_with("fn "));
    let is_checked = knows_health && !source.is_test();
    let lines = source.code_lines().filter(|(_, line)| is_checked && (calls_it(line) || line.contains("see: String::new()")));
    lines.map(|(line, _)| format!("{}:{line}: a finding without a place", source.path)).collect()
}

/// A trial names a block by its section and its number there.
fn untried_blocks(sections: &[(String, String)], trials: &str) -> Vec<String> {
    let blocks = sections.iter().flat_map(|(anchor, text)| (1..=text.matches("```sh").count()).map(move |number| (anchor, number)));
    let untried = blocks.filter(|(anchor, number)| !trials.contains(&format!("steps(\"{anchor}\", {number})")));
    untried.map(|(anchor, number)| format!("{PAGE}: no trial runs block {number} of #{anchor}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "# Top\n## A full disk\n`Full`\n```sh\na\n```\n```sh\nb\n```\n## Other\n`Down`\n";

    #[test]
    fn an_alert_without_its_section_is_found() {
        let rule = |name: &str, anchor: &str| format!("- alert: {name}\n  runbook: \"{PAGE}#{anchor}\"\n");
        let rules = [rule("Full", "a-full-disk"), rule("Down", "a-full-disk"), rule("Full", "gone"), "- alert: Down\n".to_owned()];
        assert_eq!(rules.map(|rule| alerts(&rule, &sections(SAMPLE)).len()), [0, 1, 1, 1]);
    }

    #[test]
    fn a_finding_without_a_place_is_found() {
        let count = |code| findings_without_place(&Source::new("broker/common/health/src/health/new.rs", code)).len();
        assert_eq!(
            ["Symptom::Limit.finding(a, b)", "pub fn finding(&self)", "push(finding(a, b))", "health::finding(a, b)"].map(count),
            [0, 0, 1, 1]
        );
    }

    #[test]
    fn a_block_that_no_trial_runs_is_found() {
        assert_eq!(
            untried_blocks(&sections(SAMPLE), "steps(\"a-full-disk\", 1)"),
            [format!("{PAGE}: no trial runs block 2 of #a-full-disk")]
        );
    }
}
