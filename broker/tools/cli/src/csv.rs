//! Rows and fields of CSV, for `produce` and for files of offsets.
//!
//! The crate `csv` does not serve here. It takes a quote that is never closed for a field up to the end of the input, without an error
//! or a bound. It also misreads a quoted field after `, `, and has no delimiters of several bytes, which `-K` allows.

use std::io::Read;

use crate::input::{FIELD_BYTES_MAX, Input};

/// The delimiters that spreadsheets write.
pub(crate) const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];

/// Consumes one row, which may have line ends inside quotes, and returns it without its own line end.
pub(crate) fn row(input: &mut Input<impl Read>, delimiters: &[String]) -> Result<String, String> {
    let mut row = Vec::new();
    let mut is_quoted = false;
    // A quote right after a closing one is a doubled quote.
    let mut closed_at = None;
    loop {
        let stops: &[&[u8]] = if is_quoted { &[b"\""] } else { &[b"\"", b"\n", b"\r"] };
        let (length, found) = input.find(stops)?;
        row.extend_from_slice(input.take(length));
        if row.len() > FIELD_BYTES_MAX {
            return Err("the row does not end; check its quotes".into());
        }
        match found {
            None if is_quoted => return Err("the input ends inside quotes".into()),
            None => break,
            Some(0) => {
                let before = &row[..row.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1)];
                let begins_field =
                    before.is_empty() || delimiters.iter().any(|one| before.ends_with(one.as_bytes()) || row.ends_with(one.as_bytes()));
                let opens = !is_quoted && (begins_field || closed_at == Some(row.len()));
                row.extend_from_slice(input.take(1));
                closed_at = is_quoted.then_some(row.len());
                is_quoted = opens;
            }
            Some(_) => {
                if input.take(1) == b"\r" && input.next_is(b"\n")? {
                    input.take(1);
                }
                break;
            }
        }
    }
    String::from_utf8(row).map_err(|_| "it is not UTF-8; save the file as \"CSV UTF-8\"".into())
}

/// The fields of a row without their quotes. A quote inside a field that does not begin with one is a character, as in `5" disk`.
pub(crate) fn cells(row: &str, delimiter: &str, is_spaced: bool) -> Vec<String> {
    let mut cells = Vec::new();
    let mut rest = row;
    loop {
        let mut cell = String::new();
        if let Some(mut inside) = rest.trim_start_matches(' ').strip_prefix('"').filter(|_| !rest.starts_with(delimiter)) {
            loop {
                let (text, after) = inside.split_once('"').unwrap_or((inside, ""));
                cell.push_str(text);
                rest = after;
                let Some(more) = after.strip_prefix('"') else { break };
                cell.push('"');
                inside = more;
            }
        }
        let end = rest.find(delimiter);
        cell.push_str(&rest[..end.unwrap_or(rest.len())]);
        cells.push(cell);
        let Some(end) = end else { return cells };
        rest = &rest[end + delimiter.len()..];
        if is_spaced {
            rest = rest.trim_start_matches(' ');
        }
    }
}

/// A field as CSV, with quotes only where it needs them.
pub(crate) fn written(cell: &str, delimiter: &str) -> String {
    if cell.contains(delimiter) || cell.contains(['"', '\n', '\r']) {
        format!("\"{}\"", cell.replace('"', "\"\""))
    } else {
        cell.to_owned()
    }
}

/// Consumes the quoted field that begins here, and returns its content. With `--csv` any literal of a format may follow it.
pub(crate) fn quoted_field(input: &mut Input<impl Read>) -> Result<Vec<u8>, String> {
    input.take(1);
    let mut content = Vec::new();
    loop {
        let (length, found) = input.find(&[b"\""])?;
        if found.is_none() {
            return Err("the input ends inside quotes".into());
        }
        content.extend_from_slice(input.take(length));
        input.take(1);
        if !input.next_is(b"\"")? {
            return Ok(content);
        }
        content.extend_from_slice(input.take(1));
    }
}

/// The rest of a row as it is written, for a value of several columns whose first one was quoted. The next byte is the delimiter.
pub(crate) fn rest_of_row(input: &mut Input<impl Read>, first: &[u8]) -> Result<Vec<u8>, String> {
    let written = |field: &[u8]| [&b"\""[..], &Vec::from_iter(field.split(|byte| *byte == b'"')).join(&b"\"\""[..]), b"\""].concat();
    let (mut row, delimiter) = (written(first), input.unread()[0]);
    while input.next_is(&[delimiter])? {
        row.extend_from_slice(input.take(1));
        if input.next_is(b"\"")? {
            row.extend(written(&quoted_field(input)?));
        }
        let (length, _) = input.find(&[&[delimiter], b"\n"])?;
        row.extend_from_slice(input.take(length));
    }
    row.pop_if(|byte| *byte == b'\r');
    Ok(row)
}
