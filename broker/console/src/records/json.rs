//! Indents JSON and finds its fields by tokens, so that numbers, the order of keys and repeated keys stay as they were written. Pure.

use std::borrow::Cow;

use maud::{Markup, html};

use super::bytes;

/// Deeper levels are not indented further, or 16 KiB of brackets would become 250 MB.
const DEPTH_MAX: usize = 16;

pub(crate) fn is_valid(bytes: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok()
}

/// Strings, words and punctuation. The text may end anywhere.
fn tokens(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let length = if *rest.first()? == b'"' {
            let mut at = 1;
            while let Some(byte) = rest.get(at).filter(|byte| **byte != b'"') {
                at += if *byte == b'\\' { 2 } else { 1 };
            }
            rest.len().min(at + 1)
        } else {
            let ends = |byte: &u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b':' | b',' | b'"') || byte.is_ascii_whitespace();
            rest.iter().position(ends).unwrap_or(rest.len()).max(1)
        };
        rest.split_off(..length)
    })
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
            @if let Some(class) = class { span.(class) { (bytes::text(token)) } } @else { (bytes::text(token)) }
        };
        out.0.push_str(&shown.0);
        last = token[0];
    }
    out
}

/// The token at a path of keys and array positions.
pub(crate) fn field<'a>(json: &'a [u8], path: &[String]) -> Option<&'a [u8]> {
    let mut all = tokens(json);
    for step in path {
        match all.next()? {
            b"{" => {
                while *unquoted(all.next().filter(|key| key[0] == b'"')?) != *step.as_bytes() {
                    skip_member(&mut all)?;
                }
                all.next().filter(|colon| *colon == b":")?;
            }
            b"[" => (0..step.parse::<usize>().ok()?).try_for_each(|_| skip_member(&mut all))?,
            _ => return None,
        }
    }
    all.next()
}

/// Goes past the next comma of this level; `None` at the level's end.
fn skip_member<'a>(tokens: &mut impl Iterator<Item = &'a [u8]>) -> Option<()> {
    let mut depth = 0usize;
    loop {
        match tokens.next()? {
            b"{" | b"[" => depth += 1,
            b"}" | b"]" => depth = depth.checked_sub(1)?,
            b"," if depth == 0 => return Some(()),
            _ => {}
        }
    }
}

/// The content of a string; any other token as it is.
pub(crate) fn unquoted(token: &[u8]) -> Cow<'_, [u8]> {
    match token {
        [b'"', inner @ .., b'"'] if !inner.contains(&b'\\') => inner.into(),
        [b'"', ..] => serde_json::from_slice::<String>(token).map_or(token.into(), |text| text.into_bytes().into()),
        _ => token.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &[u8] = br#"{"z":{"id":[],"e":{}},"s":"\",}\u00e4", "id":9223372036854775807,"a":[1.10,{"b":1e999}]}"#;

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
    fn fields_are_found_at_their_own_level() {
        let at =
            |path: &str| field(JSON, &path.split('.').map(str::to_owned).collect::<Vec<_>>()).map(|token| unquoted(token).into_owned());
        assert_eq!(["id", "s", "a.0", "a.1.b"].map(at), ["9223372036854775807", "\",}ä", "1.10", "1e999"].map(|text| Some(text.into())));
        assert!(["b", "a.2", "id.x", "z.s", "z.e.s", "z.id.1"].into_iter().all(|path| at(path).is_none()));
    }
}
