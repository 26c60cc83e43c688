//! Compares the lines of two versions of a schema.

use std::time::{Duration, Instant};

use similar::{Algorithm, DiffTag};

/// Clients choose the texts. After so long, the lines that are not compared yet count as changed.
const PATIENCE: Duration = Duration::from_millis(200);

#[derive(Debug, PartialEq)]
pub(super) enum Line<'a> {
    Kept(&'a str),
    Removed(&'a str),
    Added(&'a str),
}

pub(super) fn compare<'a>(old: &'a [String], new: &'a [String]) -> Vec<Line<'a>> {
    // A member that is added to the end of a list gives the one before it a comma, which is no change of that one.
    let plain = |lines: &'a [String]| Vec::from_iter(lines.iter().map(|line| line.trim_end_matches(',')));
    let mut lines = Vec::new();
    for step in similar::capture_diff_slices_deadline(Algorithm::Myers, &plain(old), &plain(new), Some(Instant::now() + PATIENCE)) {
        match step.as_tag_tuple() {
            (DiffTag::Equal, _, kept) => lines.extend(new[kept].iter().map(|line| Line::Kept(line))),
            (_, removed, added) => {
                lines.extend(old[removed].iter().map(|line| Line::Removed(line)));
                lines.extend(new[added].iter().map(|line| Line::Added(line)));
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(old: &str, new: &str) -> String {
        let lines = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let sign = |line: &Line<'_>| match line {
            Line::Kept(text) => format!(" {text}"),
            Line::Removed(text) => format!(" -{text}"),
            Line::Added(text) => format!(" +{text}"),
        };
        compare(&lines(old), &lines(new)).iter().map(sign).collect()
    }

    #[test]
    fn only_what_differs_is_marked_and_nothing_is_lost_in_a_large_text() {
        assert_eq!(shown("a b c d e", "a x c e, f"), " a -b +x c -d e, +f");
        assert_eq!([shown("a a", "a"), shown("", "a")], [" a -a", " +a"]);
        let (old, new) = (format!("h {}t", "a b ".repeat(400)), format!("h {}t", "b a ".repeat(400)));
        let large = shown(&old, &new);
        let without = |sign: char| Vec::from_iter(large.split_whitespace().filter(|line| !line.starts_with(sign))).join(" ");
        assert_eq!((without('+').replace('-', ""), without('-').replace('+', "")), (old, new));
    }
}
