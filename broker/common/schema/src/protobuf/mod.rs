//! A Protobuf schema: one file, given as text or as a descriptor in base64, compiled together with its imports.

mod built_in;
mod evolution;
mod from_json;
mod numbering;
mod option_values;
mod options;
mod print;
mod record;
mod relax;
pub(crate) mod repair;
mod strings;
mod to_json;
mod tokens;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorError, DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::job::{Difference, Reference, Schema};
use numbering::{Counting, Numbering};
use print::{Entries, Layout};

pub(crate) struct Protobuf {
    file: FileDescriptor,
    /// The file whose messages records are. It is another one if this only imports that publicly.
    messages: FileDescriptor,
    forms: Forms,
    numbering: Numbering,
    /// See [`repair::has_two_numberings`].
    pub(crate) has_two_numberings: bool,
}

/// A file beside its compiled form.
struct Forms {
    /// With type names and options as the author wrote them.
    written: FileDescriptorProto,
    /// With full type names, and options in one spelling.
    resolved: FileDescriptorProto,
    /// Its text, if it came as a descriptor.
    printed: Option<String>,
    /// Whether the compiled form has been through [`relax::relaxed`].
    is_relaxed: bool,
}

pub(crate) fn is_built_in(path: &str) -> bool {
    GoogleFileResolver::new().open_file(path).is_ok() || built_in::text(path).is_some()
}

pub(crate) fn begins_like_file(text: &str) -> bool {
    let first = tokens::significant(text.trim_start_matches('\u{feff}')).next();
    matches!(first, Some("syntax" | "edition" | "package" | "import" | "option" | "message" | "enum" | "service" | "extend"))
}

impl Protobuf {
    pub(crate) fn parse(schema: &Schema) -> Result<Protobuf, String> {
        let mut compiler = Compiler {
            pool: DescriptorPool::new(),
            references: &schema.references,
            importing: Vec::new(),
            numbering: Numbering::default(),
        };
        let forms = compiler.add(FILE_NAME, &schema.text)?;
        let file = compiler.file(FILE_NAME)?;
        let messages = std::iter::successors(Some(file.clone()), wrapped_by).last().unwrap_or_else(|| file.clone());
        Ok(Protobuf { file, messages, forms, numbering: compiler.numbering, has_two_numberings: repair::has_two_numberings(&schema.text) })
    }

    /// The text of a schema that came as a descriptor.
    pub(crate) fn printed(&self) -> Option<&str> {
        self.forms.printed.as_deref()
    }

    pub(crate) fn normalized_text(&self) -> String {
        // Java leaves out the entries of maps when it normalizes. The clients that send descriptors count them all the same.
        let entries = if self.forms.printed.is_some() { Entries::Counted } else { Entries::Last };
        repair::respelled(&print::print(&self.forms.resolved, Layout::Normalized, entries))
    }

    /// The texts of the two fingerprints. They are those of release 4f4e90a, unless clients can differ on the index of a message.
    pub(crate) fn identities(&self) -> [String; 2] {
        let as_written = |file: &FileDescriptorProto| print::print(file, Layout::Written, Entries::InPlace);
        let normalized = print::print(&self.forms.resolved, Layout::Normalized, Entries::InPlace);
        // The parser respells the values of options that are messages, and a text must not change when it is parsed again.
        let parsed = normalized.contains("= {").then(|| File::from_source(FILE_NAME, &normalized).ok()).flatten();
        let normalized = parsed.map_or(normalized, |file| as_written(file.file_descriptor_proto()));
        let [declared, bare, compiled] = [Counting::Declared, Counting::Bare, Counting::Compiled].map(|counting| self.listed(counting));
        // So not even a controller of that release gives one id to two numberings.
        let numbering = if bare == compiled || self.has_two_numberings { "" } else { &declared };
        [as_written(&self.forms.written) + numbering, normalized + numbering]
    }

    /// The texts of the three keys.
    pub(crate) fn key_texts(&self) -> [String; 3] {
        let key = |file: &FileDescriptorProto, layout| print::print(&option_values::in_one_spelling(file.clone()), layout, Entries::Last);
        let normalized = key(&self.forms.resolved, Layout::Normalized);
        [key(&self.forms.written, Layout::Written), normalized.clone(), normalized]
    }

    /// The indexes of the messages: in the text, in the normalized text, and with the entry of every map.
    pub(crate) fn numberings(&self) -> [String; 3] {
        let normalized = if self.forms.printed.is_some() { Counting::Declared } else { Counting::Bare };
        [Counting::Declared, normalized, Counting::Compiled].map(|counting| self.listed(counting))
    }

    fn listed(&self, counting: Counting) -> String {
        self.numbering.listed(&self.file, counting)
    }

    pub(crate) fn descriptor(&self) -> String {
        let Forms { resolved, is_relaxed, .. } = &self.forms;
        let bytes = if *is_relaxed { options::only_for_records(resolved.clone()).encode_to_vec() } else { self.file.encode_to_vec() };
        let Some(mut file) = options::dynamic(self.file.parent_pool(), &bytes) else { return STANDARD.encode(bytes) };
        if !self.has_two_numberings {
            self.put_implicit_last(&mut file, "message_type", self.file.package_name());
        }
        STANDARD.encode(file.encode_to_vec())
    }

    /// A client that reads the descriptor counts all its messages, and must arrive at the indexes of the text.
    fn put_implicit_last(&self, part: &mut DynamicMessage, list: &str, scope: &str) {
        let Some(Value::List(messages)) = part.get_field_by_name_mut(list) else { return };
        let full_name = |message: &Value| {
            let name = message.as_message().and_then(|message| message.get_field_by_name("name"));
            let name = name.as_deref().and_then(Value::as_str).unwrap_or_default();
            if scope.is_empty() { name.to_string() } else { format!("{scope}.{name}") }
        };
        messages.sort_by_cached_key(|message| self.numbering.is_implicit(&full_name(message)));
        for message in messages {
            let scope = full_name(message);
            message.as_message_mut().into_iter().for_each(|message| self.put_implicit_last(message, "nested_type", &scope));
        }
    }

    pub(crate) fn record_names(&self) -> Vec<String> {
        all_messages(&self.messages).iter().map(|message| message.full_name().to_string()).collect()
    }

    pub(crate) fn differences_from_writer(&self, writer: &Protobuf) -> Vec<Difference> {
        evolution::differences(&self.messages, &writer.messages)
    }
}

/// The only public import of a file without messages.
fn wrapped_by(file: &FileDescriptor) -> Option<FileDescriptor> {
    file.public_dependencies().next().filter(|_| file.messages().len() == 0 && file.public_dependencies().len() == 1)
}

/// The messages of a file, each before those nested in it, without the entries of maps.
fn all_messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    fn walk(message: MessageDescriptor, found: &mut Vec<MessageDescriptor>) {
        if !message.is_map_entry() {
            found.push(message.clone());
            message.child_messages().for_each(|child| walk(child, found));
        }
    }
    let mut found = Vec::new();
    file.messages().for_each(|message| walk(message, &mut found));
    found
}

struct Compiler<'a> {
    pool: DescriptorPool,
    references: &'a [Reference],
    /// The chain of imports that leads to the present file.
    importing: Vec<String>,
    numbering: Numbering,
}

impl Compiler<'_> {
    fn add(&mut self, name: &str, text: &str) -> Result<Forms, String> {
        if !is_descriptor(text) {
            return self.add_text(name, text);
        }
        // The text is what gets stored, and a descriptor can say things that no text can.
        let printed = self.text_of_descriptor(name, text)?;
        let forms = self.add_text(name, &printed).map_err(|why| format!("the descriptor is no valid Protobuf file: {why}"))?;
        Ok(Forms { printed: Some(printed), ..forms })
    }

    fn add_text(&mut self, name: &str, text: &str) -> Result<Forms, String> {
        if text.trim().is_empty() {
            return Err("the schema is empty".into());
        }
        // Only the `Debug` form of this error has the line and column.
        let mut written = relax::parse(name, text.trim_start_matches('\u{feff}')).map_err(|error| placed(name, &format!("{error:?}")))?;
        self.import_all(&written)?;
        self.numbering.add(&written);
        let mut is_relaxed = false;
        let is_compiled = self.pool.add_file_descriptor_proto(written.clone()).is_ok()
            || self.pool.add_file_descriptor_proto(options::with_absolute_names(written.clone(), &self.pool)).is_ok();
        let mut resolved = if is_compiled {
            options::spelled_out(&self.pool, &self.file(name)?.encode_to_vec())?
        } else if self.pool.add_file_descriptor_proto(options::without_custom(written.clone())).is_ok() {
            // Confluent's registry does not look custom options up, and Kafka Connect uses its own without importing them.
            options::with_those_of(self.file(name)?.file_descriptor_proto().clone(), &mut written)
        } else {
            is_relaxed = true;
            self.pool.add_file_descriptor_proto(relax::relaxed(&written)).map_err(|error| explain(&error))?;
            relax::with_types_of(written.clone(), self.file(name)?.file_descriptor_proto().clone())
        };
        resolved.source_code_info = None;
        written.source_code_info = None;
        Ok(Forms { written, resolved, printed: None, is_relaxed })
    }

    fn text_of_descriptor(&mut self, name: &str, text: &str) -> Result<String, String> {
        let invalid = |why: String| format!("the schema is neither Protobuf text nor a file descriptor in base64: {why}");
        let mut bytes = STANDARD.decode(text.trim()).map_err(|error| invalid(error.to_string()))?;
        let proto = FileDescriptorProto::decode(bytes.as_slice()).map_err(|error| invalid(error.to_string()))?;
        match proto.syntax() {
            "" | "proto2" | "proto3" => self.import_all(&proto)?,
            _ => return Err(NO_EDITIONS.into()),
        }
        // Of two values of a field the last counts. Encoding `proto` again with this name would lose its custom options.
        encode_key(1, WireType::LengthDelimited, &mut bytes);
        encode_varint(name.len() as u64, &mut bytes);
        bytes.extend(name.as_bytes());
        // The file may define its own options. If it does not compile, its text says why, or passes where Java is less strict.
        let mut pool = self.pool.clone();
        let compiled = pool.decode_file_descriptor_proto(bytes.as_slice()).ok().and_then(|()| pool.get_file_by_name(name));
        let file = options::spelled_out(&pool, &compiled.map_or(bytes, |file| file.encode_to_vec())).map_err(invalid)?;
        Ok(repair::respelled(&print::print(&file, Layout::Written, Entries::Counted)))
    }

    fn import_all(&mut self, file: &FileDescriptorProto) -> Result<(), String> {
        for path in &file.dependency {
            if self.pool.get_file_by_name(path).is_some() {
                continue;
            }
            if self.importing.contains(path) {
                return Err(format!("\"{path}\" imports itself"));
            }
            self.importing.push(path.clone());
            self.import(path)?;
            self.importing.pop();
        }
        Ok(())
    }

    fn import(&mut self, path: &str) -> Result<(), String> {
        // Some serializers register their own copy of these. JSON has special forms for them, which need the real ones.
        if let Ok(file) = GoogleFileResolver::new().open_file(path) {
            self.import_all(file.file_descriptor_proto())?;
            return self.pool.add_file_descriptor_proto(file.file_descriptor_proto().clone()).map_err(|error| explain(&error));
        }
        let referenced = self.references.iter().find(|reference| reference.name == path).map(|reference| reference.text.clone());
        let text = referenced.or_else(|| built_in::text(path));
        let text = text.ok_or_else(|| format!("the import \"{path}\" is neither built in nor the name of a reference"))?;
        self.add(path, &text).map(drop).map_err(|why| format!("in the import \"{path}\": {why}"))
    }

    fn file(&self, name: &str) -> Result<FileDescriptor, String> {
        self.pool.get_file_by_name(name).ok_or_else(|| format!("{name} was not compiled"))
    }
}

/// Every statement of Protobuf has a character that base64 lacks.
fn is_descriptor(text: &str) -> bool {
    let text = text.trim();
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

fn explain(error: &DescriptorError) -> String {
    match (error.line(), error.column()) {
        (Some(line), Some(column)) => format!("line {}:{}: {error}", line + 1, column + 1),
        _ => error.to_string(),
    }
}

/// Replaces the made-up name of the file before a line number.
fn placed(name: &str, error: &str) -> String {
    match error.strip_prefix(name).and_then(|rest| rest.strip_prefix(':')) {
        _ if error.ends_with("but found 'edition'") => NO_EDITIONS.to_string(),
        Some(rest) if rest.starts_with(|c: char| c.is_ascii_digit()) => format!("line {rest}"),
        _ => error.to_string(),
    }
}

const NO_EDITIONS: &str = "Protobuf editions are not supported: use proto2 or proto3";

/// The name that Confluent's registry gives to the descriptors that it serves. Clients replace it.
const FILE_NAME: &str = "default";
