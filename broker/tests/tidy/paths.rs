//! Files that comments and documents name exist, and so do the targets of links.

use std::collections::BTreeSet;
use std::path::Path;

use crate::source::Source;

pub(crate) const RULE: &str = "A file that a comment or a document names in backquotes, such as `net/send.rs`, exists: as a path from the root, or as the end of one. \
Think: where has it gone, and does the sentence still hold?";

/// Checks the names in `texts` (path and text) against the paths of all files.
pub(crate) fn check(sources: &[Source], documents: &[(String, String)]) -> Vec<String> {
    let known: BTreeSet<String> =
        sources.iter().map(|source| &source.path).chain(documents.iter().map(|(path, _)| path)).flat_map(|path| ends(path)).collect();
    // The rule's own examples are here.
    let others = sources.iter().filter(|source| !source.path.ends_with("tests/tidy/paths.rs"));
    let comments = others.flat_map(|source| {
        source.text.lines().enumerate().filter(|(_, line)| line.contains("//")).map(move |(i, line)| (source.path.as_str(), i, line))
    });
    let documents = documents.iter().flat_map(|(path, text)| text.lines().enumerate().map(move |(i, line)| (path.as_str(), i, line)));
    let named = comments.chain(documents).flat_map(|(path, i, line)| files(line).map(move |file| (path, i, file)));
    named.filter(|(_, _, file)| !known.contains(*file)).map(|(path, i, file)| format!("{path}:{}: there is no {file}", i + 1)).collect()
}

/// `a/b/c.rs`, `b/c.rs` and `c.rs`.
fn ends(path: &str) -> impl Iterator<Item = String> {
    std::iter::once(0).chain(path.match_indices('/').map(|(at, _)| at + 1)).map(|at| path[at..].to_owned())
}

/// Names of Rust files and pages in backquotes, without what follows a colon.
fn files(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split('`').skip(1).step_by(2).map(|text| text.split(':').next().unwrap_or(text));
    quoted.filter(|text| {
        (text.ends_with(".rs") || text.ends_with(".md")) && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
    })
}

/// The links of a page that lead to no file, or to no heading in it.
pub(crate) fn broken_links(root: &Path, page: &str, text: &str) -> Vec<String> {
    let is_sound = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { root.join(page) } else { root.join(page).with_file_name(file) };
        let has_heading = |text: String| prose(&text).filter_map(anchor_of).any(|found| found == anchor);
        if anchor.is_empty() { target.exists() } else { std::fs::read_to_string(target).is_ok_and(has_heading) }
    };
    let links = prose(text).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| Some(rest.split_once(')')?.0));
    links.filter(|link| !link.contains("://") && !is_sound(link)).map(|link| format!("{page}: the link to {link} is broken")).collect()
}

/// The lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// The anchor that a Markdown viewer gives a heading.
pub(crate) fn anchor_of(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_a_missing_file_or_heading_is_found() {
        let root = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(root.path().join("in")).expect("created");
        std::fs::write(root.path().join("a.md"), "## `slo`: One, two\n```sh\n# comment\n```\n").expect("written");
        let broken = |page, text| broken_links(root.path(), page, text).len();
        assert_eq!(broken("in/b.md", "[a](../a.md) [b](../a.md#slo-one-two) [c](https://example.com)"), 0);
        assert_eq!(broken("a.md", "[a](#slo-one-two) [b](#one)"), 1);
        assert_eq!(broken("in/b.md", "[a](a.md) [b](../a.md#comment)"), 2);
    }

    #[test]
    fn a_file_that_is_gone_is_found_in_comments_and_documents() {
        let found = |comment: &str, document: &str| {
            let sources = [Source::new("broker/src/net/send.rs", comment), Source::new("wire/src/lib.rs", "")];
            check(&sources, &[("README.md".to_owned(), document.to_owned())]).len()
        };
        assert_eq!(found("//! See `net/send.rs`, `send.rs:send_all`, `wire/src/lib.rs`.\n", "`lib.rs` and `*.rs`"), 0);
        assert_eq!(found("//! See `net/gone.rs`.\n", "| `gone.rs`, `net/lib.rs` |"), 3);
        assert_eq!(found("let s = \"`gone.rs`\";\n", ""), 0, "only comments");
    }
}
