//! Repairs of the Protobuf texts that release 4f4e90a printed and stored. It needs no parser, and takes linear time.
//!
//! That release wrote `map<..>` for every map, and counted its entry among the nested messages. Java counts only what the text declares
//! with `message`. Where the two differ, records of both kinds may carry the id, so the text gets a last line that says so.

use super::tokens::{Kind, quoted, significant, tokens, unquoted};

/// Exports and backups have this line, so it never changes.
const TWO_NUMBERINGS: &str =
    "// coreline: records with this schema's id may count maps as nested messages. Leave this line out of a new version.";

/// The text to serve for one that release 4f4e90a stored, if it is another.
pub fn repaired(text: &str) -> Option<String> {
    let mut repaired = respelled(text);
    if !has_two_numberings(text) && (text.contains("map<") || text.contains("group ")) && has_message_after_map(text) {
        repaired = format!("{}\n{TWO_NUMBERINGS}\n", repaired.trim_end());
    }
    Some(repaired).filter(|repaired| repaired != text)
}

/// Whether [`repaired`] has found that the records of this text may number its nested messages in two ways.
pub fn has_two_numberings(text: &str) -> bool {
    text.trim_end().ends_with(TWO_NUMBERINGS)
}

/// `protox` puts a space between all tokens of an option's `{..}`, and escapes each byte of a letter. Java cannot parse `- 90` or
/// `[a . b]`, and reads each escaped byte as a letter. `protox` also writes the default 1e30 as an integer, which no compiler takes.
pub(super) fn respelled(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut depth = 0usize;
    let mut previous = "";
    for (kind, token) in tokens(text) {
        match (kind, token) {
            (Kind::Mark, "{") if depth > 0 || previous == "=" => depth += 1,
            (Kind::Mark, "}") => depth = depth.saturating_sub(1),
            _ if depth == 0 => {}
            (Kind::Layout, " ") if matches!(previous, "-" | "." | "/") => continue,
            (_, "." | "/") if out.ends_with(' ') => out.truncate(out.len() - 1),
            _ => {}
        }
        match kind {
            Kind::Quoted if depth > 0 && token.contains("\\x") => out += &quoted(&unquoted(token)),
            Kind::Word if previous == "=" && is_beyond_integers(token) => out += &format!("{token}.0"),
            _ => out += token,
        }
        if kind != Kind::Layout {
            previous = token;
        }
    }
    out
}

fn is_beyond_integers(word: &str) -> bool {
    let digits = word.trim_start_matches('-');
    digits.starts_with(|c| matches!(c, '1'..='9')) && digits.bytes().all(|byte| byte.is_ascii_digit()) && digits.parse::<u64>().is_err()
}

/// Whether a `map` or a `group` stands before a `message` of the same scope.
fn has_message_after_map(text: &str) -> bool {
    // For each open brace, whether it began a scope. A oneof does not.
    let mut braces = Vec::new();
    // For each open scope, whether it had a map or a group so far.
    let mut scopes = vec![false];
    let mut recent = [""; 4];
    for token in significant(text) {
        match (recent, token) {
            ([.., "message", _], "{") if scopes.last() == Some(&true) => return true,
            ([.., "map"], "<") | (["group", _, "=", _], "{" | "[") => scopes.last_mut().into_iter().for_each(|has_map| *has_map = true),
            _ => {}
        }
        match token {
            "{" => {
                let is_scope = !matches!(recent, [.., "oneof" | "extend", _]);
                braces.push(is_scope);
                scopes.extend(is_scope.then_some(false));
            }
            "}" if braces.pop() == Some(true) => scopes.truncate(scopes.len() - 1),
            _ => {}
        }
        recent = [recent[1], recent[2], recent[3], token];
    }
    false
}
