//! `Line`: a `coreline` command, as words to run and as text for a shell. What a user has typed can never become an option. Pure.

use coreline_text::visible::steers;

#[derive(Clone, Default)]
pub(crate) struct Line {
    command: &'static str,
    names: Vec<String>,
    options: Vec<String>,
    /// Its standard input, which is not shown.
    pub(crate) input: Vec<u8>,
    /// The command that gives that input in a shell.
    pub(crate) fed_by: Option<String>,
}

impl Line {
    pub(crate) fn new(command: &'static str) -> Line {
        Line { command, ..Line::default() }
    }

    /// Adds an argument that is no option.
    pub(crate) fn name(mut self, name: &str) -> Line {
        self.names.push(name.to_owned());
        self
    }

    pub(crate) fn flag(mut self, option: &'static str, is_set: bool) -> Line {
        self.options.extend(is_set.then(|| format!("--{option}")));
        self
    }

    /// Adds an option unless its value is empty.
    pub(crate) fn option(self, option: &'static str, value: &str) -> Line {
        if value.is_empty() { self } else { self.value(option, value) }
    }

    pub(crate) fn value(mut self, option: &'static str, value: &str) -> Line {
        match value.starts_with('-') {
            true => self.options.push(format!("--{option}={value}")),
            false => self.options.extend([format!("--{option}"), value.to_owned()]),
        }
        self
    }

    /// The time that an option gives as a position.
    pub(crate) fn time(&self) -> Option<&str> {
        self.options.windows(2).find(|pair| ["--to", "--offset"].contains(&&*pair[0])).and_then(|pair| pair[1].strip_prefix('@'))
    }

    /// The same command with a file of offsets in place of all its options.
    pub(crate) fn with_offsets(self, lines: &[&str]) -> Line {
        let fed_by = Some(lines.iter().fold(r"printf '%s\n'".to_owned(), |words, line| words + " " + &quoted(line)));
        Line { options: Vec::new(), input: lines.join("\n").into_bytes(), fed_by, ..self }.value("from-file", "-")
    }

    pub(crate) fn words(&self) -> Vec<String> {
        let command: Vec<String> = self.command.split(' ').map(str::to_owned).collect();
        match self.names.iter().any(|name| name.starts_with('-')) {
            true => [&command[..], &self.options, &["--".to_owned()], &self.names].concat(),
            false => [&command[..], &self.names, &self.options].concat(),
        }
    }

    pub(crate) fn shown(&self) -> String {
        let own = self.words().iter().fold("coreline".to_owned(), |line, word| line + " " + &quoted(word));
        if let Some(source) = &self.fed_by { format!("{source} | {own}") } else { own }
    }
}

/// A word for bash. Nothing in it is invisible, because names come from clients and the line is pasted into terminals.
pub(crate) fn quoted(word: &str) -> String {
    match () {
        () if word.contains(steers) => format!("$'{}'", word.as_bytes().escape_ascii()),
        () if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "._-:@=,+/".contains(c)) => word.to_owned(),
        () => coreline_text::visible::quoted(word),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_user_types_stays_a_value() {
        let line = Line::new("group reset").name("--export").option("to", "-5").option("topic", "");
        assert_eq!(line.words(), ["group", "reset", "--to=-5", "--", "--export"]);
        let line = Line::new("produce").name("t").value("value", "").option("key", "it's $HOME").option("header", "a='\n");
        assert_eq!(line.shown(), r"coreline produce t --value '' --key 'it'\''s $HOME' --header $'a=\'\n'");
    }
}
