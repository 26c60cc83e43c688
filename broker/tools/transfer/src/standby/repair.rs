//! `Repair`: compares a doubted copy with its source, and keeps its records in a fallback before it is copied anew.
//!
//! Both can take hours, so a thread does them, while records, topics, rules and recovery points go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coreline_client::Stop;
use coreline_client::world::{self, Job};
use coreline_wire::TopicId;
use coreline_wire::message::import::ClosedTopic;

use super::fallback;
use super::following::Following;
use super::point::Point;
use crate::copy::clusters::Clusters;
use crate::copy::trouble::Outcome;
use crate::migrate::doubts::Doubted;

/// Its thread ends within this time after it is dropped.
const ENDS_WITHIN: Duration = Duration::from_millis(200);

/// The repair of one topic.
pub(super) struct Repair {
    doubted: Doubted,
    job: Job<Outcome<Done>>,
    is_dropped: Arc<AtomicBool>,
}

/// What a thread has done.
enum Done {
    /// With the first difference.
    Compared(Option<String>),
    /// The reason for copying anew, and the fallback that has most of the records.
    Kept(String, TopicId),
}

impl Drop for Repair {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
    }
}

impl Following<'_> {
    /// Takes the next step, if the last one has ended.
    pub(super) fn repair(&mut self) -> Outcome<()> {
        let Some(repair) = &self.repair else {
            let Some(doubted) = self.copy.doubted().into_iter().next() else { return Ok(()) };
            return self.begin(doubted.clone(), move |clusters| doubted.difference(clusters).map(Done::Compared));
        };
        let Some(done) = repair.job.result() else { return Ok(()) };
        let doubted = repair.doubted.clone();
        self.repair = None;
        let is_same = |copy: &&ClosedTopic| copy.id == doubted.id && self.copy.survey.copies(&doubted.name);
        let Some(copy) = self.copy.survey.closed.get(&doubted.name).filter(is_same).cloned() else { return Ok(()) };
        let why = match done? {
            Done::Compared(difference) => {
                let Some(why) = self.copy.conclude(&doubted, difference) else { return Ok(()) };
                let stored = self.points.stored.as_ref().filter(|point| point.has(&copy.name, copy.id) && !self.args.without_fallback);
                let Some(whole_to) = stored.map(|point| point.ends[&copy.name].1.clone()) else { return self.copy_anew(&doubted, &why) };
                let (own, producers) = (self.own.clone(), self.copy.producers);
                self.copy.meter.end();
                return self.begin(doubted, move |clusters| {
                    let id = fallback::begin(&mut clusters.target, &own, (&copy, &whole_to), producers)?;
                    fallback::fill(&mut clusters.target, own.state.run, (&copy, None), id).map(|()| Done::Kept(why, id))
                });
            }
            Done::Kept(why, id) => {
                let target = &mut self.copy.clusters.target;
                fallback::fill(target, self.copy.run, (&copy, None), id)?;
                // A write that has failed may have arrived all the same.
                let mut point = Point::read(target)?.unwrap_or_default();
                point.ends.get_mut(&copy.name).filter(|(own, _)| *own == copy.id).into_iter().for_each(|(own, _)| *own = id);
                point.write(target, &self.own)?;
                self.points.stored = Some(point);
                why
            }
        };
        self.copy_anew(&doubted, &why)
    }

    fn begin(&mut self, doubted: Doubted, work: impl FnOnce(&mut Clusters) -> Outcome<Done> + Send + 'static) -> Outcome<()> {
        let is_dropped = Arc::<AtomicBool>::default();
        let mut clusters = self.copy.clusters.sibling(&Stop::on(Arc::clone(&is_dropped), ENDS_WITHIN));
        self.repair = Some(Repair { doubted, job: world::spawn("repair".to_owned(), move || work(&mut clusters))?, is_dropped });
        Ok(())
    }

    fn copy_anew(&mut self, doubted: &Doubted, why: &str) -> Outcome<()> {
        // The source may have compacted its records since, so the new copy could reach it without them.
        self.points.pending = None;
        self.copy.give_up(doubted, why).and_then(|()| self.confirm())
    }
}
