//! Sizes and bounds of the storage layer, checked against each other at compile time. Each says what happens when it is reached.

/// Smallest alignment of direct I/O that is ever used, in bytes; devices that ask for more get more.
pub(crate) const ALIGNMENT_MIN: usize = 4096;
/// Largest alignment accepted from a device, in bytes; a device that asks for more is refused.
pub const ALIGNMENT_MAX: usize = 64 * 1024;
/// Sector: the unit in which a crash may tear a write, in bytes.
pub(crate) const SECTOR: usize = 512;

/// Largest frame of a journal, in bytes; a longer entry is split over several frames.
pub(crate) const JOURNAL_FRAME_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A frame is at most this part of a journal file, so that little is lost at the end of a file.
pub(crate) const JOURNAL_FRAMES_PER_FILE_MIN: u64 = 4;
/// Smallest journal file, in bytes.
pub(crate) const JOURNAL_FILE_BYTES_MIN: u64 = 1024 * 1024;
/// Largest journal file, in bytes.
pub(crate) const JOURNAL_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Fewest journal files: one is written while the other waits for the flusher.
pub(crate) const JOURNAL_FILES_MIN: u64 = 2;
/// Most journal files.
pub const JOURNAL_FILES_MAX: u64 = 4096;
/// Bytes written to a journal since the last checkpoint that make the next one due, so that a start has little to read.
pub(crate) const RESTART_BYTES: u64 = 32 << 20;
/// Most frames of one journal that may be in flight.
pub(crate) const JOURNAL_IN_FLIGHT_MAX: usize = 16;
/// Largest entry that replay gathers from its fragments, in bytes; a larger one is corruption.
pub(crate) const JOURNAL_ENTRY_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// Least shared memory of a journal, in bytes.
pub const SHARED_MEMORY_BYTES_MIN: usize = 512 * 1024;
/// Most shared memory of a journal, in bytes.
pub const SHARED_MEMORY_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Bytes that a thread which reads old records asks the device for at once: a journal's write waits behind what the device is already
/// doing.
pub(crate) const READ_PIECE_BYTES: u64 = 128 * 1024;
/// The same for reads into memory while nobody produces: what consumers ask of a partition by default, with the blocks at both ends.
pub(crate) const READ_PIECE_ALONE_BYTES: u64 = 1280 * 1024;
/// Nobody produces if no write of a journal has begun for so long.
pub(crate) const READ_ALONE_AFTER: std::time::Duration = std::time::Duration::from_millis(250);
/// While writes of the journal are in flight, such a thread begins one piece in this time: what consumers of old records get beside a
/// producer that never pauses, 64 MiB/s for each thread.
pub(crate) const READ_PIECE_EVERY: std::time::Duration = std::time::Duration::from_millis(2);
/// The longest that a piece waits for a write in flight, when the pieces before it came earlier than that; then it is read anyway.
pub(crate) const READ_GIVES_WAY_MAX: std::time::Duration = std::time::Duration::from_millis(50);
/// How often it looks whether they are done.
pub(crate) const READ_GIVES_WAY_STEP: std::time::Duration = std::time::Duration::from_micros(150);
/// How far ahead of a sequential reader its file is read, in bytes, as far as the budget of the process goes.
pub const READ_AHEAD_BYTES: u64 = 4 * 1024 * 1024;
/// How often threads that read old records look whether CPU time was taken from this machine or process.
pub(crate) const READ_RATE_CHECK_EVERY: std::time::Duration = std::time::Duration::from_millis(50);
/// More bytes than this between two looks (80 MB/s), and the process counts as busy with old records.
pub(crate) const READ_BUSY_BYTES: u64 = 4_000_000;
/// For so long.
pub(crate) const READ_BUSY_FOR: std::time::Duration = std::time::Duration::from_millis(500);
/// One part in so many of the time may be lost for ever: less does not reach a producer's p99.
pub(crate) const READ_RATE_LOST_PART: u32 = 100;
/// Once the losses beyond that part add up to more than this while producers wait, old records are read more slowly: at half the
/// rate, and at three quarters each later time.
pub(crate) const READ_RATE_LOST_MAX: std::time::Duration = std::time::Duration::from_millis(5);
/// The limit never goes below this, in bytes per second.
pub(crate) const READ_RATE_LEAST: u64 = 200_000_000;
/// Nor below this for each CPU, which takes a thirtieth of it: losses at that rate have another cause.
pub(crate) const READ_RATE_LEAST_PER_CPU: u64 = 100_000_000;
/// Above this there is no limit, in bytes per second.
pub(crate) const READ_RATE_MOST: u64 = 4_000_000_000;
/// How long it takes until a lower limit shows in what is lost.
pub(crate) const READ_RATE_SETTLES: std::time::Duration = std::time::Duration::from_millis(200);
/// A pause in reading after which the limit is forgotten.
pub(crate) const READ_RATE_KEPT: std::time::Duration = std::time::Duration::from_secs(60);
/// What the limit gains per second in which nothing is lost, as a part of itself.
pub(crate) const READ_RATE_GROWTH: f64 = 0.02;

/// Largest size that a stored batch may unpack to: the largest `max.message.bytes`. Its leader has applied the limit of its time.
pub const UNPACKED_BYTES_MAX: usize = i32::MAX as usize;

/// Longest small metadata file that is read whole, in bytes; a longer one is refused as damaged.
pub(crate) const SMALL_FILE_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(ALIGNMENT_MIN.is_power_of_two() && ALIGNMENT_MAX.is_power_of_two() && ALIGNMENT_MIN.is_multiple_of(SECTOR));
// The smallest frame limit (a quarter of the smallest file) must still hold a header and an entry at the largest alignment.
const _: () = assert!(JOURNAL_FILE_BYTES_MIN / JOURNAL_FRAMES_PER_FILE_MIN >= 2 * ALIGNMENT_MAX as u64);
const _: () = assert!(JOURNAL_FRAME_BYTES_MAX.is_multiple_of(ALIGNMENT_MAX));
// Lengths inside a frame and of an entry are 32-bit fields on the disk.
const _: () = assert!(JOURNAL_ENTRY_BYTES_MAX <= u32::MAX as u64 && JOURNAL_FRAME_BYTES_MAX as u64 <= u32::MAX as u64);
