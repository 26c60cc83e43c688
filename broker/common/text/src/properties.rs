//! Parser for Java properties files, such as Kafka's `server.properties` and `client.properties`: `key=value`, `key: value` or `key value`,
//! comment lines with `#` or `!`, continuation lines after a backslash, and escapes such as `\t` and `\u00E9`.
//!
//! The crate `java-properties` does not serve here. It refuses the surrogate pairs that Java writes, such as `\uD834\uDD1E`, and it
//! silently drops a last line that ends with a backslash.

/// One property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// Its name.
    pub key: String,
    /// Its value without trailing spaces, which Kafka removes too.
    pub value: String,
    /// Its first line, from 1.
    pub line: usize,
}

/// Parses a text whose lines end in `\n`, see `text_file`. If a name occurs twice, the last value counts, as in Java. Errors have a line
/// (from 1) and a reason.
pub fn parse(text: &str) -> Result<Vec<Property>, (usize, String)> {
    let mut properties: Vec<Property> = Vec::new();
    let mut lines = text.split('\n').enumerate();
    while let Some((at, first)) = lines.next() {
        let first = first.trim_start_matches(BLANKS);
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = first.to_owned();
        while continues(&whole) {
            whole.pop();
            match lines.next() {
                Some((_, next)) => whole.push_str(next.trim_start_matches(BLANKS)),
                None => break,
            }
        }
        let (key, value) = split(&whole);
        let plain = |text: &str| unescape(text).map_err(|reason| (at + 1, reason));
        let property = Property { key: plain(key)?, value: plain(value)?.trim_end().to_owned(), line: at + 1 };
        properties.retain(|other| other.key != property.key);
        properties.push(property);
    }
    Ok(properties)
}

const BLANKS: [char; 3] = [' ', '\t', '\u{C}'];

/// Whether the line continues: it ends with an odd number of backslashes.
fn continues(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits a line into key and value, both still escaped. The key ends at the first unescaped `=`, `:` or space.
fn split(line: &str) -> (&str, &str) {
    let mut hidden = false;
    let ends = |c: char| {
        let end = !hidden && (c == '=' || c == ':' || BLANKS.contains(&c));
        hidden = !hidden && c == '\\';
        end
    };
    let Some(end) = line.find(ends) else { return (line, "") };
    let value = line[end..].trim_start_matches(BLANKS);
    (&line[..end], value.strip_prefix(['=', ':']).unwrap_or(value).trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Result<String, String> {
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = if c == '\\' {
            chars.next().unwrap_or_default()
        } else {
            units.extend(c.encode_utf16(&mut [0; 2]).iter());
            continue;
        };
        units.push(match c {
            'n' => u16::from(b'\n'),
            't' => u16::from(b'\t'),
            'r' => u16::from(b'\r'),
            'f' => 0xC,
            'u' => {
                let digits: String = chars.by_ref().take(4).collect();
                let unit = u16::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 4);
                unit.ok_or_else(|| format!("\\u{digits} is not a character: \\u needs four hexadecimal digits; use \\\\ for a backslash"))?
            }
            other => {
                units.extend(other.encode_utf16(&mut [0; 2]).iter());
                continue;
            }
        });
    }
    String::from_utf16(&units).map_err(|_| "has an incomplete character after \\u".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String, usize)> {
        parse(text).expect("properties").into_iter().map(|p| (p.key, p.value, p.line)).collect()
    }

    #[test]
    fn every_form_of_a_line_is_read_as_java_reads_it() {
        // Each was given to java.util.Properties.
        for (text, key, value) in [
            ("a=b", "a", "b"),
            ("  a = b  ", "a", "b"),
            ("a: b", "a", "b"),
            ("a b", "a", "b"),
            ("a\t=\tb c", "a", "b c"),
            ("a", "a", ""),
            ("a=", "a", ""),
            ("a==b", "a", "=b"),
            ("a = : b", "a", ": b"),
            ("a\\=b=c", "a=b", "c"),
            ("a\\ b c", "a b", "c"),
            ("a=b # c", "a", "b # c"),
            ("a=b\\\n   c,\\\n\td", "a", "bc,d"),
            ("a=b\\\\", "a", "b\\"),
            ("a=b\\", "a", "b"),
            ("a=\\u00e9\\uD834\\uDD1E\\t.", "a", "é𝄞\t."),
            ("a=C:\\\\kafka\\q", "a", "C:\\kafkaq"),
        ] {
            assert_eq!(pairs(text), [(key.to_owned(), value.to_owned(), 1)], "{text:?}");
        }
    }

    #[test]
    fn comments_and_empty_lines_are_left_out_and_the_last_value_counts() {
        let text = "# a=1 \\\n! b=2\n\n  # c=3\na=4\nb=5\\\n  # 6\na=7\n";
        assert_eq!(pairs(text), [("b".into(), "5# 6".into(), 6), ("a".into(), "7".into(), 8)]);
        assert!(pairs("").is_empty() && pairs("\n \n").is_empty());
    }

    #[test]
    fn a_broken_escape_names_its_line() {
        assert_eq!(parse("a=1\nlog.dirs=C:\\users").map_err(|e| e.0), Err(2));
        assert_eq!(parse("a=\\uD834").map_err(|e| e.0), Err(1));
    }
}
