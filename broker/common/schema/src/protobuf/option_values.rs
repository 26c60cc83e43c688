//! The options of a Protobuf file in one spelling, found without their definitions. Only for comparing files.
//!
//! `(a).b = 1, (a).c = [2]` is `(a) = { c: 2.0 b: 0x1 }`.

use std::collections::BTreeMap;
use std::iter::Peekable;

use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};

use super::options::lists;
use super::print::option_value;
use super::repair::respelled;
use super::tokens::{quoted, significant, unquoted};
use crate::json::number::Exact;

pub(super) fn in_one_spelling(mut file: FileDescriptorProto) -> FileDescriptorProto {
    for list in lists(&mut file) {
        let mut tree = Tree::default();
        for option in list.iter() {
            let name = |part: &NamePart| format!("{}{}", if part.is_extension { "[" } else { "" }, part.name_part.trim_start_matches('.'));
            let Some((last, outer)) = option.name.split_last() else { continue };
            let inner = outer.iter().fold(&mut tree, |tree, part| tree.inside(name(part)));
            let text = respelled(&format!("= {}", option_value(option)));
            inner.read_value(name(last), &mut significant(&text[2..]).peekable());
        }
        let option = |(name_part, values): (&String, &Vec<Tree>)| UninterpretedOption {
            name: vec![NamePart { name_part: name_part.clone(), is_extension: false }],
            identifier_value: Some(joined(values)),
            ..UninterpretedOption::default()
        };
        *list = tree.members.iter().map(option).collect();
    }
    file
}

/// A scalar, or a message. The name of an extension begins with `[`.
#[derive(Default)]
struct Tree {
    scalar: Option<String>,
    members: BTreeMap<String, Vec<Tree>>,
}

impl Tree {
    /// The message that a dotted name goes through.
    fn inside(&mut self, name: String) -> &mut Tree {
        let values = self.members.entry(name).or_default();
        values.resize_with(values.len().max(1), Tree::default);
        let last = values.len() - 1;
        &mut values[last]
    }

    fn read_value<'a>(&mut self, name: String, tokens: &mut Peekable<impl Iterator<Item = &'a str>>) {
        let mut value = Tree::default();
        match tokens.next() {
            None => return,
            Some("[") => {
                while tokens.peek().is_some() && tokens.next_if_eq(&"]").is_none() {
                    self.read_value(name.clone(), tokens);
                    tokens.next_if_eq(&",");
                }
                return;
            }
            Some("{" | "<") => value.read_members(tokens),
            Some(first) if first.starts_with('"') => {
                let more = std::iter::from_fn(|| tokens.next_if(|token| token.starts_with('"')));
                value.scalar = Some(text_of(std::iter::once(first).chain(more).flat_map(unquoted).collect()));
            }
            Some(word) => value.scalar = Some(Exact::parse(word).map_or_else(|| word.to_string(), |number| number.to_string())),
        }
        self.members.entry(name).or_default().push(value);
    }

    fn read_members<'a>(&mut self, tokens: &mut Peekable<impl Iterator<Item = &'a str>>) {
        while let Some(token) = tokens.next() {
            let name = match token {
                "}" | ">" => return,
                "," | ";" => continue,
                "[" => std::iter::once(token).chain(tokens.by_ref().take_while(|token| *token != "]")).collect(),
                _ => token.to_string(),
            };
            tokens.next_if_eq(&":");
            self.read_value(name, tokens);
        }
    }
}

fn joined(values: &[Tree]) -> String {
    let one = |tree: &Tree| {
        let members = tree.members.iter().map(|(name, values)| format!("{name}: {};", joined(values)));
        tree.scalar.clone().unwrap_or_else(|| format!("{{{}}}", members.collect::<String>()))
    };
    Vec::from_iter(values.iter().map(one)).join(",")
}

/// Java reads each escaped byte as a letter, and prints that letter.
fn text_of(bytes: Vec<u8>) -> String {
    let narrowed = |text: &str| text.chars().map(|c| u8::try_from(c).ok()).collect::<Option<Vec<u8>>>();
    let text = String::from_utf8(bytes).unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect());
    quoted(narrowed(&text).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(text).as_bytes())
}
