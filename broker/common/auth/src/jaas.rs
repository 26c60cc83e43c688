//! `Jaas`: the value of `sasl.jaas.config`, which names a login module of Java and its options. Pure.

use std::collections::BTreeMap;

/// One login module. It has no `Debug`, because an option may be a password.
#[derive(Default)]
pub struct Jaas {
    module: String,
    options: BTreeMap<String, String>,
}

impl Jaas {
    /// Reads `MODULE FLAG [NAME=VALUE...];`, with quotes and comments as in Java. The error never repeats the text.
    pub fn parse(text: &str) -> Result<Jaas, &'static str> {
        const MALFORMED: &str = "is not MODULE required NAME=\"VALUE\" ...;";
        let (module, rest) = word(text).ok_or(MALFORMED)?;
        let (_, mut rest) = word(rest).ok_or(MALFORMED)?;
        let mut options = BTreeMap::new();
        while !skip(skip(rest).strip_prefix(';').unwrap_or(rest)).is_empty() {
            let (name, after) = word(rest).ok_or(MALFORMED)?;
            let (value, after) = skip(after).strip_prefix('=').and_then(word).ok_or(MALFORMED)?;
            options.insert(name, value);
            rest = after;
        }
        Ok(Jaas { module, options })
    }

    /// The module's class without its package.
    pub fn class(&self) -> &str {
        self.module.rsplit('.').next().unwrap_or_default()
    }

    /// True for the module of Kerberos.
    pub fn is_kerberos(&self) -> bool {
        self.class() == "Krb5LoginModule"
    }

    /// The value of an option, unless it is empty.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value of an option that is `true` or not.
    pub fn flag(&self, name: &str) -> Option<bool> {
        self.option(name).map(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// The text after its leading spaces and comments.
fn skip(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        text = match (text.strip_prefix("/*"), text.strip_prefix("//")) {
            (Some(comment), _) => comment.split_once("*/").map_or("", |(_, rest)| rest),
            (_, Some(comment)) => comment.split_once('\n').map_or("", |(_, rest)| rest),
            _ => return text,
        };
    }
}

/// The next word or quoted text, and what follows it.
fn word(text: &str) -> Option<(String, &str)> {
    let text = skip(text);
    let mut chars = text.chars();
    let Some(quote) = chars.next().filter(|c| matches!(c, '"' | '\'')) else {
        let ends = [text.find(|c: char| c.is_whitespace() || "=;".contains(c)), text.find("/*")];
        let (word, rest) = text.split_at(ends.into_iter().flatten().min().unwrap_or(text.len()));
        return (!word.is_empty()).then(|| (word.to_owned(), rest));
    };
    let mut word = String::new();
    loop {
        word.push(match chars.next()? {
            c if c == quote => return Some((word, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                escaped => escaped,
            },
            c => c,
        });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn comments_are_skipped_except_in_quotes() {
        let line = "/* a */ a.B required /* x=1; */ y=true/**/ // z=1\n keyTab = /* b */ \"/*//*/\" cache=file:///c; // end";
        let jaas = Jaas::parse(line).expect("valid");
        let options = ["x", "y", "z", "keyTab", "cache"].map(|name| jaas.option(name));
        assert_eq!(options, [None, Some("true"), None, Some("/*//*/"), Some("file:///c")]);
    }

    proptest! {
        #[test]
        fn a_quoted_value_is_read_back(value in ".{1,20}", gap in "[ \t\n]{1,3}") {
            let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
            let line = format!("a.b.Krb5LoginModule{gap}required{gap}useKeyTab=TRUE{gap}keyTab=\"{quoted}\"{gap};");
            let jaas = Jaas::parse(&line).expect("valid");
            prop_assert_eq!((jaas.is_kerberos(), jaas.flag("useKeyTab"), jaas.option("keyTab")), (true, Some(true), Some(&*value)));
        }

        #[test]
        fn no_line_panics(line in r#"[aä =;"'/*\\]{0,16}"#) {
            let _ = Jaas::parse(&line);
        }
    }
}
