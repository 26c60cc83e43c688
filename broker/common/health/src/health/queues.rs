//! What health says of share groups whose dead letters wait for their topic. Pure.

use coreline_text::visible;
use serde::{Deserialize, Serialize};

use super::judge::HIDDEN;
use super::{Condition, Facts, Finding, Report, Symptom};

/// A share group that cannot write its dead letters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StuckQueue {
    /// The group.
    pub group: String,
    /// Its dead-letter topic.
    pub topic: String,
    /// What is wrong with that, without its name.
    pub why: String,
}

impl Facts {
    /// Removes the names of the stuck queues that the caller may not know.
    pub fn hide_queues(&mut self, may_know: impl Fn(&StuckQueue) -> bool) {
        let hide = |queue| if may_know(&queue) { queue } else { StuckQueue { group: HIDDEN.into(), topic: HIDDEN.into(), ..queue } };
        for report in self.reports.values_mut() {
            if let Report::Given(own) = report {
                own.stuck_queues = std::mem::take(&mut own.stuck_queues).into_iter().map(hide).collect();
            }
        }
    }
}

pub(super) fn problems(id: i32, own: &Condition) -> impl Iterator<Item = Finding> {
    own.stuck_queues.iter().map(move |StuckQueue { group, topic, why }| {
        let (group, topic) = (visible::label(group), visible::label(topic));
        let what = format!("dead letters of the group {group} wait on node {id} for the topic {topic}: {why}");
        Symptom::GivenUpJobs
            .finding(what, "correct the topic, or the group's errors.deadletterqueue.topic.name; the queue goes on by itself")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{State, judge};

    #[test]
    fn a_stuck_queue_fails_health_and_is_named_to_those_who_may_know_it() {
        let queue = |group: &str| StuckQueue { group: group.into(), topic: format!("dlq.{group}"), why: "it is missing".into() };
        let own = Condition { stuck_queues: [queue("open"), queue("secret")].into(), ..Condition::default() };
        let mut facts = Facts { state: State::sample(&[""], &[]), reports: [(1, Report::Given(own))].into(), ..Facts::default() };
        facts.hide_queues(|queue| queue.group == "open");
        let health = judge(&facts);
        let said = format!("{:?}", health.problems);
        assert!(!health.healthy && health.problems.len() == 2 && said.contains("dlq.open") && !said.contains("secret"), "{said}");
    }
}
