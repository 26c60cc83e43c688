//! Whether one Protobuf file can read the records of another, by the rules of the language guide on updating a message.
//!
//! Messages are matched by name, also those of imports that fields use, and fields by number. Enums are integers on the wire.
//! The type of a field may move to another package or file, because no record has its name.

use std::collections::BTreeSet;

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::all_messages;
use super::relax::declared;
use crate::job::Difference;

pub(super) fn differences(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<Difference> {
    let mut comparison = Comparison { found: Vec::new(), seen: BTreeSet::new(), due: Vec::new() };
    if reader.package_name() != writer.package_name() {
        let (read, written) = (reader.package_name(), writer.package_name());
        comparison.report(
            "PACKAGE_CHANGED",
            "#/",
            &format!("the package is '{read}' in the {{reader}} schema, but '{written}' in the {{writer}}"),
        );
        return comparison.found;
    }
    for written in all_messages(writer) {
        // It may have moved to an import.
        match reader.parent_pool().get_message_by_name(written.full_name()) {
            Some(read) => comparison.queue(read, written),
            None => {
                comparison.report("MESSAGE_REMOVED", &path_of(&written), "the {reader} schema lacks this message of the {writer} schema")
            }
        }
    }
    while let Some((read, written)) = comparison.due.pop() {
        comparison.fields(&read, &written);
        comparison.oneofs(&read, &written);
    }
    comparison.found.sort_by(|a, b| a.path.cmp(&b.path));
    comparison.found
}

struct Comparison {
    found: Vec<Difference>,
    /// The full names of the pairs that were queued.
    seen: BTreeSet<(String, String)>,
    due: Vec<(MessageDescriptor, MessageDescriptor)>,
}

impl Comparison {
    fn queue(&mut self, read: MessageDescriptor, written: MessageDescriptor) {
        if self.seen.insert((read.full_name().to_string(), written.full_name().to_string())) {
            self.due.push((read, written));
        }
    }

    fn fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let path = |field: &FieldDescriptor| format!("{}/{}", path_of(reader), field.number());
        for read in reader.fields() {
            let written = writer.get_field(read.number());
            if read.is_required() && !written.as_ref().is_some_and(FieldDescriptor::is_required) {
                let what = format!("the field '{}' is required in the {{reader}} schema, but not in the {{writer}}", declared(read.name()));
                self.report("REQUIRED_FIELD_ADDED", &path(&read), &what);
            }
            if let Some(written) = written {
                self.field(&read, &written, &path(&read));
            }
        }
        for written in writer.fields().filter(|written| reader.get_field(written.number()).is_none()) {
            let name = declared(written.name());
            if written.is_required() {
                let what = format!("the {{reader}} schema lacks the required field '{name}' of the {{writer}} schema");
                self.report("REQUIRED_FIELD_REMOVED", &path(&written), &what);
            }
            // The reader could not tell this choice from none.
            if let Some(oneof) = oneof_of(&written).filter(|oneof| reader.oneofs().any(|kept| kept.name() == oneof.name())) {
                let what =
                    format!("the {{reader}} schema lacks the field '{name}' of the oneof '{}' of the {{writer}} schema", oneof.name());
                self.report("ONEOF_FIELD_REMOVED", &path(&written), &what);
            }
        }
    }

    fn field(&mut self, read: &FieldDescriptor, written: &FieldDescriptor, path: &str) {
        let changed = || {
            let (name, read, written) = (declared(read.name()), describe(read), describe(written));
            format!("the field '{name}' is {read} in the {{reader}} schema, but {written} in the {{writer}}")
        };
        match (read.kind(), written.kind()) {
            _ if read.is_group() != written.is_group() => self.report("FIELD_KIND_CHANGED", path, &changed()),
            // The name of a map's entry follows that of its field, which may change.
            (Kind::Message(a), Kind::Message(b)) if is_same_type(&a, &b) || a.is_map_entry() && b.is_map_entry() => self.queue(a, b),
            (Kind::Message(_), Kind::Message(_)) => self.report("FIELD_NAMED_TYPE_CHANGED", path, &changed()),
            (Kind::Message(_), _) | (_, Kind::Message(_)) => self.report("FIELD_KIND_CHANGED", path, &changed()),
            (a, b) if encoding(&a) != encoding(&b) => self.report("FIELD_SCALAR_KIND_CHANGED", path, &changed()),
            (Kind::String | Kind::Bytes, _) => {}
            // A list of numbers may be packed, which a single field cannot read.
            _ if written.is_list() && !read.is_list() => self.report("FIELD_NUMERIC_LABEL_CHANGED", path, &changed()),
            _ => {}
        }
    }

    /// A oneof keeps only the last of its fields, so the writer must never set two of them.
    fn oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for oneof in reader.oneofs() {
            let written: Vec<FieldDescriptor> = oneof.fields().filter_map(|field| writer.get_field(field.number())).collect();
            let homes: Vec<Option<OneofDescriptor>> = written.iter().map(oneof_of).collect();
            if written.len() < 2 || homes.iter().all(|home| home.is_some() && *home == homes[0]) {
                continue;
            }
            let was_there = homes.iter().flatten().filter(|home| home.name() == oneof.name()).count();
            let kind = if written.len() - was_there > 1 { "MULTIPLE_FIELDS_MOVED_TO_ONEOF" } else { "FIELD_MOVED_TO_EXISTING_ONEOF" };
            let names = written.iter().map(|field| declared(field.name())).collect::<Vec<_>>().join(", ");
            let what = format!("the fields {names} are in one oneof in the {{reader}} schema, but the {{writer}} can set several of them");
            self.report(kind, &format!("{}/{}", path_of(reader), oneof.name()), &what);
        }
    }

    fn report(&mut self, kind: &'static str, path: &str, what: &str) {
        self.found.push(Difference { kind, path: path.to_string(), reason: format!("At path '{path}', {what}") });
    }
}

fn is_same_type(a: &MessageDescriptor, b: &MessageDescriptor) -> bool {
    path_of(a) == path_of(b) || a.name() == b.name() && a.parent_file().name() != b.parent_file().name()
}

fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}

/// Scalar types of one encoding read each other.
fn encoding(kind: &Kind) -> &'static str {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => "varint",
        Kind::Sint32 | Kind::Sint64 => "zigzag",
        Kind::Fixed32 | Kind::Sfixed32 => "fixed32",
        Kind::Fixed64 | Kind::Sfixed64 => "fixed64",
        Kind::Float => "float",
        Kind::Double => "double",
        Kind::String | Kind::Bytes => "bytes",
        Kind::Message(_) => "message",
    }
}

fn describe(field: &FieldDescriptor) -> String {
    let label = if field.is_list() { "repeated " } else { "" };
    match field.kind() {
        Kind::Message(_) if field.is_map() => "a map".to_string(),
        Kind::Message(of) => format!("{label}{}", of.full_name()),
        Kind::Enum(of) => format!("{label}{}", of.full_name()),
        scalar => format!("{label}{scalar:?}"),
    }
}

fn path_of(message: &MessageDescriptor) -> String {
    let name = message.full_name().strip_prefix(message.package_name()).unwrap_or(message.full_name());
    format!("#/{}", name.trim_start_matches('.').replace('.', "/"))
}
