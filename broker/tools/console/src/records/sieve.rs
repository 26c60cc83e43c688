//! `Sieve`: fetches records, decodes them and judges them, for lists and for downloads. `Schemas` has what decoders share.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use coreline_http::Registry;
use coreline_reports::decode::{Cache, Catalog, Decoder, Form, Part, Readings, Rule, SchemaFile, Waiting};
use coreline_reports::embed::{Cluster, Fetched, Partition, Peek, Peeked};

use super::filter::{COPIES_MAX, Filter, Judged, MatchResult};
use crate::limits::{DECODED_AT_ONCE, DECODED_BYTES_MAX};
use crate::memory::Memory;
use crate::reply::Trouble;
use crate::site::Visit;

/// The choices for keys and for values.
pub(crate) const FORMS: &[(&str, &str)] =
    &[("auto", "Auto"), ("bytes", "Stored"), ("int", "Integer"), ("uint", "Unsigned"), ("float", "Float")];
/// The fields with those choices.
pub(crate) const FORM_FIELDS: [&str; 2] = ["keys", "values"];

/// Where the console finds schemas beside the cluster's registry. Only the operator sets this, never a page's field.
#[derive(Clone, Debug, Default)]
pub struct Schemas {
    registry: Option<Arc<Registry>>,
    directory: Option<PathBuf>,
    cache: Arc<Mutex<Cache>>,
}

impl Schemas {
    /// Takes the address of another registry, a file with client settings for it, and a directory of schema files. It does not connect.
    pub fn new(url: Option<&str>, settings: Option<&str>, directory: Option<&str>) -> Result<Schemas, String> {
        // Clients can read that setting.
        if url.is_some_and(|url| url.contains('@')) {
            return Err(
                "console.schema.registry.url has a login; put basic.auth.user.info into the file of console.schema.registry.config".into(),
            );
        }
        let registry = coreline_reports::decode::other_registry(url, settings.map(AsRef::as_ref));
        let registry = registry.map_err(|why| format!("console.schema.registry.url and console.schema.registry.config: {why}"))?;
        if let Some(directory) = directory {
            std::fs::read_dir(directory).map_err(|error| format!("console.schema.dir: {directory}: {error}"))?;
        }
        Ok(Schemas { registry, directory: directory.map(PathBuf::from), cache: Arc::default() })
    }

    /// Whether records are decoded by another registry than the one that the pages for schemas show.
    pub(crate) fn has_other_registry(&self) -> bool {
        self.registry.is_some()
    }
}

/// The decoder that the fields of a request choose, or without `is_wanted` one that leaves everything as it is stored.
pub(crate) fn decoder(visit: &mut Visit<'_>, topic: &str, is_wanted: bool) -> Result<Decoder, Trouble> {
    let Schemas { registry, directory, cache } = &visit.site.options.schemas;
    let rule = |part: Part| -> Result<Rule, Trouble> {
        let form = match visit.params.choice(FORM_FIELDS[part as usize], FORMS)? {
            "auto" if is_wanted => Form::Auto,
            "int" if is_wanted => Form::Int,
            "uint" if is_wanted => Form::Uint,
            "float" if is_wanted => Form::Float,
            _ => Form::Bytes,
        };
        let file = directory.as_ref().filter(|_| form == Form::Auto).and_then(|directory| SchemaFile::of_topic(directory, topic, part));
        Ok(Rule { form, file: file.map(|file| file.map(Arc::new)) })
    };
    let rules = [rule(Part::Key)?, rule(Part::Value)?];
    let catalog = Catalog::new(visit.kafka()?, registry.clone()).sharing(cache, &visit.session.user);
    Ok(Decoder::new(rules, catalog).bounded(DECODED_BYTES_MAX))
}

/// See the head of the file.
pub(crate) struct Sieve<'a> {
    /// Without one, every record matches.
    pub(crate) filter: Option<Filter>,
    /// No record from before this time matches.
    pub(crate) since_ms: Option<i64>,
    pub(crate) decoder: Decoder,
    pub(crate) memory: &'a Memory,
}

/// Gets each record with what it was read as and its verdict, and says whether to go on.
pub(crate) type Receiver<'a> = dyn FnMut(&Fetched<'_>, &Readings, &Judged) -> bool + 'a;

impl Sieve<'_> {
    /// As [`Cluster::peek`]. Records that need the parser's process wait for a few more, because a call for each is much slower.
    pub(crate) fn peek(
        &mut self,
        client: &mut Cluster,
        partition: &Partition,
        peek: &Peek,
        each: &mut Receiver<'_>,
    ) -> Result<Peeked, Trouble> {
        let mut waiting = Waiting::default();
        let mut stopped_at = None;
        let mut peeked = client.peek(partition, peek, &mut |record| {
            if record.size_bytes() < DECODED_AT_ONCE.1 && (!waiting.is_empty() || self.decoder.needs_parser(record)) {
                waiting.add(record);
                if waiting.has_reached(DECODED_AT_ONCE) {
                    stopped_at = self.pass(&std::mem::take(&mut waiting).fetched(), each);
                }
            } else {
                stopped_at = self.pass(&std::mem::take(&mut waiting).fetched(), each);
                stopped_at = stopped_at.or_else(|| self.pass(std::slice::from_ref(record), each));
            }
            stopped_at.is_none()
        })?;
        if let Some(offset) = stopped_at.or_else(|| self.pass(&waiting.fetched(), each)) {
            peeked.next = offset + 1;
            // A batch that was too large lies after that record, and is met again.
            peeked.skipped = None;
        }
        Ok(peeked)
    }

    /// Returns the offset of the record at which the receiver has had enough.
    fn pass(&mut self, records: &[Fetched<'_>], each: &mut Receiver<'_>) -> Option<i64> {
        let readings = self.decoder.all(records);
        let is_last = |(record, readings): &(&Fetched<'_>, &Readings)| !each(record, readings, &self.judge(record, readings));
        records.iter().zip(&readings).find(is_last).map(|(record, _)| record.offset)
    }

    fn judge(&self, record: &Fetched<'_>, readings: &Readings) -> Judged {
        /// What a search holds for each header, beside its bytes.
        const HEADER_BYTES: usize = 128;
        crate::pace::step();
        if self.since_ms.is_some_and(|since_ms| record.timestamp < since_ms) {
            return Judged { verdict: MatchResult::Miss, fields_seen: 0 };
        }
        let Some(filter) = &self.filter else { return Judged { verdict: MatchResult::Match, fields_seen: 0 } };
        let texts: usize = readings.iter().filter_map(|reading| reading.text()).map(str::len).sum();
        let copies = self.memory.lease(COPIES_MAX * (record.size_bytes() + texts) + HEADER_BYTES * record.headers.len());
        filter.judge_decoded(record, readings, copies.is_ok())
    }
}
