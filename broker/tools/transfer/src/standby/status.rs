//! `coreline standby status` and `forget`. Each asks only one site.

use coreline_client::Settings;
use coreline_health::health::standby::{AGE_MAX_MS, Role, Verdict};
use coreline_reports::failure::Failure;
use coreline_reports::now_ms;
use coreline_wire::message::import::Control;
use coreline_wire::message::standby::Request;
use serde::Serialize;

use super::site;
use crate::copy::memo::Memo;

/// What `standby status` prints. Ages are in milliseconds, and `None` where there is nothing yet.
#[derive(Debug, Serialize)]
pub struct Status {
    /// `standby` or `live`.
    pub role: &'static str,
    /// The same in more detail.
    pub state: Role,
    /// The switches and takeovers that its records have been through.
    pub promotions: Option<u32>,
    /// The bootstrap addresses of the live site.
    pub source: Vec<String>,
    /// What a takeover would lose now. A live site has that of its oldest standby.
    pub age_ms: Option<i64>,
    /// The age of the records when the command last reported, which it does every second.
    pub lag_ms: Option<i64>,
    /// The age of the recovery point.
    pub recovery_point_age_ms: Option<i64>,
    /// Why the standby cannot be trusted.
    pub held_up_by: Option<String>,
    /// What holds nothing up.
    pub remarks: Vec<String>,
    /// Those of a live site.
    pub standbys: Vec<Watched>,
}

/// A standby as its live site knows it.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // As in `Status`.
pub struct Watched {
    pub address: String,
    pub age_ms: Option<i64>,
    pub held_up_by: Option<String>,
}

/// Judges by the clock and the limit of the broker that is asked, as its health does.
pub fn status(to: Settings) -> Result<Status, Failure> {
    let mut cluster = site::connect(&to)?;
    let (own, look) = (site::own_topic(&mut cluster)?, cluster.look()?);
    let (now_ms, age_max_ms) = look.as_ref().map_or((now_ms(), AGE_MAX_MS), |look| (look.now_ms, look.age_max_ms));
    let (memo, watches) = (own.as_ref().map(Memo::of).unwrap_or_default(), look.iter().flat_map(|look| &look.site.standbys));
    let standbys = Vec::from_iter(watches.map(|watch| {
        let Verdict { age_ms, hold } = Verdict::of_watch(watch, now_ms, age_max_ms);
        Watched { address: watch.address.clone(), age_ms, held_up_by: hold.map(|hold| hold.why) }
    }));
    let (state, verdict) =
        (memo.standby.unwrap_or_default(), own.as_ref().map(|own| Verdict::of_note(&own.state.note, now_ms, age_max_ms)));
    let (age_ms, held_up_by) = match verdict {
        Some(Verdict { age_ms, hold }) => (age_ms, hold.map(|hold| hold.why)),
        None => (standbys.iter().filter_map(|one| one.age_ms).max(), standbys.iter().find_map(|one| one.held_up_by.clone())),
    };
    let role = site::role(own.as_ref());
    let (pulse, copied_ms) = (memo.pulse.filter(|_| memo.is_running), memo.copied_ms.filter(|ms| *ms > 0));
    Ok(Status {
        role: if own.is_some() { "standby" } else { "live" },
        state: role,
        promotions: if role == Role::Standby {
            state.lineage.map(|lineage| lineage.promotions)
        } else {
            look.map(|look| look.site.promotions())
        },
        source: memo.from,
        age_ms,
        lag_ms: copied_ms.zip(pulse).map(|(ms, pulse)| (pulse.at_ms - ms).max(0)),
        recovery_point_age_ms: (state.point_ms > 0).then(|| (now_ms - state.point_ms).max(0)),
        held_up_by,
        remarks: state.remarks,
        standbys,
    })
}

/// Makes a live site forget the standby with this address, or all. Returns their addresses.
pub fn forget(to: Settings, address: Option<String>) -> Result<Vec<String>, Failure> {
    let mut cluster = site::connect(&to)?;
    let known = Vec::from_iter(cluster.look()?.into_iter().flat_map(|look| look.site.standbys).map(|watch| watch.address));
    let meant = Vec::from_iter(known.into_iter().filter(|known| address.as_ref().is_none_or(|address| address == known)));
    if meant.is_empty() {
        return Err(crate::refusal("this cluster remembers no such standby; `coreline standby status` on the live site lists them".into()));
    }
    cluster.import_control(&Control::Standby(Request::Forget(address)))?;
    Ok(meant)
}
