//! `ssl.principal.mapping.rules`: from the subject of a certificate to the name of a user (KIP-371). Pure.

use super::rule_pattern::{RulePattern, translate_replacement};

/// The rules in their order.
#[derive(Debug)]
pub(super) struct MappingRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    /// The subject itself.
    Default,
    Replace {
        pattern: RulePattern,
        replacement: String,
        case: Option<char>,
    },
}

impl MappingRules {
    pub(super) fn parse(text: &str) -> Result<MappingRules, String> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let wrong = || format!("expected DEFAULT or RULE:PATTERN/REPLACEMENT/, with L or U at the end if you like, found {rest:?}");
            let after = match rest.strip_prefix("RULE:") {
                Some(rule) => {
                    let (pattern, rule) = until_slash(rule).ok_or_else(wrong)?;
                    let (replacement, rule) = until_slash(rule).ok_or_else(wrong)?;
                    let case = rule.chars().next().filter(|c| matches!(c, 'L' | 'U'));
                    let pattern = RulePattern::new(pattern)?;
                    let replacement = translate_replacement(replacement, pattern.groups())?;
                    rules.push(Rule::Replace { pattern, replacement, case });
                    &rule[usize::from(case.is_some())..]
                }
                None => {
                    rules.push(Rule::Default);
                    rest.strip_prefix("DEFAULT").ok_or_else(wrong)?
                }
            };
            rest = match after.trim_start() {
                "" => "",
                after => after.strip_prefix(',').ok_or_else(wrong)?.trim_start(),
            };
        }
        Ok(MappingRules(rules))
    }

    /// The name by the first rule that matches the whole subject, unless it is empty.
    pub(super) fn apply(&self, subject: &str) -> Option<String> {
        let name = self.0.iter().find_map(|rule| {
            let Rule::Replace { pattern, replacement, case } = rule else { return Some(subject.to_owned()) };
            let name = pattern.replace(subject, replacement)?;
            Some(match case {
                Some('L') => name.to_lowercase(),
                Some(_) => name.to_uppercase(),
                None => name,
            })
        });
        name.filter(|name| !name.is_empty())
    }
}

/// The text before the first slash without a backslash, and that after it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    text.split_once(|c| {
        let found = c == '/' && !escaped;
        escaped = c == '\\' && !escaped;
        found
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_gives_the_name() {
        let text = r"RULE:^CN=(.*?),OU=Services.*$/$1/, RULE:CN=(\w+),O=(.*)/$1_at\/$20\$/L ,RULE:CN=(x?)/$1/U,DEFAULT";
        let rules = MappingRules::parse(text).expect("valid");
        for (subject, name) in [
            ("CN=jörg,OU=Services,O=Shop", Some("jörg")),
            ("CN=Ann,O=Shop", Some("ann_at/shop0$")),
            ("CN=x", Some("X")),
            ("CN=x,C=DE", Some("CN=x,C=DE")),
            ("CN=", None),
        ] {
            assert_eq!(rules.apply(subject).as_deref(), name, "{subject}");
        }
        assert_eq!(MappingRules::parse("RULE:CN=a/a/").expect("valid").apply("CN=ab"), None);
    }

    #[test]
    fn patterns_mean_what_they_mean_in_java() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "a-b.c", "ä"),
            (r"[\d-z]", "-", "a"),
            (r"[+--]", ",", "."),
            (r"[a~~b]", "~", "c"),
            (r"[]a]", "]", "b"),
            (r"\p{Alnum}+\P{Digit}", "a1ä", "äa"),
            (r"[\p{Lower}\p{Punct}-]+", "a_", "A"),
            (r"\p{L}\p{IsLu}\pN\p{javaLowerCase}", "äÖ1ß", "äö1ß"),
            (r"\Qa.b(\E+\Q*", "a.b((*", "axb(*"),
            (r"[\Qa-c\E]", "-", "b"),
            (r"[äö\w]{2}", "äa", "üa"),
            (r"[\u00e0-\xff]\x{e4}\0101", "üäA", "aäA"),
            (r".[^,]\W\S", "ääää", "ää"),
            (r"[a-z&&[^b]]", "a", "b"),
            (r"\<a\>\h\,\Z", "<a> ,", "a ,"),
            (r"(?i)(?<name>k[a-z])", "KK", "\u{212a}k"),
            (r"CN=(?!admin)[\w-.]+", "CN=a.b", "CN=admin2"),
            (r"(?=.*OU=Apps).*", "CN=ä,OU=Apps", "CN=ä"),
            (r".*(?<!test|qa)", "prod", "in-qa"),
            (r".*(?<=-\d{1,3})", "a-12", "a-1234"),
            (r"(\w+),(?<n>\d)\1\k<n>", "ab,1ab1", "ab,1ab2"),
            (r"(?>a|ab)c", "ac", "abc"),
            (r"(?!x).*\bab\B.", "c abc", "cabc"),
            (r"(?i)(?!x)k", "K", "\u{212a}"),
            (r"\p{IsLatin}\p{IsCyrillic}", "äж", "жä"),
        ] {
            let rules = MappingRules::parse(&format!("RULE:{pattern}/x/")).expect(pattern);
            assert_eq!([matching, other].map(|subject| rules.apply(subject).is_some()), [true, false], "{pattern}");
        }
    }

    #[test]
    fn a_subject_that_takes_too_many_steps_gets_no_name_from_a_later_rule_either() {
        let rules = MappingRules::parse(r"RULE:((?=a)a+)+b\1/$1x\$/U,DEFAULT").expect("valid");
        let names = ["aba", "c", &"a".repeat(60)].map(|subject| rules.apply(subject));
        assert_eq!(names, [Some("AX$".to_owned()), Some("c".to_owned()), None]);
    }

    #[test]
    fn rules_that_cannot_work_are_refused() {
        for (text, part) in [
            ("RULE:(?!a.*/x/", "cannot be used"),
            ("RULE:(?!a)b)|(c/x/", "cannot be used"),
            ("RULE:a)|(b/x/", "cannot be used"),
            ("RULE:(a)/$2/", "does not have"),
            ("RULE:a/b", "expected DEFAULT"),
            ("DEFAULT x", "expected DEFAULT"),
        ] {
            assert!(MappingRules::parse(text).is_err_and(|why| why.contains(part)), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_rule_and_no_subject_panics(text in r"RULE:[ä(.)*\\\[\]Qpux0{}-]{0,8}/[$1{}ä\\]{0,4}/[Lä,]?", subject in ".{0,8}") {
            let _ = MappingRules::parse(&text).map(|rules| rules.apply(&subject));
        }
    }
}
