//! Translates the options of Kafka's own tools: `coreline topic --create --topic t --partitions 3` becomes
//! `coreline topic create t --partitions 3`. Arguments without such options are not changed.

use std::ffi::OsString;

/// Translates a command line.
pub fn translate(args: Vec<OsString>) -> Vec<OsString> {
    let words: Option<Vec<String>> = args.iter().map(|a| a.to_str().map(str::to_string)).collect();
    let Some((program, command, rest)) = words.as_deref().and_then(|words| match words {
        [program, command, rest @ ..] => Some((program, command.as_str(), rest)),
        _ => None,
    }) else {
        return args;
    };
    let mut words = Words(rest.to_vec());
    let path = match command {
        "topic" => topic(&mut words),
        "group" => group(&mut words),
        "config" => config(&mut words),
        _ => None,
    };
    match path {
        None => args,
        Some(path) => [program.clone()].into_iter().chain(path.into_iter().map(String::from)).chain(words.0).map(OsString::from).collect(),
    }
}

/// Arguments after the command.
struct Words(Vec<String>);

impl Words {
    /// Removes a flag; true if it was there.
    fn flag(&mut self, name: &str) -> bool {
        let at = self.0.iter().position(|word| word == name);
        at.map(|at| self.0.remove(at)).is_some()
    }

    /// Removes all occurrences of an option and returns their values.
    fn values(&mut self, name: &str) -> Vec<String> {
        let mut values = Vec::new();
        while let Some(at) =
            self.0.iter().position(|word| word.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('=')))
        {
            let word = self.0.remove(at);
            match word.split_once('=') {
                Some((_, value)) => values.push(value.to_string()),
                None if at < self.0.len() => values.push(self.0.remove(at)),
                // The parser reports the missing value.
                None => {
                    self.0.push(word);
                    break;
                }
            }
        }
        values
    }

    /// Renames an option and adds a prefix to its value.
    fn rename(&mut self, from: &str, to: &str, before: &str) -> bool {
        let values = self.values(from);
        let any = !values.is_empty();
        self.0.extend(values.into_iter().map(|value| format!("{to}={before}{value}")));
        any
    }

    /// Replaces a flag with an option and a value.
    fn replace(&mut self, flag: &str, by: &[&str]) -> bool {
        let found = self.flag(flag);
        if found {
            self.0.extend(by.iter().map(|word| word.to_string()));
        }
        found
    }

    /// The verb for flags such as Kafka's `--list`.
    fn verb(&mut self, verbs: &[(&str, &'static str)]) -> Option<&'static str> {
        verbs.iter().find(|(flag, _)| self.flag(flag)).map(|(_, verb)| *verb)
    }
}

type Path = Option<Vec<&'static str>>;

fn topic(words: &mut Words) -> Path {
    let verbs = [("--list", "list"), ("--create", "create"), ("--describe", "describe"), ("--delete", "delete"), ("--alter", "alter")];
    let verb = words.verb(&verbs);
    let names = words.values("--topic");
    if verb.is_none() && names.is_empty() {
        return None;
    }
    words.flag("--exclude-internal");
    let unwell = ["--under-replicated-partitions", "--unavailable-partitions", "--under-min-isr-partitions", "--at-min-isr-partitions"];
    if verb == Some("describe") && unwell.iter().any(|flag| words.flag(flag)) {
        return Some(vec!["cluster", "health"]);
    }
    let verb = match verb {
        Some("alter") if words.rename("--partitions", "--to", "") => Some("add-partitions"),
        Some("describe") if names.is_empty() => {
            words.0.push("*".into());
            verb
        }
        verb => verb,
    };
    // Kafka treats topic names as regular expressions. A name that contains only dots is most likely a plain name.
    let open = names.iter().any(|name| name.contains(['*', '+', '?', '|', '(', '[', '^', '$', '\\']));
    if open && matches!(verb, Some("list" | "describe" | "delete")) {
        words.0.push("--regex".into());
    }
    words.0.extend(names);
    Some([Some("topic"), verb].into_iter().flatten().collect())
}

fn group(words: &mut Words) -> Path {
    let before = words.0.len();
    let verbs = [
        ("--list", "list"),
        ("--describe", "describe"),
        ("--reset-offsets", "reset"),
        ("--delete-offsets", "delete-offsets"),
        ("--delete", "delete"),
    ];
    let verb = words.verb(&verbs);
    let groups = words.values("--group");
    let renamed = [
        words.rename("--to-offset", "--to", ""),
        words.rename("--to-datetime", "--to", "@"),
        words.rename("--by-duration", "--to", "@-"),
        words.rename("--shift-by", "--shift", ""),
        words.replace("--to-earliest", &["--to", "earliest"]),
        words.replace("--to-latest", &["--to", "end"]),
        words.replace("--to-current", &["--shift", "0"]),
        words.flag("--all-topics"),
    ];
    if verb.is_none() && groups.is_empty() && !renamed.contains(&true) && words.0.len() == before {
        return None;
    }
    let path = match verb {
        Some("describe") => {
            ["--offsets", "--state", "--verbose"].iter().for_each(|flag| _ = words.flag(flag));
            vec!["group", if words.flag("--members") { "members" } else { "describe" }]
        }
        Some("delete") => {
            words.replace("--all-groups", &["*"]);
            vec!["group", "delete"]
        }
        Some("delete-offsets") => {
            // The group comes first.
            let topics = words.values("--topic");
            words.0.extend(groups);
            words.0.extend(topics);
            return Some(vec!["offsets", "delete"]);
        }
        Some("list") => {
            // Without other flags it selects the default output.
            if words.0.last().is_some_and(|word| word == "--state") {
                words.0.pop();
            }
            vec!["group", "list"]
        }
        Some(verb) => vec!["group", verb],
        None => vec!["group"],
    };
    words.0.extend(groups);
    Some(path)
}

fn config(words: &mut Words) -> Path {
    let kinds = words.values("--entity-type");
    if kinds.is_empty() {
        return None;
    }
    let mut names = words.values("--entity-name").into_iter();
    let defaults = words.flag("--entity-default");
    let (added, deleted) = (words.values("--add-config"), words.values("--delete-config"));
    words.flag("--describe");
    words.flag("--alter");
    let verb = match (added.is_empty(), deleted.is_empty()) {
        (true, true) => "list",
        (false, _) => "set",
        (true, false) => "unset",
    };
    let quota = |kind: &str| match kind {
        "users" => Some("--user"),
        "clients" => Some("--client-id"),
        "ips" => Some("--ip"),
        _ => None,
    };
    let of_quota = kinds.iter().any(|kind| quota(kind).is_some());
    for kind in &kinds {
        match (quota(kind), names.next()) {
            (Some(option), Some(name)) => words.0.push(format!("{option}={name}")),
            (Some(option), None) if defaults => words.0.push(format!("{option}-default")),
            (Some(_), None) => {}
            (None, name) => {
                words.0.push(kind.clone());
                let all = (defaults || (verb != "list" && kind == "brokers")).then(|| "all".to_string());
                words.0.extend(name.or(all));
            }
        }
    }
    words.0.extend(added.iter().flat_map(|list| settings(list)));
    // Setting and deleting in one command is not supported; the parser rejects the remaining `--delete-config`.
    match verb {
        "set" => words.0.extend(deleted.iter().map(|list| format!("--delete-config={list}"))),
        _ => words.0.extend(deleted.iter().flat_map(|list| settings(list))),
    }
    Some(vec![if of_quota { "quota" } else { "config" }, verb])
}

/// Splits `a=1,b=[x,y],c=2`; commas in brackets do not separate settings.
fn settings(list: &str) -> Vec<String> {
    let mut depth = 0;
    let each = list.split(|c| {
        depth += i32::from(c == '[') - i32::from(c == ']');
        c == ',' && depth == 0
    });
    each.map(|setting| setting.replacen("=[", "=", 1).trim_end_matches(']').to_string()).filter(|setting| !setting.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(line: &str) -> String {
        let out = translate(format!("coreline {line}").split(' ').map(OsString::from).collect());
        let out: Vec<String> = out.into_iter().map(|word| word.into_string().expect("text")).collect();
        out[1..].join(" ")
    }

    #[test]
    fn kafkas_words_are_understood() {
        for (kafka, ours) in [
            ("topic --list --bootstrap-server h:1", "topic list --bootstrap-server h:1"),
            ("topic --create --topic t --partitions 3 --replication-factor 1", "topic create --partitions 3 --replication-factor 1 t"),
            ("topic --describe --topic=a.b --topic c", "topic describe a.b c"),
            ("topic --describe", "topic describe *"),
            ("topic --describe --under-replicated-partitions", "cluster health"),
            ("topic --delete --topic a.*|b", "topic delete --regex a.*|b"),
            ("topic --alter --topic t --partitions 6", "topic add-partitions --to=6 t"),
            ("topic create --topic t", "topic create t"),
            ("group --list", "group list"),
            ("group --list --state", "group list"),
            ("group --describe --group g --offsets", "group describe g"),
            ("group --describe --all-groups", "group describe --all-groups"),
            ("group --describe --group g --members --verbose", "group members g"),
            ("group --delete --group g --group h", "group delete g h"),
            ("group --reset-offsets --group g --topic t:0 --to-earliest --execute", "group reset --topic t:0 --execute --to earliest g"),
            ("group --reset-offsets --group g --all-topics --by-duration PT1H", "group reset --to=@-PT1H g"),
            ("group --reset-offsets --group g --all-topics --shift-by -5 --dry-run", "group reset --dry-run --shift=-5 g"),
            ("group reset g --to-latest", "group reset g --to end"),
            ("group --delete-offsets --group g --topic t", "offsets delete g t"),
            ("config --describe --entity-type topics --entity-name t --all", "config list --all topics t"),
            ("config --alter --entity-type topics --entity-name t --add-config a=1,b=[x,y]", "config set topics t a=1 b=x,y"),
            ("config --alter --entity-type brokers --entity-default --delete-config a,b", "config unset brokers all a b"),
            (
                "config --alter --entity-type clients --entity-name c --add-config producer_byte_rate=1",
                "quota set --client-id=c producer_byte_rate=1",
            ),
        ] {
            assert_eq!(said(kafka), ours, "{kafka}");
        }
    }

    #[test]
    fn other_lines_stay_as_they_are() {
        for line in [
            "topic create t -p 3",
            "group reset g -o earliest --topic t:0",
            "group list --state stable",
            "cluster logdirs --topic t",
            "config --set a=b",
            "config list topic t",
            "serve --config x",
            "offsets get -g g",
            "topic create t --topic",
        ] {
            assert_eq!(said(line), line);
        }
    }
}
