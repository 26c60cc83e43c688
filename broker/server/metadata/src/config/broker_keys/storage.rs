//! Broker settings for the journal, the memory for records, reads from disk and free disk space.

use super::subject::subject;
use crate::config::key::{Spec, Unit};

subject! {
    /// Size of one journal file, rounded up to blocks of 4,096 bytes. Files are written once and then reused. Coreline's own.
    journal_file_bytes: i64 =
        "journal.file.bytes" => Spec::new("67108864").range(64 * 1024, 1024 * 1024 * 1024).unit(Unit::Bytes);
    /// Most bytes of journal files per shard. At the limit appends wait for the flusher. Coreline's own.
    journal_max_bytes: i64 =
        "journal.max.bytes" => Spec::new("536870912").at_least(192 * 1024).unit(Unit::Bytes);
    /// How journal writes become durable: `fua` by durable writes (`O_DSYNC`), `flush` by writes and shared flushes. `probe` measures
    /// both when the journal opens and uses `fua` unless it takes a third longer. Coreline's own.
    journal_sync_mode: String = "journal.sync.mode" => Spec::new("probe").one_of(&["probe", "fua", "flush"]);
    /// Directory in a tmpfs where records of topics with `durability.class=replicated` wait to be written. They are acknowledged at
    /// once and survive the end of the process, not of the machine. `auto` is `/dev/shm`, or the `RuntimeDirectory` of a systemd
    /// service; it is none in a container, and for other users than root whose `/dev/shm` systemd may empty.
    /// Empty: such records are acknowledged after their write. Coreline's own.
    journal_memory_dir: String = "journal.memory.dir" => Spec::new("auto");
    /// Size of that memory per shard, rounded up to blocks of 64 KiB. At the limit records are acknowledged after their write. 0 means
    /// none. Coreline's own.
    journal_memory_bytes: i64 =
        "journal.memory.bytes" => Spec::new("8388608").range(0, 1024 * 1024 * 1024).unit(Unit::Bytes);
    /// Batches of at least this size are written only to their segment, not to the journal too, and are acknowledged after its flush.
    /// -1 chooses by the bytes that wait in a partition; 0 means none. Coreline's own.
    journal_bypass_bytes: i64 = "journal.bypass.bytes" => Spec::new("-1").range(-1, 1024 * 1024 * 1024).unit(Unit::Bytes);
    /// More memory per shard in `journal.memory.dir`, in which the records of busy `replicated` and `memory` partitions wait for their
    /// segment, without the journal. They are acknowledged at once and flushed within about a second. The memory is taken when the first
    /// partition gets busy. -1 is an eighth of `tail.memory.bytes`, at most 32 MiB; 0 means none. Coreline's own.
    journal_bypass_memory_bytes: i64 =
        "journal.bypass.memory.bytes" => Spec::new("-1").range(-1, 256 * 1024 * 1024).unit(Unit::Bytes);
    /// Memory per shard for records that are not in their segment files yet. At the limit appends wait for the flusher. Responses that
    /// clients have not read yet may hold half as much in addition. Coreline's own.
    tail_memory_bytes: i64 =
        "tail.memory.bytes" => Spec::new("268435456").at_least(1024 * 1024).unit(Unit::Bytes);
    /// Further memory per shard in which recent records stay for consumers, from a load of 4 MiB/s until ten minutes after it. With -1
    /// the shards take as much as consumers have had to read from files, up to a quarter of the host's or the cgroup's memory, and give
    /// it back when less than a quarter is available. -1 means none if `tail.memory.bytes` is below its default. Coreline's own.
    tail_spare_bytes: i64 = "tail.spare.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes);
    /// Whether plain sockets get the pages of recent records instead of a copy. With `auto` they do, except under the congestion control
    /// BBR. Coreline's own.
    tail_lending: String = "tail.lending" => Spec::new("auto").one_of(&["auto", "always", "never"]);
    /// Let busy shards keep records in huge pages where the host allows them, which makes direct I/O cheaper. Before Linux 6.18
    /// that needs the host's setting `madvise`. Coreline's own.
    tail_huge_pages: bool = "tail.huge.pages" => Spec::new("true");
    /// Memory per shard for loaded segment indexes. At the limit the index loaded longest ago is dropped and loaded again when needed.
    /// Coreline's own.
    index_memory_bytes: i64 =
        "index.memory.bytes" => Spec::new("33554432").at_least(64 * 1024).unit(Unit::Bytes);
    /// Segment files that a shard keeps open. At the limit the one idle longest is closed. 0 takes an equal share of half the
    /// descriptors that the process may open (`ulimit -n`), 4,096 at most. Coreline's own.
    segment_files_max: i32 = "segment.files.max" => Spec::new("0").range(0, 1_000_000);
    /// Send records that are on disk from the page cache with `sendfile`. Otherwise they are read into memory with direct I/O, as on
    /// kernels that do not report what is in the page cache. Coreline's own.
    segment_sendfile_enable: bool = "segment.sendfile.enable" => Spec::new("true");
    /// Threads of the process that read old records into the page cache. Coreline's own.
    read_ahead_threads: i32 = "read.ahead.threads" => Spec::new("2").range(1, 64);
    /// Most bytes that are read ahead of consumers at once, for the whole process. 0 disables reading ahead. Coreline's own.
    read_ahead_bytes: i64 = "read.ahead.bytes" => Spec::new("33554432").at_least(0).unit(Unit::Bytes);
    /// Memory per shard for old records that are read past the page cache for a lone consumer, which takes less CPU time. Responses
    /// that clients have not read yet may hold half as much in addition. At the limit, and with 0, the records go through the page
    /// cache, which suits a slow disk whose records are read again and again. Coreline's own.
    read_direct_bytes: i64 = "read.direct.bytes" => Spec::new("67108864").at_least(0).unit(Unit::Bytes);

    /// Free bytes in the data directory's file system below which produce requests are refused with KAFKA_STORAGE_ERROR, which clients
    /// retry. Accepted records that are not in segments yet do not count as free. -1 takes 2 %, between 64 and 512 MiB (a quarter of a
    /// file system smaller than 256 MiB); 0 never refuses. Coreline's own.
    log_dir_free_min_bytes: i64 = "log.dir.free.min.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes);
    /// Free bytes from which produce requests are accepted again, at least `log.dir.free.min.bytes`. -1 takes a quarter more than that.
    /// Coreline's own.
    log_dir_free_resume_bytes: i64 = "log.dir.free.resume.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes);
    /// Most bytes in `lost/tails/` of each data directory, where a replica keeps acknowledged records that its leader lacks: those with
    /// `acks=1` after a failover, and all after an unclean election or `coreline cluster recover`. A replica whose records do not fit keeps
    /// them in its log and stays out of sync. 0 keeps nothing, as Kafka does. Coreline's own.
    log_dir_lost_max_bytes: i64 = "log.dir.lost.max.bytes" => Spec::new("10737418240").at_least(0).unit(Unit::Bytes);
}
