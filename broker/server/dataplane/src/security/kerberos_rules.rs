//! `sasl.kerberos.principal.to.local.rules`: from a Kerberos principal to the name of a user. Pure.
//!
//! A rule is `DEFAULT`, or `RULE:[COMPONENTS:FORMAT](PATTERN)s/FROM/TO/g/L`, where all parts after the brackets are optional.
//! `kafka-4.4-kerberos-names.tsv` has what Kafka makes of many rules and names.

use crate::tls::rule_pattern::RulePattern;

/// The rules in their order.
#[derive(Debug)]
pub(super) struct LocalRules {
    rules: Vec<Rule>,
    default_realm: Option<String>,
}

#[derive(Debug)]
enum Rule {
    /// The first component of a principal of the default realm.
    Default,
    Rewrite(Box<Rewrite>),
}

#[derive(Debug)]
struct Rewrite {
    /// It applies only to principals with so many components.
    components: usize,
    /// `$0` is the realm, and `$1` the first component.
    format: String,
    /// It applies only if this matches all of the formatted name.
    filter: Option<RulePattern>,
    substitution: Option<Substitution>,
    case: Option<char>,
}

#[derive(Debug)]
struct Substitution {
    from: RulePattern,
    /// As in Kafka, a mistake here shows only when the pattern matches.
    to: Result<String, String>,
    is_global: bool,
}

impl LocalRules {
    pub(super) fn parse(rules: &[String], default_realm: Option<String>) -> Result<LocalRules, String> {
        let rules = rules.iter().map(|text| Rule::parse(text)).collect::<Result<_, _>>()?;
        Ok(LocalRules { rules, default_realm })
    }

    /// The name by the first rule that applies. The error is for the log.
    pub(super) fn apply(&self, principal: &str) -> Result<String, String> {
        let parts = parts_of(principal).ok_or("the principal is not NAME@REALM or NAME/INSTANCE@REALM")?;
        for rule in &self.rules {
            let (name, case) = match rule {
                Rule::Default => (Some(parts[1].to_owned()).filter(|_| self.default_realm.as_deref() == Some(parts[0])), None),
                Rule::Rewrite(rewrite) => (rewrite.apply(&parts)?, rewrite.case),
            };
            let Some(name) = name else { continue };
            // Diverges: Kafka lets a user in whose name is empty.
            if name.is_empty() || name.contains(['/', '@']) {
                return Err(format!("the first rule that matches gives \"{name}\", but a name must not be empty or have / or @"));
            }
            return Ok(match case {
                Some('L') => name.to_lowercase(),
                Some(_) => name.to_uppercase(),
                None => name,
            });
        }
        Err(match &self.default_realm {
            Some(realm) => format!("no rule matches, and DEFAULT is only for the realm {realm}"),
            None => "no rule matches, and DEFAULT needs default_realm in krb5.conf".to_owned(),
        })
    }
}

/// The realm, then one or two components. A backslash would hide a separator, so that two principals could get one name.
fn parts_of(principal: &str) -> Option<Vec<&str>> {
    let (name, realm) = principal.split_once('@')?;
    let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
    (parts.len() <= 3 && !realm.contains(['/', '@']) && !principal.contains('\\')).then_some(parts)
}

impl Rule {
    fn parse(text: &str) -> Result<Rule, String> {
        if text == "DEFAULT" {
            return Ok(Rule::Default);
        }
        let wrong = || format!("expected DEFAULT or RULE:[COMPONENTS:FORMAT](PATTERN)s/FROM/TO/, without a comma inside, found {text:?}");
        let (components, rest) = text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(':')).ok_or_else(wrong)?;
        let components = components.parse::<u16>().ok().filter(|_| !components.starts_with('+')).ok_or_else(wrong)?.into();
        let (format, mut rest) = rest.split_once(']').ok_or_else(wrong)?;
        let mut rewrite = Rewrite { components, format: format.to_owned(), filter: None, substitution: None, case: None };
        if let Some(after) = rest.strip_prefix('(') {
            let pattern;
            (pattern, rest) = after.split_once(')').ok_or_else(wrong)?;
            rewrite.filter = Some(RulePattern::new(pattern)?);
        }
        if let Some(after) = rest.strip_prefix("s/") {
            let (from, after) = after.split_once('/').ok_or_else(wrong)?;
            let (to, after) = after.split_once('/').ok_or_else(wrong)?;
            let from = RulePattern::anywhere(from)?;
            let to = from.strict_replacement(to);
            rewrite.substitution = Some(Substitution { from, to, is_global: after.starts_with('g') });
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        rewrite.case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => None,
            letter @ ("L" | "U") => letter.chars().next(),
            _ => return Err(wrong()),
        };
        Ok(Rule::Rewrite(Box::new(rewrite)))
    }
}

impl Rewrite {
    /// `None` if the rule is not for this principal. After an error no later rule is tried.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, String> {
        if parts.len() - 1 != self.components {
            return Ok(None);
        }
        let formatted = self.formatted(parts).ok_or_else(|| format!("the format {} names a component that is not there", self.format))?;
        if let Some(filter) = &self.filter
            && filter.find_at(&formatted, 0, "")?.is_none()
        {
            return Ok(None);
        }
        match &self.substitution {
            Some(substitution) => substitution.apply(&formatted).map(Some),
            None => Ok(Some(formatted)),
        }
    }

    fn formatted(&self, parts: &[&str]) -> Option<String> {
        let mut pieces = self.format.split('$');
        let mut name = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (digits, text) = piece.split_at(piece.find(|c: char| !c.is_ascii_digit()).unwrap_or(piece.len()));
            name.extend([*parts.get(digits.parse::<usize>().ok()?)?, text]);
        }
        Some(name)
    }
}

impl Substitution {
    /// Unlike the regex crate, Java also replaces an empty match that follows another match.
    fn apply(&self, subject: &str) -> Result<String, String> {
        let mut name = String::new();
        let (mut copied, mut from) = (0, 0);
        while let Some((found, replacement)) = self.from.find_at(subject, from, self.to.as_deref().unwrap_or_default())? {
            self.to.as_ref()?;
            name.extend([&subject[copied..found.start], &replacement]);
            copied = found.end;
            let next = subject[copied..].chars().next();
            from = match (self.is_global, found.is_empty(), next) {
                (false, ..) | (true, true, None) => break,
                (true, true, Some(next)) => copied + next.len_utf8(),
                (true, false, _) => copied,
            };
        }
        Ok(name + &subject[copied..])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::config::value::parse_list;

    /// The first line has the principals. Each further one has rules, and for each principal its name or `!`; only `invalid` for bad rules.
    const KAFKA: &str = include_str!("../../../../tests/config/kafka-4.4-kerberos-names.tsv");

    fn rules(text: &str) -> Result<LocalRules, String> {
        LocalRules::parse(&parse_list(text), Some("EXAMPLE.COM".into()))
    }

    #[test]
    fn rules_give_the_same_names_as_in_kafka() {
        let mut rows = KAFKA.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let principals = rows.next().expect("a head").split_off(1);
        let mut named = 0;
        for row in rows {
            let (text, names) = (row[0], &row[1..]);
            let Ok(rules) = rules(text) else {
                assert_eq!(names, ["invalid"], "{text}");
                continue;
            };
            assert_eq!(names.len(), principals.len(), "Kafka refuses {text}");
            for (principal, name) in principals.iter().zip(names) {
                let expected = Some(*name).filter(|name| !["!", ""].contains(name));
                assert_eq!(rules.apply(principal).ok().as_deref(), expected, "{text} for {principal}");
                named += usize::from(expected.is_some());
            }
        }
        assert!(named > 300, "only {named} names were compared");
    }

    #[test]
    fn an_escaped_separator_gives_no_name() {
        let rules = rules("RULE:[2:$2],DEFAULT").expect("valid");
        assert!([r"a\/root@EXAMPLE.COM", r"root\@x@EXAMPLE.COM"].iter().all(|principal| rules.apply(principal).is_err()));
    }

    #[test]
    fn a_name_that_takes_too_many_steps_gets_none_from_a_later_rule_either() {
        let rules = rules(r"RULE:[1:$1]s/((?=a)a+)+b\1/x/,DEFAULT").expect("valid");
        assert_eq!(rules.apply("aba@EXAMPLE.COM").as_deref(), Ok("x"));
        assert!(rules.apply(&format!("{}@EXAMPLE.COM", "a".repeat(60))).is_err());
    }

    proptest! {
        #[test]
        fn no_rule_and_no_principal_panics(
            text in r"RULE:\[[12]:[$012ä@]{0,4}\](\([ä.*\\B]{0,3}\))?(s/[ä().*?^$\\bB]{0,5}/[$1{}ä\\]{0,3}/g?)?/?[LU]?",
            principal in "[aäö/]{0,5}@X",
        ) {
            if let Ok(Ok(name)) = rules(&text).map(|rules| rules.apply(&principal)) {
                prop_assert!(!name.is_empty() && !name.contains(['/', '@']));
            }
        }
    }
}
