//! Puts the advice of a command into the words of its form, which has fields instead of options. Pure.

/// Advice that is of use only to a script.
const FOR_SCRIPTS: [&str; 2] = ["add --if-not-exists to keep it, or ", ", or add --if-exists"];

/// `fields` are options with their labels. Whole commands, which stand between backticks, stay as they are.
pub(crate) fn for_form(note: &str, fields: &[(&str, &str)]) -> String {
    let note = FOR_SCRIPTS
        .iter()
        .fold(note.replace("add --as NAME", "use --as").replace("--as NAME", "--as"), |note, advice| note.replace(advice, ""));
    let mut foreign = Vec::new();
    let mut reworded = |word: &str| {
        let option = word.trim_end_matches([',', ';', '.', ' ', '\n']);
        let Some(name) = option.strip_prefix("--").filter(|name| name.starts_with(char::is_alphabetic)) else { return word.to_owned() };
        let shown = fields.iter().find(|field| field.0 == name).map(|(_, label)| format!("“{label}”")).unwrap_or_else(|| {
            foreign.push(format!("`{option}`"));
            format!("`{option}`")
        });
        shown + &word[option.len()..]
    };
    let of_part = |(place, part): (usize, &str)| match place % 2 {
        0 => part.split_inclusive([' ', '\n']).map(&mut reworded).collect::<String>(),
        _ => part.to_owned(),
    };
    let text = Vec::from_iter(note.split('`').enumerate().map(of_part)).join("`");
    match foreign.is_empty() {
        true => text,
        false => format!("{}. Only the command in a terminal has {}.", text.trim_end_matches('.'), foreign.join(", ")),
    }
}
