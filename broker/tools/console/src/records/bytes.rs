//! Shows bytes from clients exactly: as text in which everything invisible or invalid is a marked escape, or as a hex dump. Pure.

use coreline_reports::coding::hex;
pub(crate) use coreline_reports::decode::is_binary;
use coreline_text::visible::steers;
use maud::{Markup, html};

/// Line ends and tabs stay what they are.
pub(crate) fn text(bytes: &[u8]) -> Markup {
    marked(bytes, &['\n', '\t'])
}

/// On one line, and cut after so many bytes.
pub(crate) fn line(bytes: &[u8], bytes_max: usize) -> Markup {
    html! { (marked(cut(bytes, bytes_max), &[])) @if bytes.len() > bytes_max { "…" } }
}

/// At most so many bytes, and no half of a character.
pub(crate) fn cut(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let begins_character = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    &bytes[..(bytes_max.saturating_sub(3)..=bytes_max).rfind(begins_character).unwrap_or(bytes_max).min(bytes.len())]
}

fn marked(bytes: &[u8], kept: &[char]) -> Markup {
    let mut runs: Vec<(bool, String)> = Vec::new();
    let mut add = |is_escape: bool, text: &str| match runs.last_mut().filter(|run| run.0 == is_escape) {
        Some(run) => run.1.push_str(text),
        None => runs.push((is_escape, text.to_owned())),
    };
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                _ if !steers(c) || kept.contains(&c) => add(false, c.encode_utf8(&mut [0; 4])),
                _ if c.is_ascii() => add(true, &(c as u8).escape_ascii().to_string()),
                _ => add(true, &c.escape_unicode().to_string()),
            }
        }
        chunk.invalid().iter().for_each(|byte| add(true, &byte.escape_ascii().to_string()));
    }
    html! { @for (is_escape, run) in runs { @if is_escape { i { (run) } } @else { (run) } } }
}

pub(crate) fn dump(bytes: &[u8]) -> String {
    let row = |(number, row): (usize, &[u8])| {
        let letters: String = row.iter().map(|byte| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' }).collect();
        format!("{:04x}  {:<47}  {letters}\n", number * 16, row.chunks(1).map(hex).collect::<Vec<_>>().join(" "))
    };
    bytes.chunks(16).enumerate().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_byte_is_lost_or_becomes_markup() {
        assert_eq!(text(b"<b>\\xff\xff\0\r\n\xe2\x80\xae").0, "&lt;b&gt;\\xff<i>\\xff\\x00\\r</i>\n<i>\\u{202e}</i>");
        assert_eq!([4, 5].map(|most| line("a\n€".as_bytes(), most).0), ["a<i>\\n</i>…", "a<i>\\n</i>€"]);
    }
}
