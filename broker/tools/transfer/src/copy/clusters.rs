//! `Clusters`: a thread's connections to both sides of a copy, with the topics that each had when it was last asked.

use coreline_client::metadata::Metadata;
use coreline_client::{ClientError, Cluster, Settings, Stop, world};
use coreline_wire::message::import::{ClosedTopic, Control};
use coreline_wire::message::site::{Digest, Look};
use coreline_wire::message::standby::TOPIC;

use super::trouble::{Outcome, Trouble};
use crate::selection::Selection;
use crate::topics;

/// Most threads of [`Clusters::in_lanes`], and the fewest items for which one is started.
const LANES_MAX: usize = 32;
const ITEMS_OF_A_LANE_MIN: usize = 4;
const BRIEF: std::time::Duration = std::time::Duration::from_secs(5);

/// See the module documentation.
pub(crate) struct Clusters {
    pub(crate) source: Cluster,
    pub(crate) target: Cluster,
    pub(crate) selection: Selection,
    /// The source's settings.
    pub(crate) from: Settings,
    /// The target is a standby, or is to become one.
    pub(crate) is_standby: bool,
    /// Of the source and of the target.
    pub(crate) views: [View; 2],
}

/// What a cluster has said about its topics.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    pub(crate) metadata: Metadata,
    pub(crate) closed: Vec<ClosedTopic>,
    /// The first producer id of a Coreline, by which it differs from every other one with its cluster id.
    pub(crate) site: Option<i64>,
    /// `None` for Kafka, and for a Coreline without `standby.version`.
    pub(crate) look: Option<Look>,
    /// The rest is known to be as of this digest.
    as_of: Option<Digest>,
}

impl View {
    /// Reads only what may have changed.
    pub(crate) fn renew(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        // ACLs and the mode of authorization decide which topics are listed.
        let of_topics = |look: &Option<Look>| look.as_ref().map(|look| Digest { settings: Default::default(), ..look.digest });
        let look = cluster.look()?;
        if look.is_none() || of_topics(&look) != self.as_of {
            self.read(cluster, true)?;
            // The answers may have come from different nodes.
            let again = if look.is_some() { cluster.look()? } else { None };
            self.as_of = of_topics(&look).filter(|before| Some(*before) == of_topics(&again));
        } else if let Some(look) = &look {
            self.closed.retain(|topic| topic.name != TOPIC);
            self.closed.extend(look.own.clone());
            self.site = look.first_producer_id;
        }
        self.look = look;
        Ok(())
    }

    /// Reads all, but the closed topics only if they are wanted.
    pub(crate) fn read(&mut self, cluster: &mut Cluster, wants_closed: bool) -> Result<(), ClientError> {
        let metadata = topics::all(cluster)?;
        let imports = if wants_closed && cluster.can_import()? { cluster.import_control(&Control::List)? } else { Default::default() };
        *self = View { metadata, closed: imports.topics, site: imports.first_producer_id, ..View::default() };
        Ok(())
    }

    /// The topic that every site has but a live one.
    pub(crate) fn own(&self) -> Option<&ClosedTopic> {
        self.closed.iter().find(|topic| topic.name == TOPIC)
    }

    pub(crate) fn digest(&self) -> Option<Digest> {
        self.look.as_ref().map(|look| look.digest)
    }
}

impl Clusters {
    /// For another thread, whose waits end with `stop`.
    pub(crate) fn sibling(&self, stop: &Stop) -> Clusters {
        let [source, target] = [&self.source, &self.target].map(|cluster| cluster.sibling_until(stop.clone()));
        let (selection, from) = (self.selection.clone(), Settings { stop: stop.clone(), ..self.from.clone() });
        Clusters { source, target, selection, from, is_standby: self.is_standby, views: Default::default() }
    }

    /// Does work that takes some round trips for each item, for many items at once. The results have their order.
    pub(crate) fn in_lanes<I: Send + 'static, T: Send + 'static>(
        &mut self,
        mut items: Vec<I>,
        work: fn(&mut Clusters, I) -> Outcome<T>,
    ) -> Outcome<Vec<T>> {
        let all = move |clusters: &mut Clusters, items: Vec<I>| -> Outcome<Vec<T>> {
            items.into_iter().map(|item| clusters.go_on().and_then(|()| work(clusters, item))).collect()
        };
        let (size, mut jobs) = (items.len().div_ceil(LANES_MAX).max(ITEMS_OF_A_LANE_MIN), Vec::new());
        while items.len() > size {
            let (last, mut clusters) = (items.split_off(items.len() - size), self.sibling(&self.from.stop));
            jobs.push(world::spawn("lane".to_owned(), move || all(&mut clusters, last))?);
        }
        let mut results = all(self, items)?;
        jobs.into_iter().rev().try_for_each(|job| job.join().map(|more| results.extend(more))).map(|()| results)
    }

    /// Runs requests that give up on the source after a few seconds, because the command has other things to do.
    pub(crate) fn briefly<T>(&mut self, run: impl FnOnce(&mut Clusters) -> T) -> T {
        let usual = self.source.timeout();
        self.source.set_timeout(usual.min(BRIEF));
        let result = run(self);
        self.source.set_timeout(usual);
        result
    }

    /// Fails after Ctrl-C.
    pub(crate) fn go_on(&self) -> Outcome<()> {
        if self.from.stop.is_raised() { Err(Trouble::failed("interrupted")) } else { Ok(()) }
    }
}
