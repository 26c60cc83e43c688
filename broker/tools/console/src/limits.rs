//! The bounds of the console. Beyond one of them a request gets 503 at once, unless its line says otherwise.

use std::time::Duration;

pub(crate) const CONNECTIONS_MAX: usize = 64;
/// For the TLS handshake, for the headers and for the body, each. Then the connection is closed.
pub(crate) const RECEIVED_WITHIN: Duration = Duration::from_secs(10);
/// A connection takes no further request after this time, and is closed after three times as long unless a download goes on.
pub(crate) const CONNECTION_LIFE: Duration = Duration::from_secs(60);
/// Beyond: 431.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;
/// Beyond: 413.
pub(crate) const BODY_BYTES_MAX: usize = 2 << 20;
/// Further fields of a form or an address are ignored.
pub(crate) const FIELDS_MAX: usize = 32;
/// Of a field that is no part of a record: the longest string of the protocol. Beyond: 400.
pub(crate) const FIELD_BYTES_MAX: usize = i16::MAX as usize;

pub(crate) const WORKERS: usize = 4;
pub(crate) const SEARCHES_MAX: usize = 2;
/// Workers that send a record or the rows of a page, and so wait for a browser. A download of all records counts as a search.
pub(crate) const DOWNLOADS_MAX: usize = WORKERS / 2;
/// A download that the browser takes nothing of for this long is cut off. Socket buffers hold megabytes, so a slow reader such as
/// `curl --limit-rate 250k` seems to stand still for most of a minute.
pub(crate) const DOWNLOAD_STALL_MAX: Duration = Duration::from_secs(120);
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Beyond, the download waits for the browser.
pub(crate) const CHUNKS_WAITING_MAX: usize = 4;
const _: () = assert!((CHUNKS_WAITING_MAX + 2) * CHUNK_BYTES < PAGE_BYTES, "the charge for a page covers the chunks of a download");
/// Requests that have a worker or wait for one.
pub(crate) const QUEUE_MAX: usize = 24;
pub(crate) const QUEUED_FOR_MAX: Duration = Duration::from_secs(5);

/// For bodies, Kafka's responses, decompression and pages. The rest of 64 MiB is for connections and sessions.
pub(crate) const MEMORY_BYTES_MAX: usize = 56 << 20;
/// What a request is charged for its rows and its page while it runs.
pub(crate) const PAGE_BYTES: usize = 2 << 20;
const _: () = assert!((WORKERS + SEARCHES_MAX) * PAGE_BYTES * 4 <= MEMORY_BYTES_MAX, "all threads can read ordinary batches at once");

pub(crate) const SESSIONS_MAX: usize = 100;
/// Beyond, that user's least used session ends: one user cannot lock out the others.
pub(crate) const SESSIONS_OF_USER_MAX: usize = 20;
pub(crate) const SESSION_IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// Longest name, password or token. Beyond: 400.
pub(crate) const SECRET_BYTES_MAX: usize = 16 << 10;
/// Kafka clients between two requests, of all sessions together. Beyond, the oldest is closed.
pub(crate) const RESTING_CLIENTS_MAX: usize = 8;
pub(crate) const CLIENT_REST_MAX: Duration = Duration::from_secs(60);
/// Failed logins of an address in [`FAILURES_COUNT_FOR`]. Beyond: 429.
pub(crate) const FAILURES_OF_ADDRESS_MAX: usize = 10;
pub(crate) const FAILURES_MAX: usize = 4096;
pub(crate) const FAILURES_COUNT_FOR: Duration = Duration::from_secs(60);
/// Offsets that a session remembers for rates, and as many for the age of lag. Beyond, it starts anew.
pub(crate) const REMEMBERED_MAX: usize = 400;

pub(crate) const ROWS: usize = 50;
/// A preview has no further pages. Beyond, it gives the number of the others.
pub(crate) const PREVIEW_ROWS: usize = 1_000;
/// The rest of a value is only in its download.
pub(crate) const VALUE_BYTES_SHOWN: usize = 16 << 10;
/// The same for a schema.
pub(crate) const SCHEMA_BYTES_SHOWN: usize = 64 << 10;
/// A longer key or value with a schema is shown as bytes.
pub(crate) const DECODED_BYTES_MAX: usize = 1 << 20;
/// Records, and their bytes, that wait to be decoded together.
pub(crate) const DECODED_AT_ONCE: (usize, usize) = (256, 64 << 10);
/// Of more partitions, the page asks the user to choose.
pub(crate) const PARTITIONS_READ_MAX: usize = 1_000;
/// After this time or so many bytes a search offers to continue.
pub(crate) const SEARCH_MAX: (Duration, usize) = (Duration::from_secs(10), 256 << 20);
/// The same while the script takes the steps and shows their progress.
pub(crate) const SEARCH_STEP_MAX: (Duration, usize) = (Duration::from_secs(1), 8 << 20);
/// The same for plain browsing, and for one step of a live tail.
pub(crate) const BROWSE_MAX: (Duration, usize) = (Duration::from_secs(3), 64 << 20);
/// One fetch holds a shard for some tens of microseconds.
pub(crate) const FETCH_BYTES: i32 = 64 << 10;
