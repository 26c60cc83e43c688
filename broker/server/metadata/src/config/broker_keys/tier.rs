//! Broker settings for tiered storage.

use super::subject::subject;
use crate::config::key::{Spec, Unit};

subject! {
    /// Let topics move older records to `remote.log.storage.url`.
    remote_log_storage_system_enable: bool = "remote.log.storage.system.enable" => Spec::new("false");
    /// Remote storage: `s3://BUCKET/PREFIX`, or the absolute path of a directory that all nodes share. Coreline's own.
    remote_log_storage_url: String = "remote.log.storage.url" => Spec::new("").only_when_set();
    /// The S3 service, as `http[s]://HOST[:PORT]`. Without it, `AWS_ENDPOINT_URL` or `AWS_REGION` decides. Coreline's own.
    remote_log_storage_endpoint: String = "remote.log.storage.endpoint" => Spec::new("").only_when_set();
    /// Whether the bucket's name goes into the path or into the host name; `auto` decides by the endpoint. Coreline's own.
    remote_log_storage_addressing: String = "remote.log.storage.addressing" =>
        Spec::new("auto").one_of(&["auto", "path", "virtual"]).only_when_set();
    /// A file with the lines `aws_access_key_id=...` and `aws_secret_access_key=...`, which is read for each request. Without it, the keys
    /// are `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Coreline's own.
    remote_log_storage_keys_file: String = "remote.log.storage.keys.file" => Spec::new("").only_when_set();
    /// How often the cluster renews its claim to remote storage. A starting node removes no object for four times as long. Coreline's own.
    remote_log_storage_lease_ms: i64 = "remote.log.storage.lease.ms" =>
        Spec::new("60000").range(100, 86_400_000).unit(Unit::Ms).only_when_set();
    /// Most uploads of a node at a time, each with 70 MiB of memory. It uses more than 2 only while they wait for remote storage.
    /// If not set,
    /// 12, or fewer with a `tail.memory.bytes` below 240 MiB. Coreline's own.
    remote_log_storage_uploads_max: Option<i32> = "remote.log.storage.uploads.max" => Spec::unset().range(2, 64);
    /// Time between two rounds of retention for tiered topics, unless `log.retention.check.interval.ms` is shorter.
    remote_log_manager_task_interval_ms: i64 = "remote.log.manager.task.interval.ms" => Spec::new("30000").at_least(1).unit(Unit::Ms);
    /// Bytes per second that this node may upload.
    remote_log_manager_copy_max_bytes_per_second: i64 = "remote.log.manager.copy.max.bytes.per.second" =>
        Spec::new("9223372036854775807").at_least(1).unit(Unit::Bytes).dynamic();
    /// Bytes per second that this node may read from remote storage for consumers.
    remote_log_manager_fetch_max_bytes_per_second: i64 = "remote.log.manager.fetch.max.bytes.per.second" =>
        Spec::new("9223372036854775807").at_least(1).unit(Unit::Bytes).dynamic();
    /// Longest search by time in remote storage.
    remote_list_offsets_request_timeout_ms: i64 = "remote.list.offsets.request.timeout.ms" =>
        Spec::new("30000").at_least(1).unit(Unit::Ms).dynamic();
}
