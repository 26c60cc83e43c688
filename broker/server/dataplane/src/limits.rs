//! Fixed limits of the network code, the mesh and the executors, each with the effect of reaching it.
//!
//! Limits that operators may need to change are settings instead.

pub use coreline_controller::limits::*;

/// Smallest receive buffer of a connection, in bytes. It grows as bytes arrive, and shrinks to this size after a big frame.
pub(crate) const RECEIVE_BUFFER_BYTES: usize = 16 * 1024;
/// After an idle period, a connection that has sent big frames gets a full buffer for its next frame at once only up to this size, in
/// bytes; beyond it, the buffer grows with the received bytes.
pub(crate) const RECEIVE_TRUST_BYTES: usize = 1024 * 1024;
/// Most bytes read from a socket by one `recv`, which limits how long the task runs without yielding.
pub(crate) const RECEIVE_STEP_BYTES: usize = 256 * 1024;
/// While a frame lacks this much or more, the shard is woken only when the rest has arrived, or [`RECEIVE_STEP_BYTES`] of it.
pub(crate) const RECEIVE_AWAITED_BYTES_MIN: usize = 32 * 1024;
/// A frame at least this big gets its own buffer, which grows with the received bytes and not with the announced length.
pub(crate) const BIG_FRAME_BYTES: usize = 64 * 1024;
/// Longest header of a request: a client id has up to 32 KiB. A longer one closes the connection.
pub(crate) const REQUEST_HEADER_BYTES_MAX: usize = 64 * 1024;
/// Largest fetch request that may wait for its full `max_wait_ms`; one with 10,000 partitions is smaller. Larger ones wait for at most half
/// a second, because they hold memory.
pub(crate) const PATIENT_FETCH_BYTES_MAX: usize = 1 << 20;
/// Most partitions that a connection without a session keeps between fetches; a larger fetch asks all its shards each time.
pub(crate) const WATCHED_PARTITIONS_MAX: usize = 8 * 1024;
/// Most consumers of a shard whose watches keep their credits of the mesh between fetches; with more, no watch outlasts its fetch.
pub(crate) const WATCHING_CONNECTIONS_MAX: usize = MESH_PARKED_CREDITS / 2;
/// A connection that begins no fetch for so long loses its watches.
pub(crate) const WATCHES_KEPT: std::time::Duration = std::time::Duration::from_secs(60);
/// Longest time that a request waits for earlier responses so that its connection can move to another shard; then the move is put off.
pub(crate) const MOVE_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(1);
/// Most requests in flight per connection; the next one is not read until the oldest is answered.
pub(crate) const IN_FLIGHT_REQUESTS_MAX: usize = 128;
/// Largest request that may wait for earlier responses without a time limit. A bigger one holds too much memory and closes its connection
/// after [`HELD_UP_SECONDS`].
pub(crate) const HELD_UP_BYTES_MAX: usize = 1 << 20;
/// Seconds after which a connection with a waiting request is checked: if the client has closed it, no more responses are sent.
pub(crate) const HELD_UP_SECONDS: u64 = 30;
/// Most bytes of completed responses that wait for the socket of a connection; above it, no further request is started.
pub(crate) const PENDING_RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most bytes of a connection's requests whose records are not in a log yet; further ones are not read. One request may be larger.
pub(crate) const UNAPPENDED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A connection that holds at most so many bytes of requests, or of unread responses, goes on whatever the others hold.
pub(crate) const CONNECTION_ALLOWANCE_BYTES: usize = 16 * 1024;
/// Seconds for which a client may read nothing of its responses while others wait for their memory; then its connection is closed.
pub(crate) const UNREAD_SECONDS: u64 = 3;
/// Requests that a connection starts before it yields to others.
pub(crate) const REQUESTS_PER_TURN: usize = 32;
/// Time after which a connection or a lane of the mesh yields before its next request or step.
pub const TURN: std::time::Duration = std::time::Duration::from_micros(300);
/// Largest step of one `sendfile`, in bytes.
pub(crate) const SENDFILE_STEP_BYTES: usize = 256 * 1024;
/// The same while a journal write or flush is in flight, since the responses that wait for it are delayed by each step.
pub(crate) const SENDFILE_SHORT_STEP_BYTES: usize = 64 * 1024;
/// Bytes of a segment file that a read-ahead thread reads into the page cache at a time.
pub(crate) const READ_WINDOW_BYTES: u64 = 1024 * 1024;
/// Parts of a response that are checked at its start, so that those on disk are read while others are sent.
pub(crate) const READ_ANNOUNCED_MAX: usize = 16;
/// Most parts of one `sendmsg` call; further ones are sent by the next call.
pub(crate) const SEND_PARTS_MAX: usize = 64;
/// Bytes from memory that a connection sends before it yields to others; from files, it is one step.
pub(crate) const SEND_STEP_BYTES: usize = 256 * 1024;
/// Smallest amount that a call counts towards [`SEND_STEP_BYTES`], because each call takes time.
pub(crate) const SEND_CALL_BYTES: usize = 16 * 1024;
/// Most bytes that one call sends from memory, because the shard cannot yield while the kernel copies. A longer part takes several calls.
pub(crate) const SEND_CALL_BYTES_MAX: usize = 2 * SEND_STEP_BYTES;
/// The fraction of a big frame that must arrive within [`FRAME_PROGRESS_SECONDS`]: one part in this many, but at least 64 KiB or the whole
/// frame.
pub(crate) const FRAME_PROGRESS_PARTS: usize = 128;
/// Most new connections per second and shard; further ones wait in the listener's backlog.
pub const CONNECTIONS_PER_SECOND: u32 = 500;
/// Most connections that a shard delays because of `connection_creation_rate`; further ones are closed immediately.
pub(crate) const HELD_CONNECTIONS_MAX: i64 = 1024;
/// Largest request before a client has logged in; a larger one closes the connection.
pub(crate) const STRANGER_FRAME_BYTES_MAX: usize = 64 * 1024;
/// Time for the TLS handshake and the login together, without the time that the broker takes; then the connection is closed.
pub(crate) const STRANGER_TIME: std::time::Duration = std::time::Duration::from_secs(10);
/// Connections that may be in their handshake or login, in all and from one address, however low `max.connections` is.
pub(crate) const STRANGERS_MIN: usize = 32;
/// Most addresses whose failed handshakes and logins are logged in a minute; further ones are only counted.
pub(crate) const STRANGERS_LOGGED_MAX: usize = 1024;
/// Steps of TLS handshakes with clients that a shard runs on its pool threads at a time; further ones wait, and addresses take turns.
pub(crate) const HANDSHAKE_STEPS_AT_ONCE: usize = 1;
/// Most steps of one handshake, which usually has two; more close the connection.
pub(crate) const HANDSHAKE_STEPS_MAX: usize = 32;
/// Most bytes of the records of one message in a handshake; more close the connection.
pub(crate) const HANDSHAKE_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Bytes that are read from a socket or a file, or encrypted, at a time on a connection with TLS.
pub(crate) const TLS_STEP_BYTES: usize = 128 * 1024;
/// Most records in a row without data, such as empty ones and changes of keys; more close the connection.
pub(crate) const TLS_IDLE_RECORDS_MAX: u32 = 32;
/// Each sent record allows one more, up to this number: Java asks for a new key after every record until it has one.
pub(crate) const TLS_IDLE_RECORDS_EARNED_MAX: u32 = 16 * 1024;
/// How often the files of keys and certificates are compared with those in use.
pub(crate) const CERTIFICATES_CHECKED_EVERY: std::time::Duration = std::time::Duration::from_secs(5);
/// Smallest backlog of the listener, so that the kernel does not reject bursts within the accept rate.
pub const LISTEN_BACKLOG_MIN: i32 = 1024;
/// How long a start waits for a process that has just ended to release the address, before it fails.
pub(crate) const ADDRESS_RELEASE: std::time::Duration = std::time::Duration::from_millis(500);
/// Most log lines that wait to be written; further ones are dropped, and their number is logged.
pub const LOG_QUEUE_LINES_MAX: usize = 4096;
/// The same in bytes.
pub const LOG_QUEUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most bytes of an admin request's head; a longer one gets status 431.
pub const ADMIN_HEAD_BYTES_MAX: usize = 8 * 1024;
/// Most admin connections; further ones are closed immediately.
pub const ADMIN_CONNECTIONS_MAX: usize = 32;
/// Time limit of an admin request in seconds, from the connection to the response.
pub const ADMIN_SECONDS: u64 = 10;
/// Seconds without progress in a frame after which the connection is closed.
pub(crate) const FRAME_PROGRESS_SECONDS: u64 = 30;
/// How long a connection that is closing, because the client closed it or violated the protocol, is kept to send pending responses after
/// its requests are carried out.
pub(crate) const LAST_ANSWERS: std::time::Duration = std::time::Duration::from_secs(1);

/// Most users whose password a shard remembers as checked; then it forgets all of them.
pub(crate) const CHECKED_PASSWORDS_MAX: usize = 10_000;
/// Logins whose password or signature a shard checks on pool threads at the same time; further ones wait.
pub(crate) const LOGIN_CHECKS_MAX: usize = 1;
/// Largest SASL message in bytes, also in a re-authentication; a longer one fails the login.
pub(crate) const SASL_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// The same for GSSAPI. Active Directory's tokens grow with a user's groups, up to 65,535 bytes.
pub(crate) const KERBEROS_MESSAGE_BYTES_MAX: usize = 128 * 1024;
/// Largest request before the login on a listener with GSSAPI: such a message, and a header.
pub(crate) const KERBEROS_FRAME_BYTES_MAX: usize = KERBEROS_MESSAGE_BYTES_MAX + 4096;
/// Longest wait for the check of a Kerberos message; then the connection is closed, so that the client tries again.
pub(crate) const KERBEROS_CHECK_WITHIN: std::time::Duration = std::time::Duration::from_secs(5);
/// Checks that wait for the Kerberos thread: one of each shard, and those that were given up. A further login's connection is closed.
pub(crate) const KERBEROS_CHECKS_QUEUED_MAX: usize = 512;
/// Most groups in an OAuth token; one with more is refused.
pub(crate) const GROUPS_MAX: usize = 2048;
/// Most connections to the operator socket; further ones are closed immediately.
pub(crate) const OPERATOR_CONNECTIONS_MAX: usize = 64;

/// The default of `transaction.coordinator.max.ids`.
pub(crate) const TRANSACTIONAL_IDS_MAX: usize = 1_000_000;

/// Most lists, boxes or buffers of one kind that a shard keeps for later requests; further ones are freed.
pub(crate) const SPARES_MAX: usize = 512;
/// Largest list that is kept, in bytes: that of a request with a few hundred partitions.
pub(crate) const SPARE_LIST_BYTES: usize = 64 * 1024;
/// Most bytes of kept buffers of one size.
pub(crate) const SPARE_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// A pair of share group and partition is dropped from memory when nobody has fetched from it for this long.
pub(crate) const SHARE_IDLE: std::time::Duration = std::time::Duration::from_secs(300);
/// Share groups whose settings a shard remembers.
pub(crate) const SHARE_GROUPS_CACHED: usize = 2048;
/// Most bytes of records in a ShareFetch response, which holds them in memory. Its first batch may be larger.
pub(crate) const SHARE_FETCH_BYTES_MAX: i32 = 16 << 20;
/// Bytes of one read for a share group.
pub(crate) const SHARE_READ_BYTES: i32 = 256 << 10;
/// Most such reads per partition and response.
pub(crate) const SHARE_READS_MAX: usize = 128;
/// Bytes that a shard keeps of these reads for the next fetches. Beyond it, each fetch reads for itself.
pub(crate) const SHARE_CACHED_BYTES_MAX: i64 = 32 << 20;
/// A batch that unpacks to more is sent whole to share consumers, and not copied into dead letters.
pub(crate) const SHARE_UNPACKED_BYTES_MAX: usize = 16 << 20;

/// Messages in one lane of the mesh (one ordered pair of shards), a power of two. When it is full, the sender queues within its credits.
pub(crate) const MESH_LANE_MESSAGES: usize = 256;
/// Messages in all lanes to one shard: with many shards each lane is shorter, because their number grows with the square.
pub(crate) const MESH_SHARD_MESSAGES: usize = 2048;
/// Most open ordinary requests from one shard to another, and the same number of appends; further callers wait.
pub const MESH_CREDITS: usize = 1024;
/// Most open long polls from one shard to another; further callers wait.
pub const MESH_PARKED_CREDITS: usize = 16 * 1024;
/// Longest time that the cancellation of a long poll waits for a request to the same shard; then it is sent alone.
pub(crate) const MESH_CANCEL_WITHIN: std::time::Duration = std::time::Duration::from_millis(100);
/// Messages that the receiver of a lane handles before it yields.
pub(crate) const MESH_MESSAGES_PER_TURN: usize = 128;

/// Entries of each ring's submission queue.
pub const RING_ENTRIES: usize = 128;
/// Threads of a shard's blocking pool, for page cache misses, handshakes and renames. Not pinned.
pub const BLOCKING_THREADS: usize = 4;
/// Most computations for clients that a shard runs at a time, such as recompressions, and no more than there are CPUs; further ones wait.
pub(crate) const COMPUTE_THREADS_MAX: usize = 4;

const _: () = assert!(MESH_LANE_MESSAGES.is_power_of_two(), "the lane's ring masks its index");
const _: () = assert!(RECEIVE_BUFFER_BYTES <= BIG_FRAME_BYTES, "a small frame must fit a small buffer after at most two doublings");
const _: () = assert!(SENDFILE_STEP_BYTES as u64 <= READ_WINDOW_BYTES, "a step lies in at most two windows");
const _: () = assert!(SENDFILE_STEP_BYTES <= 256 * 1024, "a longer step would hold the shard for more than about 30 us");
