//! `Bulletin`: the thread that renews the age of the copy in the note of one topic.
//!
//! The main thread cannot do that: it waits for a lost source for a whole `--timeout`, and may compare records for hours.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coreline_client::Cluster;
use coreline_health::health::copies::{PULSE_MS, Pulse};
use coreline_wire::TopicId;
use coreline_wire::message::import::{Control, Run};

use super::memo::Memo;

/// Time between two looks for news.
const INTERVAL: Duration = Duration::from_millis(250);
/// A standby reports more often, because a second command waits to take over. The look after this time is the one after a second.
const STANDBY_PULSE_MS: i64 = 900;

/// The topic whose note is renewed, with the rest of that note.
pub(super) struct Carrier {
    pub(super) run: Run,
    pub(super) topic: TopicId,
    pub(super) memo: Memo,
}

/// Its thread ends when it is dropped.
pub(super) struct Bulletin {
    carrier: Arc<Mutex<Option<Carrier>>>,
    _alive: Sender<()>,
}

impl Bulletin {
    /// `look` gives the time up to which the source is copied, and the pulse.
    pub(super) fn start(target: &Cluster, look: impl Fn() -> (i64, Pulse) + Send + 'static) -> Bulletin {
        let (mut target, carrier, (alive, ended)) = (target.sibling(), Arc::new(Mutex::new(None)), channel());
        let bulletin = Bulletin { carrier: Arc::clone(&carrier), _alive: alive };
        std::thread::spawn(move || {
            let (mut told_ms, mut told) = (0, None);
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let held = carrier.lock().unwrap_or_else(PoisonError::into_inner);
                let Some(Carrier { run, topic, memo }) = &*held else { continue };
                let (copied_ms, pulse) = look();
                let state = Some((copied_ms > 0, pulse.hold.as_ref().map(|hold| hold.cause)));
                let every_ms = if memo.standby.is_some() { STANDBY_PULSE_MS } else { PULSE_MS };
                if state != told || !(0..every_ms).contains(&(pulse.at_ms - told_ms)) {
                    (told_ms, told) = (pulse.at_ms, state);
                    let note = Memo { copied_ms: Some(copied_ms), pulse: Some(pulse), ..memo.clone() }.note();
                    // The command's own requests report a target that does not answer, and a run that has ended.
                    let _ = target.import_control(&Control::Note { run: *run, notes: vec![(*topic, note)] });
                }
            }
        });
        bulletin
    }

    /// Whoever writes notes holds this meanwhile, so that the thread puts no older one in their place.
    pub(super) fn carrier(&self) -> MutexGuard<'_, Option<Carrier>> {
        self.carrier.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
