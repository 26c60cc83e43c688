//! `Share`: one load host's part of a scenario, as changes of its keys. Pure.
//!
//! With enough topics, each host gets some of them with their producers and consumers. With fewer, each host gets topics of its own, and
//! their partitions are dealt out. A host needs at least one of everything, so a small scenario grows.

use crate::number::number;
use crate::scenario::{Scenario, Shape};

/// The smallest `load.rate`.
const RATE_MIN: f64 = 0.001;

/// What one host runs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Share {
    /// `KEY=VALUE`, as for `--set`.
    pub(super) changes: Vec<String>,
    /// Its part of the rate, from 0 to 1.
    pub(super) part: f64,
    new_partitions: u64,
    producers: u64,
    consumers: u64,
}

/// Refuses a scenario that hosts cannot share.
pub(crate) fn check(scenario: &Scenario) -> Result<(), String> {
    let why = match () {
        () if scenario.restart.is_some() || scenario.start_up.is_some() || scenario.pauses.is_some() => "starts and stops the server",
        () if scenario.has_named_streams() => "has streams",
        () if scenario.tool.is_some() => "runs a stock client",
        () if scenario.is_bulk => "watches the server's disk",
        () => return Ok(()),
    };
    Err(format!("--hosts: {} {why}, which works only without load hosts", scenario.name))
}

/// The shares of so many hosts.
pub(super) fn shares(scenario: &Scenario, hosts: u32) -> Vec<Share> {
    (0..hosts).map(|host| Dealer { scenario, host, hosts }.share()).collect()
}

/// What the shares have more than the scenario, such as `3 partitions and 3 producers`.
pub(super) fn growth(scenario: &Scenario, shares: &[Share]) -> Option<String> {
    let whole = Dealer { scenario, host: 0, hosts: 1 }.share();
    let counts: [(&str, fn(&Share) -> u64); 3] =
        [("partitions", |share| share.new_partitions), ("producers", |share| share.producers), ("consumers", |share| share.consumers)];
    let grown = counts.into_iter().filter_map(|(things, count)| {
        let sum: u64 = shares.iter().map(count).sum();
        (sum > count(&whole)).then(|| format!("{} {things}", number(sum as f64)))
    });
    let grown: Vec<String> = grown.collect();
    match grown.split_last()? {
        (last, []) => Some(last.clone()),
        (last, others) => Some(format!("{} and {last}", others.join(", "))),
    }
}

/// Whether every host writes to and reads the same existing topics.
pub(super) fn has_common_topics(scenario: &Scenario, hosts: u32) -> bool {
    !scenario.stream().topic.existing.is_empty() && scenario.stream().topic.count < hosts
}

struct Dealer<'a> {
    scenario: &'a Scenario,
    host: u32,
    hosts: u32,
}

impl Dealer<'_> {
    fn share(&self) -> Share {
        let all_topics = self.scenario.stream().topic.count;
        let topics = if self.deals_topics() { self.deal(all_topics) } else { all_topics };
        let part = if self.deals_topics() { f64::from(topics) / f64::from(all_topics) } else { 1.0 / f64::from(self.hosts) };
        let mut share = Share { part, ..Share::default() };
        self.add_topics(&mut share, topics);
        self.add_clients(&mut share, topics);
        self.add_amounts(&mut share);
        share
    }

    fn deals_topics(&self) -> bool {
        self.scenario.stream().topic.count >= self.hosts
    }

    fn deal(&self, count: u32) -> u32 {
        count / self.hosts + u32::from(self.host < count % self.hosts)
    }

    /// Clients that are counted per topic go with their topics.
    fn deal_clients(&self, count: u32, per_topic: bool) -> u32 {
        if count == 0 || per_topic && self.deals_topics() { count } else { self.deal(count).max(1) }
    }

    fn add_topics(&self, share: &mut Share, topics: u32) {
        let topic = &self.scenario.stream().topic;
        if topic.existing.is_empty() {
            let partitions = if self.deals_topics() { topic.partitions } else { self.deal(topic.partitions).max(1) };
            share.set("topic.count", topics);
            share.set("topic.partitions", partitions);
            share.new_partitions = u64::from(topics) * u64::from(partitions);
        } else if self.deals_topics() {
            let own = topic.existing.iter().skip(self.host as usize).step_by(self.hosts as usize);
            share.set("topic.existing", own.map(String::as_str).collect::<Vec<_>>().join(","));
        }
    }

    fn add_clients(&self, share: &mut Share, topics: u32) {
        let times = |per_topic: bool| if per_topic { u64::from(topics) } else { 1 };
        let producers = &self.scenario.stream().producers;
        let written = if producers.per_topic { producers.count / self.scenario.stream().topic.count } else { producers.count };
        let count = self.deal_clients(written, producers.per_topic);
        share.set("producers.count", count);
        share.producers = u64::from(count) * times(producers.per_topic);
        for set in &self.scenario.stream().consumers {
            // A group with churn needs a member that stays while another is away.
            let members = self.deal_clients(set.members, set.per_topic).max(if set.churn_ms > 0 { set.members.min(2) } else { 1 });
            share.set(&format!("consumers.{}.members", set.name), members);
            share.set(&format!("consumers.{}.threads", set.name), set.threads.min(members));
            share.consumers += u64::from(set.copies) * u64::from(members) * times(set.per_topic);
        }
    }

    fn add_amounts(&self, share: &mut Share) {
        let scenario = self.scenario;
        let part = share.part;
        // The rates have this factor already.
        share.set("scale", 1);
        if let Some(rate) = scenario.stream().load.rate {
            share.set("load.rate", (rate * part).max(RATE_MIN));
        }
        if let Shape::Replay { rates, .. } = &scenario.stream().load.shape {
            share.set("load.rates", format!("{:?}", rates.iter().map(|rate| rate * part).collect::<Vec<_>>()));
        }
        if let Some(preload) = scenario.preload {
            share.set("preload.bytes", (preload.bytes as f64 * part).ceil());
        }
        if let Some(backlog) = scenario.backlog {
            share.set("backlog.bytes", (backlog.bytes as f64 * part).ceil());
        }
        if let Some(neighbour) = scenario.neighbour {
            share.set("neighbour.rate", (neighbour.rate / f64::from(self.hosts)).max(RATE_MIN));
            share.set("neighbour.partitions", self.deal(neighbour.partitions).max(1));
            share.set("neighbour.producers", self.deal(neighbour.producers).max(1));
        }
        share.set("background.connections", self.deal(scenario.background.connections));
        share.set("background.partitions", self.deal(scenario.background.partitions));
    }
}

impl Share {
    fn set(&mut self, key: &str, value: impl std::fmt::Display) {
        self.changes.push(format!("{key}={value}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{self, ClientFiles, Overrides};

    /// The whole scenario, and what each host makes of its share.
    fn dealt(name: &str, set: &[&str], hosts: u32) -> (Scenario, Vec<Scenario>) {
        let overrides = Overrides { set: set.iter().map(ToString::to_string).collect(), ..Overrides::default() };
        let whole = scenario::load(name, &overrides).unwrap();
        let text = scenario::show(name, &overrides, &ClientFiles::default()).unwrap();
        let own = |share: Share| scenario::of_text(name, &text, share.changes).unwrap_or_else(|error| panic!("{name}: {error}"));
        let parts = shares(&whole, hosts).into_iter().map(own).collect();
        (whole, parts)
    }

    #[test]
    fn the_shares_of_every_scenario_add_up_to_its_rate() {
        for name in scenario::names().filter(|name| check(&scenario::load(name, &Overrides::default()).unwrap()).is_ok()) {
            let (whole, parts) = dealt(name, &[], 7);
            let rate: Option<f64> = parts.iter().map(|part| part.stream().load.rate).sum();
            assert_eq!(rate.map(f64::round), whole.stream().load.rate, "{name}");
            let beside: Option<f64> = parts.iter().map(|part| Some(part.neighbour?.rate)).sum();
            assert_eq!(beside.map(f64::round), whole.neighbour.map(|neighbour| neighbour.rate.round()), "{name}");
            assert_eq!(parts.iter().map(|part| part.background.connections).sum::<u32>(), whole.background.connections, "{name}");
            assert_eq!(
                parts.iter().map(|part| part.stream().producers.count).sum::<u32>(),
                whole.stream().producers.count.max(7 * whole.stream().producers.count.min(1))
            );
            if let (Shape::Replay { rates, .. }, Shape::Replay { rates: own, .. }) =
                (&whole.stream().load.shape, &parts[0].stream().load.shape)
            {
                assert_eq!((own[0] * 7.0).round(), rates[0]);
            }
        }
    }

    #[test]
    fn topics_take_their_clients_and_their_rate_along() {
        let set = ["topic.count=5", "producers.per_topic=true", "producers.count=2", "load.rate=1000", "backlog.bytes=5000"];
        let (whole, parts) = dealt("end-to-end", &set, 2);
        let seen = |part: &Scenario| {
            (part.stream().topic.count, part.stream().producers.count, part.stream().load.rate, part.backlog.map(|backlog| backlog.bytes))
        };
        assert_eq!(parts.iter().map(seen).collect::<Vec<_>>(), [(3, 6, Some(600.0), Some(3_000)), (2, 4, Some(400.0), Some(2_000))]);
        assert_eq!(growth(&whole, &shares(&whole, 2)).as_deref(), Some("2 consumers"));
        let (_, parts) = dealt("end-to-end", &["topic.existing=a,b,c"], 2);
        assert_eq!(parts.iter().map(|part| part.stream().topic.existing.join("")).collect::<Vec<_>>(), ["ac", "b"]);
    }

    #[test]
    fn a_single_topic_is_dealt_by_partitions_and_a_small_scenario_says_how_it_grows() {
        let (whole, parts) = dealt("throughput", &[], 3);
        assert_eq!(parts.iter().map(|part| part.stream().topic.partitions).collect::<Vec<_>>(), [3, 3, 2]);
        assert_eq!(growth(&whole, &shares(&whole, 1)), None);
        let (whole, _) = dealt("end-to-end", &[], 3);
        assert_eq!(growth(&whole, &shares(&whole, 3)).as_deref(), Some("3 partitions, 3 producers and 3 consumers"));
    }
}
