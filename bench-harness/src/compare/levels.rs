//! Loads as percentages of the slower target's capacity. Pure.
//!
//! Latency depends on the load, and near the limit of a target it only shows its queue. So the capacity of both targets is measured first
//! (a closed loop, in the order A B B A). The levels are percentages of the lower capacity, and both targets get the same rates.

use std::collections::BTreeMap;

use crate::result::comparison::{Level, Measured, Side};
use crate::scenario::{Load, Scenario, Shape};
use crate::stats;

/// Most levels of a comparison.
const LEVELS_MAX: usize = 10;
/// The figure that is the capacity.
const CAPACITY: &str = "acknowledged records/s";
/// The order of the capacity blocks; with one pair only the first two.
pub(super) const CAPACITY_ORDER: [Side; 4] = [Side::A, Side::B, Side::B, Side::A];

/// Parses a list of percentages such as `30,50,70,90`, in any order.
pub fn parse_levels(text: &str) -> Result<Vec<u32>, String> {
    let percent = |part: &str| {
        let number = part.trim().parse::<u32>().ok().filter(|percent| (1..=100).contains(percent));
        number.ok_or_else(|| format!("`{}` is not a level; use percentages from 1 to 100 such as 30,50,70,90", part.trim()))
    };
    let mut levels: Vec<u32> = text.split(',').map(percent).collect::<Result<_, _>>()?;
    levels.sort_unstable();
    if let Some(twice) = levels.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("{} % is given twice", twice[0]));
    }
    if levels.len() > LEVELS_MAX {
        return Err(format!("{} levels, the limit is {LEVELS_MAX}", levels.len()));
    }
    Ok(levels)
}

/// Why a scenario does not support levels.
pub(super) fn refused(scenario: &Scenario) -> Option<&'static str> {
    match () {
        () if scenario.start_up.is_some() || scenario.producer_count() == 0 => Some("the scenario sends no records at a rate"),
        () if scenario.has_named_streams() || scenario.stream().producers.batches.is_some() => {
            Some("streams and batch_records have no full speed; use --scale, or `slo`")
        }
        () if scenario.overrides.contains_key("scale") => Some("the levels set the rate; leave --scale out"),
        () if scenario.is_counted() => Some("the scenario ends after a number of records"),
        () if scenario.restart.is_some() => Some("the scenario restarts the server"),
        () if scenario.overrides.contains_key("load.rate") => Some("the levels set the rate; leave --rate out"),
        () => None,
    }
}

/// The scenario as a closed loop (`None`) or with a rate.
pub(super) fn loaded(scenario: &Scenario, rate: Option<f64>) -> Scenario {
    let mut scenario = scenario.clone();
    scenario.stream_mut().load = Load { rate, shape: Shape::Constant };
    scenario.settings.insert("load.rate".into(), rate.map_or("max".into(), |rate| rate.to_string()));
    scenario.settings.insert("load.shape".into(), "constant".into());
    scenario
}

/// Capacity of A and B, and the slower one; `Err` with the target that has none.
pub(super) fn capacity(blocks: &[Measured]) -> Result<([f64; 2], Side), Side> {
    let of = |side: Side| {
        let values: Vec<f64> = blocks
            .iter()
            .filter(|measured| measured.block.side == side)
            .filter_map(|measured| measured.figures.get(CAPACITY).copied())
            .collect();
        stats::geometric_mean(&values).ok_or(side)
    };
    let (a, b) = (of(Side::A)?, of(Side::B)?);
    Ok(([a, b], if b < a { Side::B } else { Side::A }))
}

/// The loads for a capacity, in whole records per second if possible.
pub(super) fn levels_of(capacity: f64, percents: &[u32]) -> Vec<Level> {
    let rate = |percent: u32| {
        let rate = capacity * f64::from(percent) / 100.0;
        if rate >= 10.0 { rate.round() } else { rate.max(0.001) }
    };
    percents.iter().map(|percent| Level { percent: *percent, rate: rate(*percent), latency: BTreeMap::new(), answers: None }).collect()
}

#[cfg(test)]
mod tests {
    use super::super::Block;
    use super::*;
    use crate::scenario::{Overrides, load};

    #[test]
    fn lists_of_levels_are_read_and_bad_ones_refused() {
        assert_eq!(parse_levels("30, 90,50,70"), Ok(vec![30, 50, 70, 90]));
        for (text, words) in [
            ("", "is not a level"),
            ("30,", "is not a level"),
            ("0", "`0`"),
            ("101", "`101`"),
            ("50%", "`50%`"),
            ("5,5", "twice"),
            ("-3", "`-3`"),
        ] {
            let why = parse_levels(text).expect_err(text);
            assert!(why.contains(words), "{text}: {why}");
        }
        let many: Vec<String> = (1..=11).map(|percent| percent.to_string()).collect();
        assert!(parse_levels(&many.join(",")).is_err_and(|why| why.contains("the limit is 10")));
    }

    fn block(side: Side, records: f64) -> Measured {
        let block = Block { side, pair: 0, noise: false, level: None };
        Measured { figures: BTreeMap::from([(CAPACITY.to_string(), records)]), block, ..Measured::default() }
    }

    #[test]
    fn levels_are_shares_of_what_the_slower_one_can_do() {
        let blocks = [block(Side::A, 40_000.0), block(Side::B, 9_000.0), block(Side::B, 16_000.0), block(Side::A, 40_000.0)];
        let ([a, b], slower) = capacity(&blocks).expect("both");
        assert!((a - 40_000.0).abs() < 1e-6 && (b - 12_000.0).abs() < 1e-6 && slower == Side::B);
        let rates: Vec<f64> = levels_of(b, &[30, 50, 90]).iter().map(|level| level.rate).collect();
        assert_eq!(rates, [3_600.0, 6_000.0, 10_800.0]);
        assert_eq!(levels_of(5.0, &[30])[0].rate, 1.5, "few records per second keep their fraction");
        assert_eq!(capacity(&blocks[..1]), Err(Side::B), "nothing of B");
    }

    #[test]
    fn a_level_is_the_scenario_at_its_rate_and_says_so() {
        let of = |name: &str, overrides: Overrides| load(name, &overrides).expect("committed");
        let scenario = of("shape-burst", Overrides::default());
        let at = loaded(&scenario, Some(1_500.0));
        assert_eq!((at.stream().load.rate, &at.stream().load.shape), (Some(1_500.0), &Shape::Constant));
        assert_eq!(at.settings.get("load.rate").and_then(|text| text.parse().ok()), Some(1_500.0), "what its figures go by");
        assert_eq!(loaded(&scenario, None).settings.get("load.rate").map(String::as_str), Some("max"));
        for (name, words) in [("start-up", "no records"), ("idle", "no records"), ("restart", "restarts")] {
            assert!(refused(&of(name, Overrides::default())).is_some_and(|why| why.contains(words)), "{name}");
        }
        assert_eq!(refused(&of("latency", Overrides::default())), None);
        assert!(refused(&of("latency", Overrides { rate: Some("5".into()), ..Overrides::default() })).is_some());
    }
}
