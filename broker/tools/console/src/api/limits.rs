//! The bounds of the HTTP API. Beyond one of them a request gets 503, unless its line says otherwise.

use std::time::Duration;

pub(super) const CONNECTIONS_MAX: usize = 1024;
/// Connections beyond the bound that are being told so. Further ones are closed.
pub(super) const REFUSALS_MAX: usize = 256;
/// For the first byte and the TLS handshake, each. Then the connection is closed.
pub(super) const OPENED_WITHIN: Duration = Duration::from_secs(30);
/// From one response to the headers of the next request. Longer than the 60 s after which load balancers close, so that they close first.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(75);
/// Beyond: 431.
pub(super) const HEAD_BYTES_MAX: usize = 32 << 10;
/// Beyond: 413.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;
/// Beyond: 408.
pub(super) const BODY_WITHIN: Duration = Duration::from_secs(30);
/// A body is held as it came, as records, as a batch and in the request to the broker.
pub(super) const COPIES_OF_BODY: usize = 4;
/// Of a topic or of metadata in a body: the longest string of the protocol. The bound on headers limits the names in a path. Beyond: 422.
pub(super) const NAME_BYTES_MAX: usize = i16::MAX as usize;
/// For bodies, Kafka's responses, decompression and unsent responses.
pub(super) const MEMORY_BYTES_MAX: usize = 256 << 20;

// Each kind of work has threads of its own, so that a slow one cannot stop the lookups of serializers.
pub(super) const LOOKUPS_MAX: usize = 16;
pub(super) const SCHEMA_CHANGES_MAX: usize = 16;
pub(super) const TRANSFERS_MAX: usize = 32;
/// A larger schema is written as JSON by one of those threads, not by the one that serves all connections.
pub(super) const AT_ONCE_BYTES_MAX: usize = 64 << 10;
/// Logins count as failed while they are checked, so this must stay well below the failures that an address may have.
pub(super) const LOGINS_MAX: usize = 4;
const _: () = assert!(2 * LOGINS_MAX <= crate::limits::FAILURES_OF_ADDRESS_MAX);
/// Reads with a timeout. Unlike other work, they do not queue.
pub(super) const WAITING_READS_MAX: usize = 64;
pub(super) const THREADS_MAX: usize = LOOKUPS_MAX + SCHEMA_CHANGES_MAX + TRANSFERS_MAX + LOGINS_MAX + WAITING_READS_MAX;
/// The queues hold at most one request per connection.
pub(super) const QUEUED_FOR_MAX: Duration = Duration::from_secs(15);
/// For one operation of the Kafka client, with its retries.
pub(super) const OPERATION_MAX: Duration = Duration::from_secs(10);
/// The same for a request that may wait for the parser of schemas, which has a low priority and gives up after 60 s.
pub(super) const PARSED_WITHIN: Duration = Duration::from_secs(65);
/// From the headers of a request to its response, whatever happens. Then the connection is closed.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(240);

/// Credentials that are remembered, right or wrong. Beyond, the least used are forgotten, wrong ones first.
pub(super) const ACCOUNTS_MAX: usize = 1024;
/// Then the broker checks the credentials again.
pub(super) const LOGIN_REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// Credentials that nobody sends for this long are forgotten.
pub(super) const ACCOUNT_IDLE_MAX: Duration = Duration::from_secs(10 * 60);
/// How often a Kafka client asks whether an ACL with a host has come to apply to its user. It also asks after each change of the metadata.
pub(super) const HOSTS_CHECKED_EVERY: Duration = Duration::from_secs(1);
/// Kafka clients between two requests, of all users together. Beyond, the oldest is closed.
pub(super) const RESTING_CLIENTS_MAX: usize = 128;
/// Topics and groups whose leaders and coordinators such a client remembers. Beyond, it forgets them all.
pub(super) const KNOWN_ROUTES_MAX: usize = 64;
pub(super) const CLIENT_REST_MAX: Duration = Duration::from_secs(120);

/// Records, headers or offsets in one request. Beyond: 413.
pub(super) const ITEMS_MAX: usize = 100_000;
/// Records are sent in batches of this size, and in smaller ones to a topic that refuses those.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// Records that are not stored after this time get a retriable error.
pub(super) const PRODUCE_MAX: Duration = Duration::from_secs(30);
pub(super) const READ_BYTES_DEFAULT: usize = 1 << 20;
/// A larger `max_bytes` counts as this.
pub(super) const READ_BYTES_MAX: usize = 8 << 20;
/// A longer `timeout` counts as this.
pub(super) const READ_WAIT_MAX: Duration = Duration::from_secs(60);
/// How soon a waiting read notices that its client has left.
pub(super) const READ_WAIT_STEP: Duration = Duration::from_secs(1);
