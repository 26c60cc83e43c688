//! Gives a stored record to `coreline produce`, within the console's memory.

use coreline_reports::embed::{self, Command, Fetched, Ran, Room, show_bytes};

use crate::limits::{MEMORY_BYTES_MAX, PAGE_BYTES};
use crate::pages::record;
use crate::records::reader;
use crate::reply::Trouble;
use crate::site::{Link, Visit};

/// While it is sent, a record is held as it is, in its batch, and in the request.
const COPIES: usize = 3;
/// What a header takes beside its bytes, in all copies.
const HEADER_BYTES: usize = 160;

/// Runs the command with the record that the request names.
pub(super) fn run(visit: &mut Visit<'_>, words: &[String]) -> Result<Ran, Trouble> {
    let at = record::named(visit)?;
    // The client's own lease, because the response is gone before the sending begins.
    let Link { mut client, lease, .. } = visit.take_link()?;
    let mut copied = None;
    reader::one(&mut client, &at, &mut |record| {
        if !lease.admit(cost(record)?) {
            return Err(Trouble::no_memory());
        }
        copied = Some(embed::copied(record));
        Ok(())
    })?;
    let copied = copied.expect("the reader fails unless it has passed the record");
    let ran = visit.site.process.run(Command { record: Some(copied), ..Command::new(client, words, Vec::new()) });
    if lease.is_large() {
        visit.site.process.give_back_memory();
    }
    Ok(ran)
}

/// Fails if no further try could help.
fn cost(record: &Fetched<'_>) -> Result<usize, Trouble> {
    let bytes = COPIES * record.size_bytes() + HEADER_BYTES * record.headers.len();
    // Beside the page, the form and the responses of other requests need a little.
    if bytes + 2 * PAGE_BYTES <= MEMORY_BYTES_MAX {
        return Ok(bytes);
    }
    let size = show_bytes(record.size_bytes() as i64);
    Err(Trouble::new(413, format!("This record of {size} is too large for the console to resend. Run the command that is shown instead.")))
}
