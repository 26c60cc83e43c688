//! Rewrites a pattern of Java for the regex crate with Unicode off, where letter case and word boundaries are ASCII as in Java. Pure.
//!
//! Unicode is turned on for each part that can match other characters. What is not known here stays, for that crate to judge.

/// Java's names of ASCII classes, which the regex crate has in lower case.
const POSIX: [&str; 13] =
    ["Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit", "Space"];
/// Java's other names, without `Is`, and the Unicode categories for them.
const CATEGORIES: [(&str, &str); 8] = [
    ("Alphabetic", r"\p{L}\p{Nl}"),
    ("Lowercase", r"\p{Ll}"),
    ("Uppercase", r"\p{Lu}"),
    ("javaDigit", r"\p{Nd}"),
    ("javaLetter", r"\p{L}"),
    ("javaLetterOrDigit", r"\p{L}\p{Nd}"),
    ("javaLowerCase", r"\p{Ll}"),
    ("javaUpperCase", r"\p{Lu}"),
];
const HORIZONTAL_SPACE: &str = r"\t\p{Zs}";

enum Token {
    /// A character that may have a meaning.
    Plain(char),
    /// One that stands for itself.
    Quoted(char),
    /// A class, in brackets.
    Class(String),
    /// Another escape, without its backslash.
    Escape(char),
}

/// See the module documentation.
pub(super) fn translate(pattern: &str) -> String {
    let (mut out, mut tokens) = (String::new(), tokens(pattern).into_iter());
    while let Some(token) = tokens.next() {
        out += &match token {
            Token::Plain('.') => "(?u:.)".to_owned(),
            Token::Plain('[') => widened(class(&mut tokens)),
            Token::Class(class) => widened(class),
            token => text(token),
        };
    }
    out
}

/// The class whose opening bracket was just read.
fn class(tokens: &mut impl Iterator<Item = Token>) -> String {
    let (mut out, mut depth) = ("[".to_owned(), 1);
    // Whether the class has no member yet, whether a range can begin at the last one, and whether one has begun.
    let (mut is_first, mut may_range, mut in_range) = (true, false, false);
    for token in tokens {
        let was_first = std::mem::take(&mut is_first);
        let (could_range, was_in_range) = (std::mem::take(&mut may_range), std::mem::take(&mut in_range));
        match token {
            Token::Plain('[') => (depth, is_first) = (depth + 1, true),
            Token::Plain('^') if was_first && out.ends_with('[') => is_first = true,
            Token::Plain(']') if !was_first => depth -= 1,
            Token::Plain('-') if could_range => in_range = true,
            Token::Class(_) => {}
            Token::Plain('-' | '~' | ']') => {
                out.push('\\');
                may_range = !was_in_range;
            }
            _ => may_range = !was_in_range,
        }
        out += &text(token);
        if depth == 0 {
            break;
        }
    }
    out
}

fn widened(class: String) -> String {
    if class.is_ascii() && !class.contains("[^") && !class.contains(r"\p") { class } else { format!("(?u:{class})") }
}

fn text(token: Token) -> String {
    match token {
        Token::Quoted(c) if c.is_ascii() => format!(r"\x{:02x}", u32::from(c)),
        Token::Plain(c) | Token::Quoted(c) => c.to_string(),
        Token::Class(class) => class,
        Token::Escape(c) => format!(r"\{c}"),
    }
}

fn tokens(mut rest: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    while let Some(c) = next(&mut rest) {
        match if c == '\\' { next(&mut rest) } else { None } {
            None => tokens.push(Token::Plain(c)),
            Some('Q') => {
                let quoted;
                (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                tokens.extend(quoted.chars().map(Token::Quoted));
            }
            Some(letter) => {
                let token;
                (token, rest) = escape(letter, rest).unwrap_or((Token::Escape(letter), rest));
                tokens.push(token);
            }
        }
    }
    tokens
}

/// What a backslash with this letter means, and the text after it.
fn escape(letter: char, rest: &str) -> Option<(Token, &str)> {
    let class = |members: &str| Token::Class(format!("[{}{members}]", if letter.is_ascii_uppercase() { "^" } else { "" }));
    let argument = |len| rest.strip_prefix('{').map_or(rest.split_at_checked(len), |rest| rest.split_once('}'));
    let coded = |(digits, rest), radix| Some((Token::Quoted(char::from_u32(u32::from_str_radix(digits, radix).ok()?)?), rest));
    let token = match letter {
        'p' | 'P' => return argument(1).map(|(name, rest)| (class(&members(name)), rest)),
        'x' => return coded(argument(2)?, 16),
        'u' => return coded(argument(4)?, 16),
        '0' => {
            return (1..=3)
                .rev()
                .filter_map(|len| rest.split_at_checked(len))
                .find_map(|parts| u8::from_str_radix(parts.0, 8).ok().and(coded(parts, 8)));
        }
        'w' | 'W' => class("[:word:]"),
        'd' | 'D' => class("[:digit:]"),
        's' | 'S' => class("[:space:]"),
        'h' | 'H' => class(HORIZONTAL_SPACE),
        'Z' => Token::Escape('z'),
        _ if letter.is_ascii_alphanumeric() => return None,
        _ => Token::Quoted(letter),
    };
    Some((token, rest))
}

fn members(name: &str) -> String {
    if POSIX.contains(&name) {
        return format!("[:{}:]", name.to_ascii_lowercase());
    }
    let name = name.strip_prefix("Is").unwrap_or(name);
    CATEGORIES.iter().find(|(known, _)| *known == name).map_or_else(|| format!(r"\p{{{name}}}"), |(_, members)| (*members).to_owned())
}

fn next(rest: &mut &str) -> Option<char> {
    rest.chars().next().inspect(|c| *rest = &rest[c.len_utf8()..])
}
