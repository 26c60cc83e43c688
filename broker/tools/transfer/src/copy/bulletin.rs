//! `Bulletin`: the thread that renews the age of the copy in the note of one topic.
//!
//! The main thread cannot do that: it waits for a lost source for a whole `--timeout`, and may compare records for hours.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use coreline_client::{Cluster, world};
use coreline_health::health::copies::{PULSE_MS, Pulse};
use coreline_wire::TopicId;
use coreline_wire::message::import::{Control, Run};

use super::memo::Memo;
use crate::ticker::Ticker;

/// Time between two looks for news.
const INTERVAL: Duration = Duration::from_millis(250);
/// A standby reports more often, because a second command waits to take over. The look after this time is the one after a second.
const STANDBY_PULSE_MS: i64 = 900;

/// The topic whose note is renewed, with the rest of that note.
pub(crate) struct Carrier {
    pub(crate) run: Run,
    pub(crate) topic: TopicId,
    pub(crate) memo: Memo,
}

impl Drop for Bulletin {
    fn drop(&mut self) {
        // Its thread may be about to take another turn.
        self.carrier.try_lock().into_iter().for_each(|mut carrier| *carrier = None);
    }
}

/// Its thread ends when it is dropped.
pub(crate) struct Bulletin {
    carrier: Arc<Mutex<Option<Carrier>>>,
    _ticker: Ticker,
}

impl Bulletin {
    /// `look` gives the time up to which the source is copied, and the pulse.
    pub(crate) fn start(target: &Cluster, look: impl Fn() -> (i64, Pulse) + Send + 'static) -> std::io::Result<Bulletin> {
        let (mut target, carrier, mut told_ms, mut told) = (target.sibling(), Arc::new(Mutex::new(None)), 0, None);
        let shared = Arc::clone(&carrier);
        let ticker = Ticker::start("bulletin", INTERVAL, move || {
            let held = world::lock(&shared);
            let Some(Carrier { run, topic, memo }) = &*held else { return };
            let (copied_ms, pulse) = look();
            let state =
                Some((copied_ms > 0, memo.standby.as_ref().map(|state| state.point_ms), pulse.hold.as_ref().map(|hold| hold.cause)));
            let every_ms = if memo.standby.is_some() { STANDBY_PULSE_MS } else { PULSE_MS };
            if state != told || !(0..every_ms).contains(&(pulse.at_ms - told_ms)) {
                (told_ms, told) = (pulse.at_ms, state);
                let note = Memo { copied_ms: Some(copied_ms), pulse: Some(pulse), ..memo.clone() }.note();
                // The command's own requests report a target that does not answer, and a run that has ended.
                let _ = target.import_control(&Control::Note { run: *run, notes: vec![(*topic, note)] });
            }
        })?;
        Ok(Bulletin { carrier, _ticker: ticker })
    }

    /// Replaces the carrier, unless its note is just being written.
    pub(crate) fn offer(&self, new: Carrier) {
        if let Ok(mut carrier) = self.carrier.try_lock() {
            *carrier = Some(new);
        }
    }

    /// Whoever writes notes holds this meanwhile, so that the thread puts no older one in their place.
    pub(crate) fn carrier(&self) -> MutexGuard<'_, Option<Carrier>> {
        world::lock(&self.carrier)
    }
}
