//! Keys and values between their JSON and their bytes, in each format. Schemas come from the registry, as the user of the request.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use coreline_registry::{self as registry, Deleted, Guid, Proposal, SchemaType, SubjectVersion, TextFormat};
use coreline_reports::coding::{base64, from_base64};
use coreline_reports::decode::Part;
use coreline_schema::frame::{self, Framed, SchemaId};
use coreline_schema::json::Raw;
use coreline_schema::{Message, Reference, Schema, Style};

use super::answer::Refusal;
use super::limits::PARSED_WITHIN;
use super::media::Format;
use super::records::Column;
use super::service::Call;

/// The parameter `format` overrides the media type, and `key_format` overrides both for keys.
pub(super) fn format(call: &Call<'_>, part: Part) -> Result<Format, Refusal> {
    let query = &call.request.query;
    let named = query.get("key_format").filter(|_| part == Part::Key).or(query.get("format"));
    named.map_or(Ok(Format::of_media(call.request.media)), Format::named)
}

/// The bytes of all keys or values, and the id of their schema.
pub(super) struct Encoded {
    pub(super) cells: Vec<Option<Vec<u8>>>,
    pub(super) schema_id: Option<i32>,
}

pub(super) fn encode(call: &mut Call<'_>, topic: &str, part: Part, column: &Column<'_>) -> Result<Encoded, Refusal> {
    let format = format(call, part)?;
    let name = part.name();
    let has_schema = column.schema.is_some() || column.schema_id.is_some();
    let Some(schema_type) = schema_type(format) else {
        if has_schema {
            let why = format!(
                "The request has a {name} schema, so its Content-Type must be application/vnd.kafka.avro.v2+json, or the same with protobuf or jsonschema."
            );
            return Err(Refusal::new(422, why));
        }
        let cells = column.cells.iter().enumerate().map(|(at, cell)| {
            cell.map(|json| to_bytes(format, json).map_err(|why| Refusal::new(422, format!("records[{at}].{name} {why}.")))).transpose()
        });
        return Ok(Encoded { cells: cells.collect::<Result<_, _>>()?, schema_id: None });
    };
    let mut cells = vec![None; column.cells.len()];
    let (places, texts): (Vec<usize>, Vec<String>) =
        column.cells.iter().enumerate().filter_map(|(at, cell)| Some((at, (*cell)?.text().to_owned()))).unzip();
    if texts.is_empty() && !has_schema {
        return Ok(Encoded { cells, schema_id: None });
    }
    let version = named_schema(call, &format!("{topic}-{name}"), part, schema_type, column)?;
    let id = version.id;
    let schema = resolved(call, version)?;
    let message = column.message.as_ref().map_or(Message::First, |name| Message::Name(name.to_string()));
    let payloads = call.parsers.encode(&schema, &message, &texts).map_err(|error| of_parser(&error))?;
    for (at, payload) in places.into_iter().zip(payloads) {
        let payload = payload.map_err(|why| Refusal::new(42203, format!("records[{at}].{name} does not fit schema {id}: {why}")))?;
        cells[at] = Some(frame::join(id, &payload));
    }
    Ok(Encoded { cells, schema_id: Some(id) })
}

fn to_bytes(format: Format, json: Raw<'_>) -> Result<Vec<u8>, &'static str> {
    match format {
        Format::String => json.string().map(|text| text.into_owned().into_bytes()).ok_or("must be a string"),
        Format::Binary => json
            .string()
            .and_then(|text| from_base64(text.as_bytes()))
            .ok_or("must be a string in base64. For JSON, send Content-Type: application/vnd.kafka.json.v2+json"),
        _ => Ok(json.compact()),
    }
}

/// The schema that a request names by its id, or by its text, which is registered if the subject lacks it.
fn named_schema(
    call: &mut Call<'_>,
    subject: &str,
    part: Part,
    wanted: SchemaType,
    column: &Column<'_>,
) -> Result<SubjectVersion, Refusal> {
    let name = part.name();
    call.cluster.set_timeout(PARSED_WITHIN);
    let mut registry = call.cluster.schemas();
    let found = match (column.schema_id, &column.schema) {
        (Some(id), _) => registry.by_id(id, Some(subject), TextFormat::Stored),
        (None, Some(text)) => {
            let proposal = Proposal::new(subject, registry::Schema::new(wanted, &**text));
            // A lookup also works in a read-only mode.
            match registry.lookup(proposal.clone(), Deleted::Hidden, TextFormat::Stored) {
                Err(error) if error.code().is_some_and(|code| code.http_status() == 404) => registry.register(proposal),
                other => other,
            }
        }
        (None, None) => {
            let (code, hint) =
                if part == Part::Key { (42201, " For keys that are plain text, add ?key_format=string.") } else { (42202, "") };
            return Err(Refusal::new(
                code,
                format!("Request includes {name}s but does not include {name}_schema or {name}_schema_id.{hint}"),
            ));
        }
    };
    let version = found.map_err(|error| Refusal::from(error).at(&format!("The {name} schema")))?;
    if version.schema.schema_type != wanted {
        let why = format!("Schema {} is {}, but the {name}s are sent as {wanted}.", version.id, version.schema.schema_type);
        return Err(Refusal::new(42203, why));
    }
    Ok(version)
}

/// A key or a value as it is stored.
pub(super) struct Stored<'a> {
    /// `None` is null.
    pub(super) bytes: Option<&'a [u8]>,
    /// The value of its [`Part::header`].
    pub(super) header: Option<&'a [u8]>,
}

/// Turns keys or values into JSON, and keeps their schemas for one request.
pub(super) struct Decoder {
    format: Format,
    schemas: BTreeMap<SchemaId, Result<Schema, String>>,
}

impl Decoder {
    pub(super) fn new(format: Format) -> Decoder {
        Decoder { format, schemas: BTreeMap::new() }
    }

    /// For each cell its JSON, or why it has none. The formats with a schema all take the type of the schema that a cell names.
    pub(super) fn decode(&mut self, call: &mut Call<'_>, cells: &[Stored<'_>]) -> Result<Vec<Result<String, String>>, Refusal> {
        let mut texts = vec![Ok("null".to_owned()); cells.len()];
        let mut by_schema: BTreeMap<SchemaId, Vec<(usize, Framed<'_>)>> = BTreeMap::new();
        for (at, cell) in cells.iter().enumerate() {
            let Some(bytes) = cell.bytes else { continue };
            if schema_type(self.format).is_none() {
                texts[at] = to_json(self.format, bytes);
                continue;
            }
            match frame::split(bytes, cell.header) {
                Ok(framed) => by_schema.entry(framed.id).or_default().push((at, framed)),
                Err(why) => texts[at] = Err(why.to_owned()),
            }
        }
        for (id, framed) in by_schema {
            match self.schema(call, id)? {
                Ok(schema) => decode_with(call, schema, &framed, &mut texts)?,
                Err(why) => framed.iter().for_each(|(at, _)| texts[*at] = Err(why.clone())),
            }
        }
        Ok(texts)
    }

    /// The inner error is the record's fault.
    fn schema(&mut self, call: &mut Call<'_>, id: SchemaId) -> Result<&Result<Schema, String>, Refusal> {
        /// A partition may have thousands of schemas of 1 MiB.
        const KEPT_MAX: usize = 16;
        if self.schemas.len() >= KEPT_MAX && !self.schemas.contains_key(&id) {
            self.schemas.clear();
        }
        let place = match self.schemas.entry(id) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(place) => place,
        };
        let found = match id {
            SchemaId::Id(id) => call.cluster.schemas().by_id(id, None, TextFormat::Stored),
            SchemaId::Guid(guid) => call.cluster.schemas().by_guid(Guid(guid), TextFormat::Stored),
        };
        match found.map_err(Refusal::from).and_then(|version| resolved(call, version)) {
            Ok(schema) => Ok(place.insert(Ok(schema))),
            Err(refusal) if refusal.status() == 404 => Ok(place.insert(Err(refusal.message))),
            Err(refusal) => Err(refusal),
        }
    }
}

fn decode_with(
    call: &Call<'_>,
    schema: &Schema,
    framed: &[(usize, Framed<'_>)],
    texts: &mut [Result<String, String>],
) -> Result<(), Refusal> {
    let (mut places, mut payloads) = (Vec::new(), Vec::new());
    for (at, one) in framed {
        match one.payload(schema.format) {
            Ok(payload) => {
                places.push(*at);
                payloads.push(payload);
            }
            Err(why) => texts[*at] = Err(why.to_owned()),
        }
    }
    match call.parsers.decode(schema, &payloads, Style::Standard) {
        Ok(decoded) => places.into_iter().zip(decoded).for_each(|(at, text)| texts[at] = text),
        Err(error @ coreline_schema::Error::Unavailable(_)) => return Err(of_parser(&error)),
        // One record has ended the parser, and the others must not be blamed for it. The reader stops at that one.
        Err(coreline_schema::Error::Killed(_)) if payloads.len() > 1 => {
            places.into_iter().for_each(|at| texts[at] = Err("a record before it does not decode".to_owned()));
            for one in framed {
                decode_with(call, schema, std::slice::from_ref(one), texts)?;
                if texts[one.0].is_err() {
                    break;
                }
            }
        }
        Err(error) => places.into_iter().for_each(|at| texts[at] = Err(error.to_string())),
    }
    Ok(())
}

fn to_json(format: Format, bytes: &[u8]) -> Result<String, String> {
    match format {
        Format::Binary => Ok(format!("\"{}\"", base64(bytes))),
        Format::String => {
            str::from_utf8(bytes).map(|text| serde_json::Value::from(text).to_string()).map_err(|_| "it is not UTF-8".to_owned())
        }
        _ => Raw::of_bytes(bytes).map(|json| json.text().to_owned()).map_err(|why| format!("it is not JSON: {why}")),
    }
}

fn schema_type(format: Format) -> Option<SchemaType> {
    match format {
        Format::Avro => Some(SchemaType::Avro),
        Format::Protobuf => Some(SchemaType::Protobuf),
        Format::JsonSchema => Some(SchemaType::Json),
        Format::Binary | Format::Json | Format::String => None,
    }
}

/// A schema with the texts of its references, for the parsers.
fn resolved(call: &mut Call<'_>, version: SubjectVersion) -> Result<Schema, Refusal> {
    let referenced = call.cluster.schemas().resolve(&version.schema.references)?;
    let references = referenced.into_iter().map(|(name, version)| Reference { name, text: version.schema.text }).collect();
    let format = match version.schema.schema_type {
        SchemaType::Avro => coreline_schema::Format::Avro,
        SchemaType::Protobuf => coreline_schema::Format::Protobuf,
        SchemaType::Json => coreline_schema::Format::Json,
    };
    Ok(Schema { format, text: version.schema.text, references })
}

fn of_parser(error: &coreline_schema::Error) -> Refusal {
    Refusal::new(if matches!(error, coreline_schema::Error::Unavailable(_)) { 503 } else { 42201 }, error.to_string())
}
