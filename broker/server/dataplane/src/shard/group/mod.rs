//! The group coordinator on the metadata shard: connects its driver to this shard's executor, clocks and partitions.

pub mod fence;
pub mod log_starts;
pub mod told;

use std::cell::OnceCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::Shard;
use super::topic_log::{TopicLog, compacted_topic, if_set};
use crate::config::Config;
use crate::controller::NewTopic;
use crate::coordinator::machine::Machine;
use crate::coordinator::{DriverConfig, GroupConfig, GroupCoordinator, GroupDriver, LocalFuture, Now, Runtime};
use crate::metadata::image::GROUP_OFFSETS_TOPIC;
use crate::random;
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue};
use crate::time;

/// The group coordinator's driver with the shard's log and runtime.
pub type ShardGroupDriver = GroupDriver<TopicLog, ShardRuntime>;

/// Creates the driver. `shard` may be set later, because nothing is loaded before the driver runs.
pub fn driver(config: &Config, shard: Rc<OnceCell<Weak<Shard>>>) -> ShardGroupDriver {
    let machine = GroupCoordinator::new(GroupConfig::from(config));
    let log = TopicLog::new(shard, GroupCoordinator::TOPIC, new_topic);
    GroupDriver::new(machine, DriverConfig::of_groups(config), log, ShardRuntime)
}

/// Settings for creating `__consumer_offsets`: compacted, as in Kafka.
fn new_topic(config: &Config) -> NewTopic {
    let configs = [("compression.type", "producer".to_owned()), ("segment.bytes", config.offsets_topic_segment_bytes.to_string())];
    let factor = if_set(config, "offsets.topic.replication.factor", config.offsets_topic_replication_factor);
    compacted_topic(GROUP_OFFSETS_TOPIC, config.offsets_topic_num_partitions, factor, configs)
}

/// This shard's executor, with the system's clocks and random numbers.
#[derive(Clone, Copy, Debug)]
pub struct ShardRuntime;

impl Runtime for ShardRuntime {
    fn now(&self) -> Now {
        let wall_ms = time::latest_ms();
        Now { ticks_ms: time::monotonic_ms(), wall_ms, doubt_ms: (wall_ms - time::passed_ms()).max(0) }
    }

    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()> {
        // Zero means to let all other tasks run.
        if duration.is_zero() { Box::pin(task_queue::reactor_turn()) } else { Box::pin(clock::sleep(duration)) }
    }

    fn spawn(&self, task: LocalFuture<'static, ()>) {
        task_queue::spawn(Queue::Net, "coordinator", task).detach();
    }

    fn random(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        // A member id must be unique, not secret. The start fails on a system without random numbers.
        let _ = random::fill(&mut bytes);
        bytes
    }
}
