//! Adds a delay to one stage of every produce request, to test reports about slow stages.
//!
//! `CORELINE_PLANTED_DELAY=flush:5000` extends the flush stage by 5,000 us. Only builds with debug assertions or with the cargo feature
//! `planted-delay` read the variable; in other builds [`planted`] is empty. Stages: decode, shard_hop, validate, journal_wait,
//! device_write, flush.

use crate::stage::{Stage, StageStamps};

/// Whether any stage has a delay.
#[inline]
pub(crate) fn is_planned() -> bool {
    plan().is_some()
}

/// Sleeps if this stage has a delay, and charges it to the stage. Call directly after marking the stage.
pub async fn planted(stage: Stage, stamps: &mut StageStamps) {
    if let Some((_, delay)) = plan().filter(|(at, _)| *at == stage) {
        crate::runtime::clock::sleep(delay).await;
        stamps.mark(stage, crate::time::monotonic_us());
    }
}

#[cfg(any(debug_assertions, feature = "planted-delay"))]
fn plan() -> Option<(Stage, std::time::Duration)> {
    static PLAN: std::sync::OnceLock<Option<(Stage, std::time::Duration)>> = std::sync::OnceLock::new();
    *PLAN.get_or_init(|| {
        let text = std::env::var("CORELINE_PLANTED_DELAY").ok()?;
        let plan = parse(&text);
        match &plan {
            Some((stage, delay)) => tracing::warn!(stage = stage.name(), ?delay, "adding a delay to every produce request"),
            None => tracing::error!("CORELINE_PLANTED_DELAY is {text:?}, not STAGE:MICROSECONDS; no delay is added"),
        }
        plan
    })
}

/// This build adds no delays.
#[cfg(not(any(debug_assertions, feature = "planted-delay")))]
#[inline]
fn plan() -> Option<(Stage, std::time::Duration)> {
    None
}

#[cfg(any(debug_assertions, feature = "planted-delay"))]
fn parse(text: &str) -> Option<(Stage, std::time::Duration)> {
    let (name, us) = text.split_once(':')?;
    let stage = Stage::ALL.into_iter().find(|stage| stage.name() == name)?;
    Some((stage, std::time::Duration::from_micros(us.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_names_a_stage_and_microseconds() {
        assert_eq!(parse("flush:5000"), Some((Stage::Flush, std::time::Duration::from_millis(5))));
        for bad in ["", "flush", "flush:", "flush:5ms", "flash:5000", "flush:-1"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
