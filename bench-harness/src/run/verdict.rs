//! Evaluates a run: delivery, lateness of the load generator, validity with reasons.

use std::collections::BTreeMap;

use super::backlog::BacklogWatch;
use super::conduct::Outcome;
use super::flow::Flowed;
use super::neighbour::Reached;
use crate::clock::own_cpu_seconds;
use crate::load::delivery::Sent;
use crate::load::reader::ReaderSet;
use crate::objective::{percent, share_percent};
use crate::result::validity::{DAMAGED, LATE, LOST, UNSENT};
use crate::result::{ConsumerDelivery, Counts, Delivery, GeneratorCheck, Measured, Metric, RunResult, Validity, is_bound};
use crate::scenario::{Acks, Scenario, Shape, Stream};
use crate::stats::quiet::Quiet;

/// The part of the measured phase that a server may be behind at its end, by default.
const BEHIND_SHARE: f64 = 0.005;

/// The records of every strand: first those of the run, then those of the preload.
pub(super) fn strands(Flowed { plan, reports, .. }: &Flowed, preload: Vec<Sent>) -> (Vec<Sent>, Delivery) {
    let all = plan.stream.partitions_per_producer() as usize;
    let mut sent = vec![Sent::default(); plan.strands()];
    let mut delivery = Delivery::default();
    for (index, strands, unanswered) in reports.iter().flat_map(|r| &r.producers) {
        delivery.unanswered += unanswered;
        for (i, s) in strands.iter().enumerate() {
            sent[*index as usize * all + i] = s.clone();
        }
    }
    delivery.produced = sent.iter().map(|s| s.assigned).sum();
    let not_acked: u64 = sent.iter().flat_map(|s| &s.not_acked).map(|r| r.1 - r.0).sum();
    delivery.acked = delivery.produced.saturating_sub(not_acked);
    delivery.failed = not_acked.saturating_sub(delivery.unanswered);
    sent.extend(preload);
    (sent, delivery)
}

/// The sets of readers by name, each with its parts.
pub(super) fn sets(flowed: &Flowed) -> BTreeMap<&str, Vec<&ReaderSet>> {
    let mut sets: BTreeMap<&str, Vec<&ReaderSet>> = BTreeMap::new();
    for part in flowed.reports.iter().flat_map(|report| &report.readers) {
        sets.entry(&part.name).or_default().push(part);
    }
    sets
}

/// The delivery check of every set of readers.
pub(super) fn delivery(flowed: &Flowed, preload: Vec<Sent>) -> Delivery {
    let (sent, mut delivery) = strands(flowed, preload);
    let (plan, sent) = (&flowed.plan, &sent);
    let p = &plan.stream.producers;
    let verdict = |parts: Vec<&_>| {
        let set = ReaderSet::finish(&parts, sent, plan.strands(), flowed.ends.as_deref(), p.idempotent || !p.retries);
        ConsumerDelivery { losses: if set.lost > 0 && set.caught_up { ReaderSet::losses(&parts, sent, plan) } else { Vec::new() }, ..set }
    };
    delivery.consumers = sets(flowed).into_values().map(verdict).collect();
    delivery.verified = p.count > 0 && delivery.consumers.iter().any(|c| c.caught_up);
    delivery
}

/// How the load generator performed.
pub(super) fn generator(scenario: &Scenario, measured: &Measured, sent_share: f64, outcome: &Outcome) -> GeneratorCheck {
    let (threads, steal_s) = (&outcome.threads, outcome.steal_s);
    let g = &scenario.generator;
    let (cpu_user_s, cpu_system_s) = own_cpu_seconds();
    let mut c = measured.counts;
    // The process also makes the neighbour's load.
    c.add(&outcome.neighbour.as_ref().map(|reached| reached.counts).unwrap_or_default());
    let (bytes, records) = (c.acked_bytes + c.received_bytes, c.acked + c.received);
    GeneratorCheck {
        late_limit_us: g.late_limit_us,
        sent_share,
        cpu_user_s,
        cpu_system_s,
        cpu_s_per_gb: (bytes > 0).then(|| measured.generator_cpu_s / bytes as f64 * 1e9),
        cpu_s_per_million: (records > 0).then(|| measured.generator_cpu_s / records as f64 * 1e6),
        threads: g.threads * scenario.streams.len() as u32,
        spin_us: g.spin_us,
        busiest_thread: threads.iter().map(|(ran, _)| ran / measured.seconds).filter(|share| share.is_finite()).reduce(f64::max),
        steal_s,
        waited_for_cpu_s: (!threads.is_empty()).then(|| threads.iter().map(|(_, waited)| waited).sum()),
        ..GeneratorCheck::of_lateness(measured)
    }
}

/// The lateness in the measured seconds without steal; `None` for a closed loop.
pub(super) fn quiet(outcome: &mut Outcome) -> Option<Quiet> {
    let (from, to) = outcome.measured;
    let mut sieve = std::mem::take(&mut outcome.sieve);
    let mut timed = false;
    for (second, errors) in outcome.timeline.each(Metric::Lateness, from, to) {
        // The reading before the first second belongs to the lead.
        sieve.window(second as usize + 1, errors.clone());
        timed = true;
    }
    sieve.finish(1_000).filter(|_| timed)
}

/// The share of its schedule that a stream has sent or could not have sent. So many records were `due_last`, in the second before `end_s`.
pub(super) fn sent_share(stream: &Stream, measured: &Measured, end_s: u32, due_last: u64) -> f64 {
    let Counts { scheduled, sent, .. } = measured.counts;
    if stream.load.rate.is_none() || scheduled == 0 {
        return 1.0;
    }
    let share = sent as f64 / scheduled as f64;
    // The last records linger beyond the measured phase, whatever the server does.
    let lingering = stream.producers.linger_ms / 1e3 / measured.seconds;
    // So may one round of each producer, which is much of a thin stream.
    let round = stream.producers.batches.as_ref().map_or(0.0, |batches| batches.at_once * batches.mean_records());
    // A run that ends in a burst may be as many milliseconds behind as one with a constant rate.
    let behind_s = (BEHIND_SHARE * measured.seconds).min(1.0);
    let burst = match stream.load.has_short_steps() {
        true => stream.load.records_in(f64::from(end_s) - behind_s..f64::from(end_s)) - scheduled as f64 / measured.seconds * behind_s,
        false => (due_last as f64 - scheduled as f64 / measured.seconds) * behind_s,
    };
    let excused = round * f64::from(stream.producers.count) + if stream.load.shape == Shape::Constant { 0.0 } else { burst.max(0.0) };
    (share + lingering + excused / scheduled as f64).min(1.0).max(share)
}

/// Errors by kind, of the preload and of these streams.
pub(super) fn errors(outcome: &Outcome, streams: &[Flowed]) -> BTreeMap<String, u64> {
    let mut all = outcome.preload_errors.clone();
    for (kind, count) in streams.iter().flat_map(|stream| &stream.reports).flat_map(|r| &r.errors) {
        *all.entry((*kind).to_string()).or_insert(0) += count;
    }
    all
}

/// Why load threads had no CPU: other threads of this host, or the hypervisor.
fn waited(generator: &GeneratorCheck) -> String {
    let waited = generator.waited_for_cpu_s.filter(|s| *s >= 0.001);
    let waited = waited.map_or(String::new(), |s| format!("; its threads waited {s:.3} s for a CPU"));
    // The kernel counts in steps of 10 ms.
    let stolen = generator.steal_s.filter(|s| *s >= 0.005);
    waited + &stolen.map_or(String::new(), |s| format!("; {s:.2} CPU-s steal"))
}

/// How much of the lateness the load generator caused itself.
fn own_part(generator: &GeneratorCheck) -> String {
    generator
        .late_own_p99_us
        .map_or(String::new(), |us| format!("; at most {us:.0} us of it at p99 are its own work, the rest is waiting for a CPU"))
}

/// What speaks against a run, whatever its streams did.
pub(super) fn of_run(outcome: &Outcome, generator: &GeneratorCheck) -> Validity {
    let mut v = Validity { notes: outcome.notes.clone(), ..Validity::default() };
    if outcome.interrupted {
        v.reasons.push("interrupted: the result is incomplete".to_string());
    }
    if let Some(why) = &outcome.died {
        v.reasons.push(format!("the target died: {why}"));
    }
    if let Some((q, late)) = generator.late_carried.filter(|(_, late)| *late > generator.late_limit_us) {
        v.reasons.push(format!(
            "{LATE}: p{} of its lateness is {late:.0} us, the limit is {:.0} us{}",
            percent(q),
            generator.late_limit_us,
            own_part(generator) + &waited(generator)
        ));
    }
    if !outcome.interrupted && outcome.died.is_none() {
        v.reasons.extend(outcome.backlog.as_ref().and_then(BacklogWatch::complaint));
        v.reasons.extend(outcome.neighbour.as_ref().and_then(Reached::complaint));
    }
    v.notes.extend(outcome.neighbour.as_ref().and_then(Reached::note));
    if outcome.phases.first().is_some_and(|phase| phase.steady == Some(false)) {
        v.notes.push("throughput or p99 still drifted at the end of the warm-up".to_string());
    }
    v
}

/// What speaks against the result of one stream.
pub(super) fn of_stream(scenario: &Scenario, stream: &Stream, result: &RunResult) -> Validity {
    let RunResult { measured, delivery, generator, errors, .. } = result;
    let (mut v, p) = (Validity::default(), &stream.producers);
    if generator.sent_share < scenario.generator.sent_share_min {
        v.reasons.push(format!(
            "only {} % {UNSENT}, {} % are required; {}",
            share_percent(generator.sent_share),
            share_percent(scenario.generator.sent_share_min),
            match () {
                () if measured.counts.throttled > 0 => "a quota of the server throttled the run",
                () if is_bound(generator) => "the server or the generator did not keep up",
                () => "the server did not keep up",
            }
        ));
    }
    if (stream.load.rate.is_none() || generator.sent_share < scenario.generator.sent_share_min) && is_bound(generator) {
        v.notes.push(format!(
            "the busiest load thread was busy {:.0} % of the time: the load generator may be the bottleneck (generator.threads){}",
            generator.busiest_thread.unwrap_or(0.0) * 100.0,
            waited(generator)
        ));
    }
    // One of many streams may have nothing to send in a short run, which has a note.
    if p.count > 0 && measured.counts.acked == 0 && (measured.counts.scheduled > 0 || scenario.streams.len() == 1) {
        v.reasons.push("no record was acknowledged in the measured phase".to_string());
    }
    if delivery.failed > 0 && scenario.restart.is_none() {
        v.reasons.push(format!("{} records were given up", delivery.failed));
    }
    if delivery.unanswered > 0 && p.acks != Acks::None {
        v.reasons.push(format!("{} records had no response when the run ended", delivery.unanswered));
    }
    for c in &delivery.consumers {
        let n = &c.name;
        for (count, what) in [(c.lost, LOST), (c.corrupt, DAMAGED), (c.aborted, "records of aborted transactions were delivered")] {
            if count > 0 {
                v.reasons.push(format!("{n}: {count} {what}"));
            }
        }
        // Without idempotence a repeated request can change the order of several requests in flight.
        let order_expected =
            !p.idempotent && p.in_flight > 1 && errors.values().sum::<u64>() > 0 || c.duplicates_expected && c.duplicates > 0;
        for (count, what, expected) in [
            (c.duplicates, "records arrived more than once", c.duplicates_expected),
            (c.reordered, "records arrived out of order", order_expected),
        ] {
            let list = if expected { &mut v.notes } else { &mut v.reasons };
            if count > 0 {
                list.push(format!("{n}: {count} {what}"));
            }
        }
        if c.overflowed {
            v.reasons.push(format!("{n}: too many gaps to remember all; the counts are lower bounds"));
        }
        if !c.caught_up && p.count > 0 && !result.interrupted {
            let late = stream.consumers.iter().any(|s| s.start_at_s > 0 && n.starts_with(&s.name));
            let list = if late { &mut v.notes } else { &mut v.reasons };
            list.push(format!("{n}: did not read everything in time; delivery is not verified"));
        }
    }
    if p.count > 0 && delivery.consumers.is_empty() {
        v.notes.push("delivery is not verified: the scenario has no consumers of the load tester".to_string());
    }
    if let Counts { throttled: responses @ 1.., throttle_ms, .. } = measured.counts {
        v.notes.push(format!("a quota throttled the run: {responses} responses had a throttle time, of {throttle_ms} ms in all"));
    }
    if !errors.is_empty() {
        let list: Vec<String> = errors.iter().map(|(kind, n)| format!("{kind} {n}")).collect();
        v.notes.push(format!("errors during the run: {}", list.join(", ")));
    }
    v
}

/// The guarantee of an acknowledgement, for people.
pub(super) fn durability(stream: &Stream) -> String {
    let p = &stream.producers;
    let acks = match p.acks {
        Acks::None => "acks=0: no acknowledgement",
        Acks::Leader => "acks=1: stored on the leader, flushed as the server is configured",
        Acks::All => "acks=all: stored on all in-sync replicas, flushed as the server is configured",
    };
    let repeat = match (p.retries, p.idempotent) {
        _ if p.transactions.is_some() => "transactions",
        (true, true) => "retries, idempotent (exactly once)",
        (true, false) => "retries, not idempotent (at least once)",
        (false, _) => "no retries (at most once)",
    };
    let settings: Vec<String> = stream.topic.config.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let unset = if stream.topic.existing.is_empty() { "the server's defaults" } else { "those of the existing topics" };
    let settings = if settings.is_empty() { unset.to_string() } else { settings.join(", ") };
    format!("{acks}; {repeat}; topic settings: {settings}")
}
