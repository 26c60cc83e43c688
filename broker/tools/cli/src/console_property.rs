//! `--property` of Kafka's console tools, translated to options and formats of `produce` and `consume`.

use crate::template::{Coding, Field, Piece};

/// How `produce` reads lines, from properties such as `parse.key=true` and `key.separator=:`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReaderProperties {
    pub(crate) key_delimiter: Option<Vec<u8>>,
    pub(crate) keyless: bool,
    pub(crate) null: Option<Vec<u8>>,
}

fn pairs(properties: &[String]) -> impl Iterator<Item = Result<(&str, &str), String>> {
    properties.iter().map(|p| p.split_once('=').ok_or_else(|| format!("--property {p}: write NAME=VALUE")))
}

/// Reads the properties given to `produce`.
pub(crate) fn reader(properties: &[String]) -> Result<ReaderProperties, String> {
    let (mut keyed, mut separator, mut read) = (false, "\t", ReaderProperties::default());
    for pair in pairs(properties) {
        match pair? {
            ("parse.key", value) => keyed = value == "true",
            ("key.separator", value) => separator = value,
            ("ignore.error", value) => read.keyless = value == "true",
            ("null.marker", value) => read.null = Some(value.into()),
            (name, _) => {
                return Err(format!(
                    "--property {name} is not supported; describe the input with a format, such as -f '%h|%k|%v\\n' for headers, key and value"
                ));
            }
        }
    }
    read.key_delimiter = keyed.then(|| separator.into());
    Ok(read)
}

/// The format that `consume` prints with, and the text for null.
pub(crate) fn formatter(properties: &[String]) -> Result<(Vec<Piece>, Vec<u8>), String> {
    let (mut partition, mut offset, mut key, mut value) = (false, false, false, true);
    let (mut separator, mut end, mut null) = ("\t", "\n", "null");
    for pair in pairs(properties) {
        match pair? {
            ("print.partition", text) => partition = text == "true",
            ("print.offset", text) => offset = text == "true",
            ("print.key", text) => key = text == "true",
            ("print.value", text) => value = text == "true",
            ("key.separator", text) => separator = text,
            ("line.separator", text) => end = text,
            ("null.literal", text) => null = text,
            (name, _) => {
                return Err(format!(
                    "--property {name} is not supported; describe the output with a format, such as -f '%T %h %k %v\\n' for timestamp, headers, key and value"
                ));
            }
        }
    }
    let plain = |field| Piece::Field(field, Coding::Plain);
    let literal = |text: &str| Piece::Literal(text.into());
    let mut pieces = Vec::new();
    for (wanted, field) in [
        (partition, vec![literal("Partition:"), plain(Field::Partition)]),
        (offset, vec![literal("Offset:"), plain(Field::Offset)]),
        (key, vec![plain(Field::Key)]),
        (value, vec![plain(Field::Value)]),
    ] {
        if wanted {
            if !pieces.is_empty() {
                pieces.push(literal(separator));
            }
            pieces.extend(field);
        }
    }
    pieces.push(literal(end));
    Ok((pieces, null.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|t| t.to_string()).collect()
    }

    #[test]
    fn properties_say_what_options_say() {
        let read = reader(&all(&["parse.key=true", "key.separator=:", "ignore.error=true"])).expect("known");
        assert_eq!(read, ReaderProperties { key_delimiter: Some(b":".to_vec()), keyless: true, null: None });
        assert_eq!(reader(&all(&["key.separator=:"])).expect("known").key_delimiter, None, "without parse.key it says nothing");
        let plain = |field| Piece::Field(field, Coding::Plain);
        let literal = |text: &str| Piece::Literal(text.into());
        let (pieces, null) = formatter(&all(&["print.key=true", "key.separator==", "print.offset=true"])).expect("known");
        assert_eq!(
            (pieces, null.as_slice()),
            (
                vec![
                    literal("Offset:"),
                    plain(Field::Offset),
                    literal("="),
                    plain(Field::Key),
                    literal("="),
                    plain(Field::Value),
                    literal("\n")
                ],
                &b"null"[..]
            )
        );
    }

    #[test]
    fn others_name_the_format_that_says_the_same() {
        assert!(reader(&all(&["parse.headers=true"])).is_err_and(|e| e.contains("-f '%h|%k|%v\\n'")));
        assert!(formatter(&all(&["print.timestamp=true"])).is_err_and(|e| e.contains("%T")));
        assert!(formatter(&all(&["print.key"])).is_err_and(|e| e.contains("NAME=VALUE")));
    }
}
