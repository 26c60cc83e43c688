//! Reads records with a format, the counterpart of `template::write`.
//!
//! A text field ends at the next literal of the format. A key or value with a preceding length field has that length. A JSON field ends
//! where the JSON value ends. Without a literal after it, the last field extends to the end of the input. If the format ends with a
//! literal, that literal separates records, and a field never extends into the next record.

use std::io::Read;

use coreline_reports::receipt::Writer;
use coreline_text::encoding::MARK;

use crate::client::produce::NewRecord;
use crate::coding;
use crate::csv;
use crate::input::Input;
use crate::moment::parse_time;
use crate::record_input;
use crate::template::table::{Columns, Table};
use crate::template::{Coding, Field, Form, Piece};

/// A record from the input, with topic and partition if the input has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Described {
    pub(crate) record: NewRecord,
    pub(crate) topic: Option<String>,
    /// It counts before the name, which may have passed to another topic.
    pub(crate) topic_id: Option<String>,
    pub(crate) partition: Option<i32>,
    /// Where it was. Only a record with a topic id has it.
    pub(crate) offset: Option<i64>,
    pub(crate) writer: Option<Writer>,
    pub(crate) timestamp: Option<i64>,
    /// What the user should know if that timestamp is used.
    pub(crate) time_note: Option<&'static str>,
    /// The input names a schema for the key, and for the value.
    pub(crate) were_encoded: [bool; 2],
    /// The line or the number of the record in the input, from 1.
    pub(crate) place: u64,
}

/// How to interpret the input.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// Text that means a null key, value or header value.
    pub(crate) null: Option<Vec<u8>>,
    /// Read text: remove a byte order mark, convert UTF-16, and accept CR LF as a line end.
    pub(crate) text: bool,
    /// Fields may be quoted, as in CSV files.
    pub(crate) csv: bool,
    /// How to treat a line without the delimiter between key and value.
    pub(crate) keys: Keys,
    /// Set if the input is a table. The format then does not count.
    pub(crate) columns: Option<Columns>,
    /// The time from which `-2h` counts.
    pub(crate) now_ms: i64,
}

/// A longer line of spaces is read as a record.
const BLANKS_MAX: usize = 4096;

/// How to treat a line without the delimiter between key and value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Keys {
    /// Not applicable: the format is not `-K`.
    #[default]
    ByFormat,
    /// As an error; a blank line is ignored.
    Wanted,
    /// As a value without a key.
    Optional,
}

/// Reads records from bytes.
pub(crate) struct Reader<R> {
    input: Input<R>,
    form: Form,
    rules: Rules,
    /// The literal that ends a record.
    end: Option<Vec<u8>>,
    records: u64,
    table: Option<Table>,
    /// A warning about input that may be unintended.
    note: Option<&'static str>,
}

/// Rejects a format that is ambiguous for reading.
pub(crate) fn check(pieces: &[Piece]) -> Result<(), String> {
    if pieces.iter().all(|p| matches!(p, Piece::Literal(_))) {
        return Err("the format has no field; use for example '%k %v\\n'".into());
    }
    let (mut key_known, mut value_known) = (false, false);
    for (i, piece) in pieces.iter().enumerate() {
        let Piece::Field(field, coding) = piece else { continue };
        let delimited = matches!(pieces.get(i + 1), None | Some(Piece::Literal(_)));
        key_known |= *field == Field::KeyBytes;
        value_known |= *field == Field::ValueBytes;
        let sized = match field {
            Field::Key => key_known && *coding == Coding::Plain,
            Field::Value => value_known && *coding == Coding::Plain,
            _ => false,
        };
        let json = *coding == Coding::Json && *field != Field::Headers;
        if !delimited && !sized && !json && !matches!(coding, Coding::Big(_) | Coding::Little(_)) {
            return Err(format!(
                "field {} of the format is directly followed by another; put a literal between them, or a length field before",
                i + 1
            ));
        }
    }
    Ok(())
}

/// The literal that ends each record; `None` if the same literal occurs inside a record.
fn end_of(form: &Form) -> Option<Vec<u8>> {
    let Form::Pieces(pieces) = form else { return None };
    let Some((Piece::Literal(end), before)) = pieces.split_last() else { return None };
    let inside = |p: &Piece| matches!(p, Piece::Literal(l) if find(l, end));
    (!before.iter().any(inside)).then(|| end.clone())
}

impl<R: Read> Reader<R> {
    /// Reads with a format that [`check`] has accepted.
    pub(crate) fn new(input: R, form: Form, rules: Rules) -> Reader<R> {
        let text = rules.text || form == Form::Json;
        let table = rules.columns.clone().map(|columns| Table::new(columns, rules.null.clone()));
        Reader { input: Input::new(input, text), end: end_of(&form), form, rules, records: 0, table, note: None }
    }

    /// What places in the input count: lines or records.
    pub(crate) fn unit(&self) -> &'static str {
        let lines = self.form == Form::Json || self.end.as_ref().is_some_and(|end| end.ends_with(b"\n"));
        if lines { "line" } else { "record" }
    }

    /// Returns the warning about the input, once.
    pub(crate) fn note(&mut self) -> Option<&'static str> {
        self.note.take().or_else(|| self.table.as_mut()?.note.take())
    }

    /// The next record; `None` at the end of the input. Errors name the place.
    pub(crate) fn next(&mut self) -> Result<Option<Described>, String> {
        if let Some(table) = &mut self.table {
            return table.next(&mut self.input);
        }
        // Spreadsheets name their separator in a first line.
        if self.rules.csv && self.records == 0 && self.input.next_is(b"sep=")? {
            let (len, end) = self.input.find(&[b"\n"])?;
            if matches!(self.input.unread()[4..len], [_] | [_, b'\r']) {
                self.input.take(len + usize::from(end.is_some()));
            }
        }
        loop {
            match self.next_row()? {
                // An empty CSV row.
                Some(row) if self.rules.csv && is_blank(&row.record) => {}
                Some(row) if self.rules.csv && self.records == 1 && row.record.key.as_deref().is_some_and(is_title) => {
                    self.note = Some("the first row looks like column titles, but is sent as a record; --title-row leaves it out");
                    return Ok(Some(row));
                }
                row => return Ok(row),
            }
        }
    }

    /// The length of the next line with its end, if it has only white space that is no part of a delimiter.
    fn blank_line(&mut self) -> Result<Option<usize>, String> {
        let Form::Pieces(pieces) = &self.form else { return Ok(None) };
        let is_blank = |byte: u8| {
            let delimits = |piece: &Piece| matches!(piece, Piece::Literal(text) if text.trim_ascii().is_empty() && text.contains(&byte));
            byte == b'\r' || matches!(byte, b' ' | b'\t') && !pieces.iter().any(delimits)
        };
        for len in 0..BLANKS_MAX {
            match self.input.fill(len + 1)?.then(|| self.input.unread()[len]) {
                Some(b'\n') => return Ok(Some(len + 1)),
                Some(byte) if is_blank(byte) => {}
                next => return Ok(Some(len).filter(|len| next.is_none() && *len > 0)),
            }
        }
        Ok(None)
    }

    fn next_row(&mut self) -> Result<Option<Described>, String> {
        while self.rules.keys == Keys::Wanted
            && let Some(len) = self.blank_line()?
        {
            self.input.take(len);
        }
        if self.form == Form::Json {
            self.between_json()?;
        }
        if self.input.at_end()? {
            return Ok(None);
        }
        self.records += 1;
        let place = if self.unit() == "line" { self.input.line() } else { self.records };
        let form = std::mem::replace(&mut self.form, Form::Json);
        let result = match &form {
            Form::Json => self.input.json().and_then(|text| record_input::read(&text, self.rules.now_ms)),
            Form::Pieces(pieces) => self.record(pieces),
        };
        self.form = form;
        match result {
            Ok(described) => Ok(Some(Described { place, ..described })),
            Err(why) => Err(format!("{} {place} of the input: {why}", self.unit())),
        }
    }

    /// Skips white space between objects, and the brackets and commas of an array.
    fn between_json(&mut self) -> Result<(), String> {
        while self.input.fill(1)? && (self.input.unread()[0].is_ascii_whitespace() || b"[,]".contains(&self.input.unread()[0])) {
            self.input.take(1);
        }
        Ok(())
    }

    fn record(&mut self, pieces: &[Piece]) -> Result<Described, String> {
        if self.records == 1 && !self.rules.text && self.end.is_some() && self.input.next_is(MARK)? {
            self.note = Some("the input begins with a byte order mark, which is sent as part of the first record; add --text to remove it");
        }
        let mut described = Described::default();
        let mut lengths = Lengths::default();
        for (i, piece) in pieces.iter().enumerate() {
            let (field, coding) = match piece {
                Piece::Literal(bytes) => {
                    self.literal(bytes, i + 1 == pieces.len())?;
                    continue;
                }
                Piece::Field(field, coding) => (*field, *coding),
            };
            if let Coding::Big(bytes) | Coding::Little(bytes) = coding {
                let raw = self.input.exactly(bytes)?;
                let number = if matches!(coding, Coding::Big(_)) { signed(raw.iter()) } else { signed(raw.iter().rev()) };
                set_number(&mut described, &mut lengths, field, number)?;
                continue;
            }
            let len = match field {
                Field::Key if coding == Coding::Plain => lengths.key,
                Field::Value if coding == Coding::Plain => lengths.value,
                _ => None,
            };
            let behind = match pieces.get(i + 1) {
                Some(Piece::Literal(literal)) => Some(literal.as_slice()),
                _ => None,
            };
            let raw = match len {
                Some(-1) => None,
                Some(len) => Some(self.input.exactly(usize::try_from(len).map_err(|_| format!("{len} is not a valid length"))?)?),
                None if field == Field::Headers => {
                    described.record.headers = self.headers(behind, coding)?;
                    continue;
                }
                None if coding == Coding::Json => json_bytes(&self.input.json()?)?,
                None => match self.text(behind, i + 2 == pieces.len())? {
                    Some(raw) => {
                        Some(raw).filter(|raw| self.rules.null.as_ref() != Some(raw)).map(|raw| decode(raw, coding)).transpose()?
                    }
                    // The whole line is the value.
                    None => {
                        described.record.value = self.text(Some(b"\n"), true)?.filter(|raw| self.rules.null.as_ref() != Some(raw));
                        self.literal(b"\n", true)?;
                        return Ok(described);
                    }
                },
            };
            set(&mut described, &mut lengths, field, raw, self.rules.now_ms)?;
        }
        Ok(described)
    }

    /// Reads a text field up to the literal after it, without consuming the literal. `last` says whether that literal ends the record.
    /// `None` if the record has no such literal and does not need one.
    fn text(&mut self, behind: Option<&[u8]>, last: bool) -> Result<Option<Vec<u8>>, String> {
        if self.rules.csv && self.input.next_is(b"\"")? {
            let first = csv::quoted_field(&mut self.input)?;
            let has_columns =
                last && matches!(behind, Some(b"\n")) && self.input.fill(1)? && csv::DELIMITERS.contains(&self.input.unread()[0].into());
            return if has_columns { csv::rest_of_row(&mut self.input, &first).map(Some) } else { Ok(Some(first)) };
        }
        let Some(behind) = behind else {
            let (len, _) = self.input.find(&[])?;
            return self.input.exactly(len).map(Some);
        };
        let end = self.end.as_deref().filter(|_| !last);
        let stops: Vec<&[u8]> = std::iter::once(behind).chain(end).collect();
        let (len, found) = self.input.find(&stops)?;
        if found == Some(0) {
            let mut raw = self.input.take(len).to_vec();
            if self.rules.text && behind == b"\n" && raw.ends_with(b"\r") {
                raw.pop();
            }
            self.look_at(&raw, behind)?;
            return Ok(Some(raw));
        }
        // At the end of the input, the last literal can be missing.
        if found.is_none() && last {
            let raw = self.input.take(len).to_vec();
            if self.rules.text && self.records == 1 && raw.contains(&b'\r') {
                return Err("its lines end with CR only; save it with LF line ends, or send it as one record with -f '%v'".into());
            }
            return Ok(Some(raw));
        }
        let missing = format!("it does not contain {:?}", String::from_utf8_lossy(behind));
        match self.rules.keys {
            Keys::ByFormat => Err(missing),
            Keys::Wanted => Err(format!("{missing}; --keyless sends such lines as values without a key")),
            Keys::Optional => Ok(None),
        }
    }

    /// Records a warning if a field looks as if another option was intended.
    fn look_at(&mut self, raw: &[u8], behind: &[u8]) -> Result<(), String> {
        if self.records == 1 && !self.rules.text && behind == b"\n" && raw.ends_with(b"\r") {
            self.note = Some("the first line ends with CR LF, and the CR is sent as part of the record; add --text to remove it");
        }
        if self.records == 1 && self.rules.text && raw.starts_with(b"{\"topic\":") && find(raw, b"\"timestamp_type\":") {
            self.note = Some(
                "the first line looks like a record from `consume --json`, but is sent as a plain value; add -f json to send the record itself",
            );
        }
        if self.rules.keys != Keys::ByFormat && behind != b"\n" && raw.starts_with(b"\"") {
            if raw.iter().filter(|b| **b == b'"').count() % 2 == 1 {
                return Err(format!(
                    "the {:?} is inside quotes; add --csv to read quoted fields, or use a format with -f to keep the quotes",
                    String::from_utf8_lossy(behind)
                ));
            }
            if self.records == 1 {
                self.note = Some("the first key is quoted, and the quotes are sent; add --csv to read quoted fields");
            }
        }
        Ok(())
    }

    /// Headers, `NAME=VALUE,...`: a name alone has a null value; names and values with special characters are written as JSON strings.
    fn headers(&mut self, behind: Option<&[u8]>, coding: Coding) -> Result<Vec<(String, Option<Vec<u8>>)>, String> {
        let ends: Vec<Vec<u8>> = behind.into_iter().map(<[u8]>::to_vec).chain(self.end.clone()).collect();
        let mut headers = Vec::new();
        loop {
            let at_end =
                self.input.at_end()? || ends.iter().try_fold(false, |found, end| Ok::<_, String>(found || self.input.next_is(end)?))?;
            if headers.is_empty() && at_end {
                return Ok(headers);
            }
            let name =
                if self.input.next_is(b"\"")? { json_bytes(&self.input.json()?)?.unwrap_or_default() } else { self.part(&ends, b"=")? };
            let name = String::from_utf8(name).map_err(|_| "a header's name is not UTF-8".to_string())?;
            let mut value = None;
            if self.input.next_is(b"=")? {
                self.input.take(1);
                let json = coding == Coding::Json || self.input.next_is(b"\"")? || self.input.next_is(BASE64_OBJECT)?;
                value = if json {
                    json_bytes(&self.input.json()?)?
                } else {
                    let raw = self.part(&ends, b",")?;
                    Some(raw).filter(|raw| self.rules.null.as_ref() != Some(raw)).map(|raw| decode(raw, coding)).transpose()?
                };
            }
            headers.push((name, value));
            let ended = ends.iter().try_fold(false, |found, end| Ok::<_, String>(found || self.input.next_is(end)?))?;
            if ended || !self.input.next_is(b",")? {
                return Ok(headers);
            }
            self.input.take(1);
        }
    }

    /// A name or value in headers.
    fn part(&mut self, ends: &[Vec<u8>], sign: &[u8]) -> Result<Vec<u8>, String> {
        let mut stops: Vec<&[u8]> = ends.iter().map(Vec::as_slice).collect();
        stops.extend([sign, b","]);
        let (len, _) = self.input.find(&stops)?;
        self.input.exactly(len)
    }

    fn literal(&mut self, bytes: &[u8], last: bool) -> Result<(), String> {
        if last && self.input.at_end()? {
            return Ok(());
        }
        // After a quoted field.
        if self.rules.text && bytes == b"\n" && self.input.next_is(b"\r\n")? {
            self.input.take(2);
            return Ok(());
        }
        if !self.input.next_is(bytes)? {
            let there = String::from_utf8_lossy(&self.input.unread()[..self.input.unread().len().min(20)]).into_owned();
            return Err(format!("expected {:?}, found {there:?}", String::from_utf8_lossy(bytes)));
        }
        self.input.take(bytes.len());
        Ok(())
    }
}

fn find(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|w| w == part)
}

/// Whether a key is a usual title of a column of keys.
fn is_title(key: &[u8]) -> bool {
    let key = key.trim_ascii().to_ascii_lowercase();
    matches!(&key[..], b"key" | b"id" | b"name") || key.ends_with(b"_id") || key.ends_with(b" id")
}

/// True if all fields are empty.
fn is_blank(record: &NewRecord) -> bool {
    let empty = |bytes: &Option<Vec<u8>>| bytes.as_ref().is_none_or(Vec::is_empty);
    empty(&record.key) && empty(&record.value) && record.headers.is_empty()
}

/// The start of the JSON form of bytes that are not text.
pub(crate) const BASE64_OBJECT: &[u8] = b"{\"base64\":";

/// The bytes of a JSON value: a string, null, or `{"base64":"..."}`.
fn json_bytes(text: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let wrong = || {
        let shown: String = String::from_utf8_lossy(text).chars().take(40).collect();
        format!("{shown:?} is not a JSON string, null or {{\"base64\":\"...\"}}")
    };
    match serde_json::from_slice(text).map_err(|_| wrong())? {
        serde_json::Value::Null => Ok(None),
        serde_json::Value::String(text) => Ok(Some(text.into_bytes())),
        serde_json::Value::Object(object) if object.len() == 1 => {
            let text = object.get("base64").and_then(|b| b.as_str()).ok_or_else(wrong)?;
            coding::from_base64(text.as_bytes()).map(Some).ok_or_else(wrong)
        }
        _ => Err(wrong()),
    }
}

fn decode(raw: Vec<u8>, coding: Coding) -> Result<Vec<u8>, String> {
    match coding {
        Coding::Hex => coding::from_hex(&raw).ok_or_else(|| "a field is not hexadecimal".into()),
        Coding::Base64 => coding::from_base64(&raw).ok_or_else(|| "a field is not base64".into()),
        _ => Ok(raw),
    }
}

/// A big-endian two's complement number.
fn signed<'a>(bytes: impl Iterator<Item = &'a u8>) -> i64 {
    let (mut number, mut bits) = (0i64, 0);
    for byte in bytes {
        number = number << 8 | i64::from(*byte);
        bits += 8;
    }
    if bits == 0 { 0 } else { number << (64 - bits) >> (64 - bits) }
}

/// What the length fields of a record have said so far.
#[derive(Default)]
struct Lengths {
    key: Option<i64>,
    value: Option<i64>,
}

fn set(described: &mut Described, lengths: &mut Lengths, field: Field, raw: Option<Vec<u8>>, now_ms: i64) -> Result<(), String> {
    match field {
        Field::Key => described.record.key = raw,
        Field::Value => described.record.value = raw,
        _ => {
            let text = String::from_utf8(raw.unwrap_or_default()).map_err(|_| "a field is not UTF-8")?;
            match field {
                Field::Topic => described.topic = Some(text),
                Field::Date => described.timestamp = Some(parse_time(&text, now_ms)?),
                _ => {
                    let number = text.trim().parse().map_err(|_| format!("'{text}' is not a number"))?;
                    set_number(described, lengths, field, number)?;
                }
            }
        }
    }
    Ok(())
}

fn set_number(described: &mut Described, lengths: &mut Lengths, field: Field, number: i64) -> Result<(), String> {
    match field {
        Field::KeyBytes => lengths.key = Some(number),
        Field::ValueBytes => lengths.value = Some(number),
        // `%T` is what `consume` prints, so it stays milliseconds.
        Field::Timestamp => {
            described.timestamp = Some(number);
            described.time_note = record_input::odd_time_note(number);
        }
        Field::Partition => described.partition = Some(i32::try_from(number).map_err(|_| format!("{number} is not a partition"))?),
        // Fields that the broker sets are ignored.
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::records::Fetched;
    use crate::template::parse;
    use crate::template::write::Writer;
    use proptest::prelude::*;

    /// One byte at a time, as a slow pipe gives it.
    struct Slow<'a>(&'a [u8]);
    impl Read for Slow<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            self.0.read(&mut out[..1])
        }
    }

    fn read_by(format: &str, rules: Rules, input: &[u8]) -> Result<Vec<Described>, String> {
        let pieces = parse(format)?;
        check(&pieces)?;
        let mut reader = Reader::new(Slow(input), Form::Pieces(pieces), rules);
        let mut all = Vec::new();
        while let Some(one) = reader.next()? {
            all.push(one);
        }
        Ok(all)
    }

    fn read_all(format: &str, null: Option<&str>, input: &[u8]) -> Result<Vec<Described>, String> {
        read_by(format, Rules { null: null.map(|n| n.as_bytes().to_vec()), ..Default::default() }, input)
    }

    fn texts(all: Vec<Described>) -> Vec<(Option<String>, Option<String>)> {
        let text = |bytes: Option<Vec<u8>>| bytes.map(|b| String::from_utf8(b).expect("text"));
        all.into_iter().map(|d| (text(d.record.key), text(d.record.value))).collect()
    }

    fn pairs(format: &str, null: Option<&str>, input: &str) -> Vec<(Option<String>, Option<String>)> {
        texts(read_all(format, null, input.as_bytes()).expect("well formed"))
    }

    fn pair(key: &str, value: &str) -> (Option<String>, Option<String>) {
        (Some(key.into()), Some(value.into()))
    }

    #[test]
    fn lines_keys_and_lengths_are_read() {
        assert_eq!(pairs("%v\\n", None, "a\n\nb"), [(None, Some("a".into())), (None, Some("".into())), (None, Some("b".into()))]);
        assert_eq!(pairs("%k:%v\\n", None, "k:v:w\nx:y\n"), [pair("k", "v:w"), pair("x", "y")]);
        assert_eq!(pairs("%k,%v;;", None, "a,b;c;;d,e"), [pair("a", "b;c"), pair("d", "e")]);
        assert_eq!(pairs("%v", None, "a\nb\n"), [(None, Some("a\nb\n".into()))]);
        assert_eq!(pairs("%K %V %k%v", None, "1 3 abcd2 -1 xy"), [pair("a", "bcd"), (Some("xy".into()), None)]);
        assert_eq!(pairs("%k=%v\\n", Some("NULL"), "NULL=1\na=NULL\n"), [(None, Some("1".into())), (Some("a".into()), None)]);
        assert!(pairs("%v\\n", None, "").is_empty());
        let all = read_all("%t %p %T %h %v\n", None, b"top 3 5 a=1,b= x\n").expect("well formed");
        assert_eq!((all[0].topic.as_deref(), all[0].partition, all[0].timestamp), (Some("top"), Some(3), Some(5)));
        assert_eq!(all[0].record.headers, [("a".to_string(), Some(b"1".to_vec())), ("b".to_string(), Some(vec![]))]);
    }

    #[test]
    fn mistakes_say_which_line_or_record() {
        let error = |format: &str, input: &str| read_all(format, None, input.as_bytes()).expect_err("must fail");
        assert_eq!(error("%k:%v\\n", "a:b\nno key\nc:d\n"), "line 2 of the input: it does not contain \":\"");
        assert_eq!(error("%k:%v\\n", "a:b\nno key"), "line 2 of the input: it does not contain \":\"");
        assert_eq!(error("%k,%v;;", "a,b;;c;;d,e"), "record 2 of the input: it does not contain \",\"");
        assert!(error("%p %v\\n", "x y\n").contains("'x' is not a number"));
        assert!(error("%k{hex} %v\\n", "0g y\n").contains("hexadecimal"));
        assert!(error("%k{json} %v\\n", "x y\n").contains("\"x\" is not a JSON string"));
        assert!(error("%V %v", "-2 y").contains("not a valid length"));
        assert!(error("%V{big32}%v", "\u{0}\u{0}\u{0}\u{9}abc").contains("ends inside"));
        assert!(error("%k%v", "x").contains("directly followed"));
        assert!(error("abc", "x").contains("no field"));
        assert_eq!(
            pairs("%k\\n%v\\n", None, "a\nb\nc\nd"),
            [pair("a", "b"), pair("c", "d")],
            "an inner literal may look like the last one"
        );
    }

    #[test]
    fn lines_of_text_are_read_as_people_save_them() {
        let text = |keys| Rules { text: true, keys, ..Default::default() };
        let read = |keys, input: &str| read_by("%k:%v\\n", text(keys), input.as_bytes()).map(texts);
        let clean = Ok(vec![pair("a", "1"), pair("b", "2")]);
        for input in ["a:1\nb:2\n", "a:1\nb:2", "a:1\r\nb:2\r\n", "\u{feff}a:1\nb:2\n", "a:1\n\nb:2\n\n", "\r\na:1\r\n\r\nb:2"] {
            assert_eq!(read(Keys::Wanted, input), clean, "{input:?}");
        }
        assert!(read(Keys::Wanted, "a:1\n\nalone\n").is_err_and(|e| e.starts_with("line 3 of the input") && e.contains("--keyless")));
        assert_eq!(read(Keys::Optional, "a:1\nalone\r\nb:2\n"), Ok(vec![pair("a", "1"), (None, Some("alone".into())), pair("b", "2")]));
        assert!(read_by("%v\\n", text(Keys::ByFormat), b"a\rb\rc").is_err_and(|e| e.contains("CR only")));
        let exact = read_by("%v\\n", Rules::default(), b"\xef\xbb\xbfa\r\n").expect("bytes");
        assert_eq!(exact[0].record.value.as_deref(), Some(&b"\xef\xbb\xbfa\r"[..]), "bytes stay as they are");
    }

    #[test]
    fn what_somebody_may_not_have_meant_is_noted() {
        let note = |format: &str, rules: Rules, input: &[u8]| {
            let mut reader = Reader::new(input, Form::Pieces(parse(format).expect("a format")), rules);
            reader.next().expect("read");
            reader.note().unwrap_or_default()
        };
        let text = || Rules { text: true, ..Default::default() };
        assert!(note("%v\\n", Rules::default(), b"a\r\n").contains("add --text"));
        assert!(note("%v\\n", Rules::default(), b"\xef\xbb\xbfa\n").contains("add --text"));
        assert!(note("%k,%v\\n", Rules { keys: Keys::Wanted, ..text() }, b"\"a\",1\n").contains("add --csv"));
        assert!(note("%v\\n", text(), b"{\"topic\":\"t\",\"timestamp_type\":\"create\"}\n").contains("add -f json"));
        assert_eq!(note("%v\\n", text(), b"a\r\n"), "");
    }

    #[test]
    fn spreadsheets_quote_and_pad() {
        let rules = || Rules { text: true, csv: true, keys: Keys::Wanted, ..Default::default() };
        let read = |input: &str| read_by("%k;%v\\n", rules(), input.as_bytes()).map(texts);
        let all = read("\"a;b\";\"say \"\"hi\"\"\nthere\"\r\n;\r\n\r\nc;2\r\n");
        assert_eq!(all, Ok(vec![pair("a;b", "say \"hi\"\nthere"), pair("c", "2")]));
        assert_eq!(read("sep=;\r\nsep=x;\"a\";2\r\n"), Ok(vec![pair("sep=x", "\"a\";2")]));
        let row = "\"a,\"\"b\",7,\"c\nd\"";
        let whole = read_by("%v\\n", Rules { keys: Keys::ByFormat, ..rules() }, format!("sep=,\n{row}\n\"e\"\n").as_bytes());
        assert_eq!(whole.map(|all| Vec::from_iter(all.into_iter().filter_map(|one| one.record.value))), Ok(vec![row.into(), "e".into()]));
        assert!(read("\"a;b\n").is_err_and(|e| e.contains("ends inside quotes")));
        let plain = read_by("%k;%v\\n", Rules { csv: false, ..rules() }, b"\"a;b\";1\n");
        assert!(plain.is_err_and(|e| e.contains("inside quotes; add --csv")));
    }

    proptest! {
        #[test]
        fn what_consume_writes_produce_reads(
            records in prop::collection::vec((
                prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
                prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
                prop::collection::vec(("[a-z.,=|\"\n-]{0,5}", prop::option::of(prop::collection::vec(any::<u8>(), 0..5))), 0..3),
                0i64..4_000_000_000_000,
                0i32..1000,
            ), 1..5),
            format in prop::sample::select(vec![
                "%p %T %h{hex} %k{hex} %v{hex}\\n",
                "%d|%h{base64}|%k{base64}|%v{base64}|%p\\n",
                "%T{little64}%p{big32}%h{hex};%K{big16}%V{little32}%k%v",
                "%o%%%i/%p,%T,%h{base64};%K,%V,%k%v--\\x00\\n",
                "%p %T %h|%k{json}|%v{json}\\n",
                "%p %T %h{json} %k{json}%v{json}\\n",
            ]),
        ) {
            let pieces = parse(format).expect("a format");
            check(&pieces).expect("readable");
            let writer = Writer { pieces, null: b"(null)".to_vec(), harmless: false };
            let mut out = Vec::new();
            let fetched: Vec<Fetched<'_>> = records.iter().enumerate().map(|(i, (key, value, headers, timestamp, partition))| Fetched {
                topic: "t", partition: *partition, offset: i as i64, timestamp: *timestamp, append_time: false, leader_epoch: 0,
                producer_id: -1, producer_epoch: -1, key: key.as_deref(), value: value.as_deref(),
                headers: headers.iter().map(|(n, v)| (n.as_str().into(), v.as_deref())).collect(),
            }).collect();
            for (i, record) in fetched.iter().enumerate() {
                writer.write(record, i as u64, &mut out);
            }
            let read = read_all(format, Some("(null)"), &out).map_err(TestCaseError::fail)?;
            prop_assert_eq!(read.len(), records.len());
            for (got, (key, value, headers, timestamp, partition)) in read.into_iter().zip(records) {
                prop_assert_eq!(got.record.key, key);
                prop_assert_eq!(got.record.value, value);
                prop_assert_eq!(got.record.headers, headers);
                prop_assert_eq!(got.timestamp, Some(timestamp));
                prop_assert_eq!(got.partition, Some(partition));
            }
        }
    }
}
