//! The indexes by which a record names its message.
//!
//! Java counts what the served text declares with `message`. So `map<..>` has no index, and an entry that is spelled out has one.

use std::collections::BTreeSet;

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{FileDescriptor, MessageDescriptor};

use super::all_messages;

/// Which messages have an index.
#[derive(Clone, Copy)]
pub(super) enum Counting {
    /// Those that the text declares with `message`.
    Declared,
    /// Also those of maps and groups, as in the descriptor that `protoc` makes of the text.
    Compiled,
    /// Neither those of maps nor of groups, however they are spelled. Java counts so when it normalizes.
    Bare,
}

#[derive(Clone, Default)]
pub(super) struct Numbering {
    /// The full names of the messages that a `map` or a `group` declares, in all files.
    implicit: BTreeSet<String>,
}

impl Numbering {
    /// Takes a file as it was parsed from text.
    pub(super) fn add(&mut self, file: &FileDescriptorProto) {
        self.add_scope(file.package(), &file.message_type, file.extension.iter().collect());
    }

    fn add_scope(&mut self, scope: &str, messages: &[DescriptorProto], fields: Vec<&FieldDescriptorProto>) {
        let groups: BTreeSet<&str> = fields.iter().filter(|field| field.r#type() == Type::Group).map(|field| field.type_name()).collect();
        for message in messages {
            let full_name = if scope.is_empty() { message.name().to_string() } else { format!("{scope}.{}", message.name()) };
            self.add_scope(&full_name, &message.nested_type, message.field.iter().chain(&message.extension).collect());
            // The option of an entry that is spelled out is not interpreted yet.
            if groups.contains(message.name()) || message.options.as_ref().is_some_and(|options| options.map_entry()) {
                self.implicit.insert(full_name);
            }
        }
    }

    pub(super) fn is_implicit(&self, full_name: &str) -> bool {
        self.implicit.contains(full_name)
    }

    fn counts(&self, message: &MessageDescriptor, counting: Counting) -> bool {
        match counting {
            Counting::Declared => !self.is_implicit(message.full_name()),
            Counting::Compiled => true,
            Counting::Bare => !self.is_implicit(message.full_name()) && !message.is_map_entry(),
        }
    }

    /// No record is the entry of a map.
    pub(super) fn message_at(&self, file: &FileDescriptor, indexes: &[u32], counting: Counting) -> Option<MessageDescriptor> {
        let counts = |message: &MessageDescriptor| self.counts(message, counting);
        let (first, nested) = indexes.split_first()?;
        let outermost = file.messages().filter(counts).nth(*first as usize)?;
        let found = nested.iter().try_fold(outermost, |outer, index| outer.child_messages().filter(counts).nth(*index as usize));
        found.filter(|found| !found.is_map_entry())
    }

    pub(super) fn indexes_of(&self, message: &MessageDescriptor, counting: Counting) -> Option<Vec<u32>> {
        let counts = |message: &MessageDescriptor| self.counts(message, counting);
        let is_it = |sibling: MessageDescriptor| sibling == *message;
        let (mut indexes, index) = match message.parent_message() {
            Some(outer) => (self.indexes_of(&outer, counting)?, outer.child_messages().filter(counts).position(is_it)?),
            None => (Vec::new(), message.parent_file().messages().filter(counts).position(is_it)?),
        };
        indexes.push(index as u32);
        Some(indexes)
    }

    /// The messages that records can be, each with its index, as a text to compare.
    pub(super) fn listed(&self, file: &FileDescriptor, counting: Counting) -> String {
        let is_record = |message: &MessageDescriptor| self.counts(message, Counting::Bare);
        let list = |siblings: Vec<MessageDescriptor>| {
            let numbered = siblings.into_iter().filter(|message| self.counts(message, counting)).enumerate();
            numbered.filter(|(_, message)| is_record(message)).map(|(index, message)| format!("{}={index};", message.full_name())).collect()
        };
        let scopes = all_messages(file).into_iter().filter(is_record).map(|outer| outer.child_messages().collect());
        std::iter::once(file.messages().collect()).chain(scopes).map::<String, _>(list).collect()
    }
}
