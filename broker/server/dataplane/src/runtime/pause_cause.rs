//! Decides who is to blame for a long poll: the label `cause` of `coreline_pause_seconds`. Pure.

use std::time::Duration;

/// What the scheduler tells of one poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct LongPoll {
    pub(super) took: Duration,
    /// That without the waits for the CPU and the standstills of the whole process.
    pub(super) own: Duration,
    /// The thread's CPU time, which includes some work before the poll and excludes what a hypervisor took.
    pub(super) ran_at_most: Duration,
}

/// What took most of a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Cause {
    Broker,
    Host,
    /// The thread neither ran nor waited for its CPU. It was blocked in the kernel, or the hypervisor had the CPU.
    Unknown,
}

impl Cause {
    /// Without a hypervisor, a thread that neither ran nor waited for its CPU was blocked, which is the broker's fault.
    pub(super) fn of(poll: LongPoll, has_hypervisor: bool) -> Cause {
        let half = poll.took / 2;
        if poll.own < half {
            Cause::Host
        } else if has_hypervisor && poll.ran_at_most < half {
            Cause::Unknown
        } else {
            Cause::Broker
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_off_the_cpu_is_the_brokers_only_where_nobody_can_steal_it() {
        let ms = Duration::from_millis;
        let causes = |own_ms, ran_ms| {
            let poll = LongPoll { took: ms(10), own: ms(own_ms), ran_at_most: ms(ran_ms) };
            [false, true].map(|has_hypervisor| Cause::of(poll, has_hypervisor))
        };
        assert_eq!(causes(10, 11), [Cause::Broker; 2]);
        assert_eq!(causes(5, 5), [Cause::Broker; 2]);
        assert_eq!(causes(4, 4), [Cause::Host; 2]);
        assert_eq!(causes(10, 4), [Cause::Broker, Cause::Unknown]);
    }
}
