//! Reading as a member of a share group: each record is accepted once it is printed.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_wire::{ErrorCode, TopicId};

use crate::client::fetch::PollError;
use crate::client::share_member::ShareMember;
use crate::client::{ClientError, Partition};
use crate::consume::{End, Plan, Printer, group};
use crate::failure::Failure;
use crate::out::{harmless, quoted};
use crate::range::{Bounds, bounds};
use crate::remote::Session;

/// Records of one fetch. They must be printed before their locks end.
const RECORDS_MAX: u64 = 500;

/// Reads and prints.
pub(crate) fn run(session: &mut Session, group: &str, plan: &Plan, printer: &mut Printer) -> Result<End, Failure> {
    let partitions = crate::choose_partitions(&session.cluster.topics(&plan.topics, false)?, None)?;
    let ends = bounds(&mut session.cluster, &partitions, true)?;
    // A member need not be allowed to see the topics of the others, which a description names.
    let is_new = matches!(session.cluster.is_share_group(group), Ok(false));
    // Kafka wants a member id in the form of a topic id.
    let letters = crate::scram::random_letters().map_err(Failure::Failed)?;
    let mut id = TopicId::ZERO;
    id.0.iter_mut().zip(letters.bytes()).for_each(|(byte, letter)| *byte = letter);
    let mut member = ShareMember::new(group, id.to_string(), &plan.topics);
    let read = read(session, group, plan, printer, &mut member, &ends);
    session.stop.finish_first();
    member.leave(&mut session.cluster);
    let end = read.or_else(End::of)?;
    if is_new && printer.count == 0 && ends.values().any(|bounds| bounds.start < bounds.end) {
        let group = quoted(group);
        note!("a new share group starts at the end; for older records run `coreline group reset {group} --to earliest --execute`");
    }
    Ok(end)
}

fn read(
    session: &mut Session,
    group: &str,
    plan: &Plan,
    printer: &mut Printer,
    member: &mut ShareMember,
    ends: &BTreeMap<Partition, Bounds>,
) -> Result<End, PollError<Failure>> {
    let mut last = Instant::now();
    while !session.stop.is_raised() {
        let (before, wanted) = (printer.count, plan.limit.map_or(RECORDS_MAX, |limit| (limit - printer.count).min(RECORDS_MAX)));
        let mut delivery = member.fetch(&mut session.cluster, wanted as i32, plan.wait)?;
        let wants_more = delivery.read(|record| printer.print(&mut session.out, record))?;
        printer.print_waiting(&mut session.out).and_then(|()| session.out.flush()).map_err(PollError::Each)?;
        let is_passing =
            |error: &ClientError| error.is_retriable() || matches!(error, ClientError::Kafka { code: ErrorCode::InvalidRecordState, .. });
        match member.acknowledge(&mut session.cluster, delivery) {
            Err(error) if wants_more && is_passing(&error) => note!("{}", harmless(&error.to_string())),
            done => done?,
        }
        if printer.count > before {
            last = Instant::now();
        }
        if !wants_more || plan.idle.is_some_and(|idle| last.elapsed() >= idle) {
            return Ok(End::Reached);
        }
        if member.assigned().len() == 0 {
            group::idle(session);
        } else if plan.to_end {
            let progress = session.cluster.share_offsets(group)?;
            if member.assigned().all(|p| progress.get(p).is_some_and(|at| ends.get(p).is_none_or(|bounds| at.start_offset >= bounds.end))) {
                return Ok(End::Reached);
            }
        }
    }
    Ok(End::Stopped)
}
