//! A Protobuf schema: one file, given as text or as a descriptor in base64, compiled together with its imports.

mod built_in;
mod evolution;
mod options;
mod print;
mod record;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorError, DescriptorPool, FileDescriptor, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::job::{Difference, Message, Payload, Reference, Schema, Style};
use print::Layout;

pub(crate) struct Protobuf {
    file: FileDescriptor,
    /// With type names and options as the author wrote them.
    written: FileDescriptorProto,
    /// With full type names, and options in one spelling.
    resolved: FileDescriptorProto,
}

pub(crate) fn is_built_in(path: &str) -> bool {
    GoogleFileResolver::new().open_file(path).is_ok() || built_in::text(path).is_some()
}

impl Protobuf {
    pub(crate) fn parse(schema: &Schema) -> Result<Protobuf, String> {
        let mut compiler = Compiler { pool: DescriptorPool::new(), references: &schema.references, importing: Vec::new() };
        let compiled = compiler.add(FILE_NAME, &schema.text)?;
        if !is_descriptor(&schema.text) {
            return Ok(compiled);
        }
        // The text is what gets stored, and a descriptor can say things that no text can.
        let printed = Schema { text: compiled.text(), ..schema.clone() };
        let mut compiler = Compiler { pool: DescriptorPool::new(), references: &schema.references, importing: Vec::new() };
        compiler.add_text(FILE_NAME, &printed.text).map_err(|why| format!("the descriptor is no valid Protobuf file: {why}"))
    }

    pub(crate) fn text(&self) -> String {
        print::print(&self.written, Layout::Stored)
    }

    pub(crate) fn normalized_text(&self) -> String {
        let text = print::print(&self.resolved, Layout::Normalized);
        // The parser respells the values of options that are messages, and a text must not change when it is stored and parsed again.
        let parsed = text.contains("= {").then(|| File::from_source(FILE_NAME, &text).ok()).flatten();
        parsed.map_or(text, |file| print::print(file.file_descriptor_proto(), Layout::Stored))
    }

    pub(crate) fn descriptor(&self) -> String {
        STANDARD.encode(options::without_source_info(&self.file))
    }

    pub(crate) fn record_names(&self) -> Vec<String> {
        all_messages(&self.file).iter().map(|message| message.full_name().to_string()).collect()
    }

    pub(crate) fn differences_from_writer(&self, writer: &Protobuf) -> Vec<Difference> {
        evolution::differences(&self.file, &writer.file)
    }

    pub(crate) fn decode(&self, payload: &Payload, style: Style) -> Result<String, String> {
        record::decode(&self.file, payload, style)
    }

    pub(crate) fn encode(&self, message: &Message, text: &str) -> Result<Payload, String> {
        record::encode(&self.file, message, text)
    }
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
}

impl Compiler<'_> {
    fn add(&mut self, name: &str, text: &str) -> Result<Protobuf, String> {
        if is_descriptor(text) { self.add_descriptor(name, text) } else { self.add_text(name, text) }
    }

    fn add_text(&mut self, name: &str, text: &str) -> Result<Protobuf, String> {
        if text.trim().is_empty() {
            return Err("the schema is empty".into());
        }
        // Only the `Debug` form of this error has the line and column.
        let source = File::from_source(name, text.trim_start_matches('\u{feff}')).map_err(|error| placed(name, &format!("{error:?}")))?;
        let mut written = source.file_descriptor_proto().clone();
        self.import_all(&written)?;
        let mut resolved = if self.pool.add_file_descriptor_proto(written.clone()).is_ok() {
            options::spelled_out(&self.file(name)?)
        } else {
            // Confluent's registry does not look custom options up, and Kafka Connect uses its own without importing them.
            self.pool.add_file_descriptor_proto(options::without_custom(written.clone())).map_err(|error| explain(&error))?;
            options::with_those_of(self.file(name)?.file_descriptor_proto().clone(), &mut written)
        };
        resolved.source_code_info = None;
        written.source_code_info = None;
        Ok(Protobuf { file: self.file(name)?, written, resolved })
    }

    fn add_descriptor(&mut self, name: &str, text: &str) -> Result<Protobuf, String> {
        let invalid = |why: String| format!("the schema is neither Protobuf text nor a file descriptor in base64: {why}");
        let mut bytes = STANDARD.decode(text.trim()).map_err(|error| invalid(error.to_string()))?;
        let proto = FileDescriptorProto::decode(bytes.as_slice()).map_err(|error| invalid(error.to_string()))?;
        if proto.syntax() == "editions" {
            return Err(NO_EDITIONS.into());
        }
        self.import_all(&proto)?;
        // Of two values of a field the last counts. Encoding `proto` again with this name would lose its custom options.
        encode_key(1, WireType::LengthDelimited, &mut bytes);
        encode_varint(name.len() as u64, &mut bytes);
        bytes.extend(name.as_bytes());
        self.pool.decode_file_descriptor_proto(bytes.as_slice()).map_err(|error| explain(&error))?;
        let file = self.file(name)?;
        let resolved = options::spelled_out(&file);
        Ok(Protobuf { file, written: resolved.clone(), resolved })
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
