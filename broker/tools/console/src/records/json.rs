//! Shows JSON as it was written, but indented, and resolves its escapes for searches. The JSON may be broken or cut off. Pure.

use std::borrow::Cow;

use coreline_schema::json::{is_valid, tokens};
use coreline_text::visible::steers;
use maud::{Markup, html};

use super::bytes;

/// Deeper levels are not indented further, or 16 KiB of brackets would become 250 MB.
const DEPTH_MAX: usize = 16;

/// Whether the text begins as an object or an array does.
pub(super) fn is_nested(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start(), [b'{' | b'[', ..])
}

/// JSON without a byte order mark, and without the zero and the schema id that a schema registry's serializer puts before it.
pub(super) fn unframed(bytes: &[u8]) -> &[u8] {
    match bytes {
        [0, _, _, _, _, rest @ ..] if is_nested(rest) && is_valid(rest) => rest,
        _ => bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes),
    }
    .trim_ascii_start()
}

pub(crate) fn indented(json: &[u8]) -> Markup {
    let (mut all, mut depth, mut last, mut out) = (tokens(json).peekable(), 0usize, b' ', html! {});
    while let Some(token) = all.next() {
        let (has_opened, closes) = (matches!(last, b'{' | b'['), matches!(token, b"}" | b"]"));
        depth = (depth + usize::from(has_opened)).saturating_sub(closes.into());
        let class = match token[0] {
            b'"' if all.peek().is_some_and(|next| *next == b":") => Some("key"),
            b'"' => Some("string"),
            b'{' | b'}' | b'[' | b']' | b':' | b',' => None,
            _ => Some("word"),
        };
        let shown = html! {
            @if has_opened != closes || last == b',' { "\n" ("  ".repeat(depth.min(DEPTH_MAX))) } @else if last == b':' { " " }
            @if let Some(class) = class { span.(class) { (bytes::text(&readable(token))) } } @else { (bytes::text(token)) }
        };
        out.0.push_str(&shown.0);
        last = token[0];
    }
    out
}

/// The content of a string; any other token as it is.
pub(super) fn unquoted(token: &[u8]) -> Cow<'_, [u8]> {
    match token {
        [b'"', inner @ .., b'"'] => unescaped(inner),
        _ => token.into(),
    }
}

/// Any text with JSON's escapes resolved. A backslash that begins no valid escape stays.
pub(super) fn unescaped(text: &[u8]) -> Cow<'_, [u8]> {
    resolved(text, |_| true)
}

/// The same JSON with `\u6771` as the character itself. What needs an escape or is invisible keeps it.
fn readable(token: &[u8]) -> Cow<'_, [u8]> {
    resolved(token, |c| !steers(c) && !matches!(c, '"' | '\\' | '/'))
}

fn resolved(text: &[u8], is_wanted: impl Fn(char) -> bool) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        let escape = escape(&rest[at..]);
        let end = at + escape.map_or(1, |(_, length)| length);
        match escape.filter(|(c, _)| is_wanted(*c)) {
            Some((c, _)) => {
                plain.extend_from_slice(&rest[..at]);
                plain.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
            None => plain.extend_from_slice(&rest[..end]),
        }
        rest = &rest[end..];
    }
    plain.extend_from_slice(rest);
    plain.into()
}

/// The character of the escape that the text begins with, and the escape's length.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0u16, |sum, digit| Some((sum << 4) | char::from(*digit).to_digit(16)? as u16))
    };
    let simple = match *text.get(1)? {
        b'u' => {
            let c = char::decode_utf16(std::iter::once(unit(0)?).chain(unit(6))).next()?.ok()?;
            return Some((c, 6 * c.len_utf16()));
        }
        b'n' => '\n',
        b't' => '\t',
        b'r' => '\r',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        own @ (b'"' | b'\\' | b'/') => char::from(own),
        _ => return None,
    };
    Some((simple, 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &[u8] = br#"{"z":{"id":[],"e":{}},"s":"\",}\u000a", "id":9223372036854775807,"a":[1.10,{"b":1e999}]}"#;

    #[test]
    fn indenting_adds_only_white_space_wherever_the_text_is_cut() {
        let plain = |json: &[u8]| indented(json).0.split(['<', '>']).step_by(2).collect::<String>().replace("&quot;", "\"");
        assert_eq!(plain(br#"{"a":[1,{}]}"#), "{\n  \"a\": [\n    1,\n    {}\n  ]\n}");
        for end in 0..=JSON.len() {
            assert_eq!(plain(&JSON[..end]).replace([' ', '\n'], ""), String::from_utf8_lossy(&JSON[..end]).replace(' ', ""));
        }
        assert!(is_valid(JSON) && indented(&[b'['; 16 << 10]).0.len() < 1 << 20);
    }

    #[test]
    fn escapes_are_shown_as_characters_unless_they_are_needed_or_invisible() {
        let shown = indented(br#"{"\u6771\u4EAC":"\ud83d\ude00 \u003cb> \\u00e4 \u0022 \u202e \ud83d \n \u12"}"#).0;
        assert!(
            shown.contains("&quot;東京&quot;") && shown.contains(r"😀 &lt;b&gt; \\u00e4 \u0022 \u202e \ud83d \n \u12&quot;"),
            "{shown}"
        );
    }
}
