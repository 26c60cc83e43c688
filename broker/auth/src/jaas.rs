//! `Jaas`: the value of `sasl.jaas.config`, which names a login module of Java and its options. Pure.

use std::collections::BTreeMap;

/// One login module. It has no `Debug`, because an option may be a password.
#[derive(Default)]
pub struct Jaas {
    module: String,
    options: BTreeMap<String, String>,
}

impl Jaas {
    /// Reads `MODULE FLAG [NAME=VALUE...];`, whose values may be quoted. The error never repeats the text.
    pub fn parse(text: &str) -> Result<Jaas, &'static str> {
        const MALFORMED: &str = "is not MODULE required NAME=\"VALUE\" ...;";
        let (module, rest) = word(text).ok_or(MALFORMED)?;
        let (_, mut rest) = word(rest).ok_or(MALFORMED)?;
        let mut options = BTreeMap::new();
        while !matches!(rest.trim(), "" | ";") {
            let (name, after) = word(rest).ok_or(MALFORMED)?;
            let (value, after) = after.trim_start().strip_prefix('=').and_then(word).ok_or(MALFORMED)?;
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

/// The next word or quoted text, and what follows it.
fn word(text: &str) -> Option<(String, &str)> {
    let text = text.trim_start();
    let mut chars = text.chars();
    let Some(quote) = chars.next().filter(|c| matches!(c, '"' | '\'')) else {
        let (word, rest) = text.split_at(text.find(|c: char| c.is_whitespace() || "=;".contains(c)).unwrap_or(text.len()));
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

    proptest! {
        #[test]
        fn a_quoted_value_is_read_back(value in ".{1,20}", gap in "[ \t\n]{1,3}") {
            let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
            let line = format!("a.b.Krb5LoginModule{gap}required{gap}useKeyTab=TRUE{gap}keyTab=\"{quoted}\"{gap};");
            let jaas = Jaas::parse(&line).expect("valid");
            prop_assert_eq!((jaas.is_kerberos(), jaas.flag("useKeyTab"), jaas.option("keyTab")), (true, Some(true), Some(&*value)));
        }

        #[test]
        fn no_line_panics(line in r#"[aä =;"'\\]{0,16}"#) {
            let _ = Jaas::parse(&line);
        }
    }
}
