//! Creates the rows of a comparison from its blocks: a ratio with interval for each figure and level, and reasons why it is invalid. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::result::comparison::{Measured, Row, Side};
use crate::result::figures::percentile_of;
use crate::stats::merged::{self, Draw};
use crate::stats::{self, Better};

/// Why these blocks are invalid: each kind of reason once for each side and level.
pub(super) fn complaints(blocks: &[Measured], counts: impl Fn(&Measured) -> bool) -> Vec<String> {
    // By level, side and the text before the numbers.
    let mut all: BTreeMap<(Option<u32>, Side, &str), (usize, &str)> = BTreeMap::new();
    for measured in blocks.iter().filter(|measured| !measured.verdict.valid && counts(measured)) {
        for reason in &measured.verdict.reasons {
            let stream = reason.strip_prefix("stream ").and_then(|_| reason.find(": ")).map_or(0, |at| at + 2);
            let kind = &reason[..reason[stream..].find([':', ',']).map_or(reason.len(), |at| stream + at)];
            all.entry((measured.block.level, measured.block.side, kind)).or_insert((0, reason)).0 += 1;
        }
    }
    let of = |level, side| blocks.iter().filter(|measured| measured.block.level == level && measured.block.side == side).count();
    let shown = |((level, side, _), (count, reason)): ((Option<u32>, Side, &str), (usize, &str))| {
        let at = level.map_or(String::new(), |percent| format!("at {percent} %: "));
        format!("{at}{side}, {count} of {} blocks: {reason}", of(level, side))
    };
    all.into_iter().map(shown).collect()
}

/// A ratio for each level and figure. A percentile is that of all blocks, and any other figure the mean of the complete pairs.
pub(super) fn rows(blocks: &[Measured], better: &[(String, Better)], seed: u64) -> Vec<Row> {
    let levels: BTreeSet<Option<u32>> = blocks.iter().map(|measured| measured.block.level).collect();
    levels.into_iter().flat_map(|level| rows_at(level, blocks, better, seed)).collect()
}

/// The values `(a, b)` of a figure in the complete pairs of a level, or in its noise pairs.
fn pairs(blocks: &[Measured], level: Option<u32>, figure: &str, noise: bool) -> Vec<(f64, f64)> {
    let mut pairs: BTreeMap<usize, (Vec<f64>, Vec<f64>)> = BTreeMap::new();
    for measured in blocks.iter().filter(|m| m.block.noise == noise && m.block.level == level) {
        let (first, second) = pairs.entry(measured.block.pair).or_default();
        // In a noise pair the second block takes the place of B.
        let as_b = if noise { !first.is_empty() } else { measured.block.side == Side::B };
        if as_b { second } else { first }.extend(measured.figures.get(figure));
    }
    pairs.values().filter_map(|(a, b)| Some((*a.first()?, *b.first()?))).collect()
}

/// The histograms of this name in each pair and noise pair.
fn draws(blocks: &[&Measured], name: &str) -> Vec<Draw> {
    let mut draws: BTreeMap<(bool, usize), Draw> = BTreeMap::new();
    for (block, histogram) in blocks.iter().filter_map(|measured| Some((measured.block, measured.histograms.get(name)?))) {
        draws.entry((block.noise, block.pair)).or_default()[block.side as usize].merge(histogram);
    }
    draws.into_values().collect()
}

fn rows_at(level: Option<u32>, all: &[Measured], better: &[(String, Better)], seed: u64) -> Vec<Row> {
    let blocks: Vec<&Measured> = all.iter().filter(|measured| measured.block.level == level).collect();
    let of_records = |(name, quantile): (&str, f64)| {
        let draws = draws(&blocks, name);
        let [a, b] = [0, 1].map(|side| merged::quantile(&draws, side, quantile).map(|ns| ns as f64 / 1e3));
        (a, b, a.and(b).and_then(|_| merged::ratio(&draws, quantile, seed)))
    };
    let of_blocks = |figure: &str| {
        let side = |side: Side| {
            let values: Vec<f64> = blocks.iter().filter(|m| m.block.side == side).filter_map(|m| m.figures.get(figure).copied()).collect();
            stats::median(&values)
        };
        let whole = pairs(all, level, figure, false);
        let ratio = stats::ratio(&whole, seed);
        let (a, b): (Vec<f64>, Vec<f64>) = whole.into_iter().unzip();
        let typical = |values: &[f64], of| if ratio.is_some() { stats::geometric_mean(values) } else { side(of) };
        (typical(&a, Side::A), typical(&b, Side::B), ratio)
    };
    let row = |(figure, better): &(String, Better)| {
        let percentile = percentile_of(figure);
        let (a, b, ratio) = percentile.map_or_else(|| of_blocks(figure), of_records);
        let noise = stats::noise(&pairs(all, level, figure, true), seed);
        let (of_all_records, verdict) = (percentile.is_some(), stats::verdict(ratio, noise, *better));
        Row { figure: figure.clone(), level, better: *better, of_all_records, a, b, ratio, noise, verdict }
    };
    // A figure that only other levels have, or a percentile with too few records, gets no row.
    better.iter().map(row).filter(|row| row.a.or(row.b).is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Block, blocks};
    use super::*;
    use crate::stats::Winner;
    use crate::stats::merged::tests::block as histogram;

    fn measured(block: Block, name: &str, value: f64) -> Measured {
        Measured { figures: BTreeMap::from([(name.to_string(), value)]), block, ..Measured::default() }
    }

    fn compared(pairs: usize, noise_pairs: usize, value: impl Fn(usize, Block) -> f64) -> Row {
        let all: Vec<Measured> =
            blocks(pairs, noise_pairs).enumerate().map(|(i, block)| measured(block, "p99 us", value(i, block))).collect();
        rows(&all, &[("p99 us".into(), Better::Lower)], 1).remove(0)
    }

    #[test]
    fn a_drift_of_the_machine_falls_on_both_sides() {
        // Everything gets 10 % slower from block to block; B is not different.
        let row = compared(6, 2, |i, _| 100.0 * 1.1_f64.powi(i as i32));
        assert_eq!(row.verdict, Winner::CoversOne, "{row:?}");
        let ratio = row.ratio.expect("pairs").point;
        assert!((ratio - 1.0).abs() < 1e-9, "{ratio}");
    }

    #[test]
    fn a_real_difference_is_called_and_named_for_its_side() {
        let row = compared(5, 2, |i, block| (if block.side == Side::B { 40.0 } else { 100.0 }) * (1.0 + 0.01 * (i % 3) as f64));
        assert_eq!(row.verdict, Winner::B, "{row:?}");
        let (ratio, noise) = (row.ratio.expect("pairs"), row.noise.expect("pairs"));
        assert!((ratio.point - 0.4).abs() < 0.02 && ratio.high < 0.5 && noise.pairs == 2, "{row:?}");
        assert!(row.a.is_some_and(|a| (100.0..103.0).contains(&a)) && row.b.is_some_and(|b| (40.0..41.2).contains(&b)));
    }

    #[test]
    fn the_noise_is_that_of_both_targets_in_either_direction() {
        let seen = std::cell::Cell::new(0);
        let row = compared(4, 4, |_, block| {
            // A gets slower by a fifth within its noise pairs, B gets faster.
            seen.set(seen.get() + usize::from(block.noise));
            let is_second = block.noise && seen.get().is_multiple_of(2);
            if is_second == (block.side == Side::A) { 120.0 } else { 100.0 }
        });
        assert!(row.noise.is_some_and(|noise| noise.pairs == 4 && (noise.point - 1.2).abs() < 1e-9), "{row:?}");
        assert_eq!(row.verdict, Winner::WithinNoise, "B is slower by a fifth as well: {row:?}");
    }

    #[test]
    fn a_pair_that_was_cut_short_does_not_count() {
        let mut all: Vec<Measured> = blocks(5, 0).map(|block| measured(block, "x", 1.0)).collect();
        all.pop();
        let row = rows(&all, &[("x".into(), Better::Lower)], 1).remove(0);
        assert_eq!(row.ratio.map(|r| r.pairs), Some(4));
    }

    #[test]
    fn levels_are_rows_of_their_own() {
        let on = |level| move |block: Block| Block { level: Some(level), ..block };
        let all: Vec<Measured> = blocks(4, 1)
            .map(on(30))
            .chain(blocks(4, 1).map(on(90)))
            .map(|block| {
                let slower = block.side == Side::B && block.level == Some(90);
                let mut measured = measured(block, "p99 us", if slower { 30.0 } else { 10.0 });
                measured.verdict.valid = !slower;
                measured.verdict.reasons.extend(slower.then(|| "the schedule was not kept: 90 %".to_string()));
                if block.level == Some(90) {
                    measured.figures.insert("p99.9 us".into(), 50.0);
                }
                measured
            })
            .collect();
        let rows = rows(&all, &[("p99 us".into(), Better::Lower), ("p99.9 us".into(), Better::Lower)], 1);
        let of: Vec<_> = rows.iter().map(|row| (row.level, row.figure.as_str(), row.verdict)).collect();
        assert_eq!(
            of,
            [(Some(30), "p99 us", Winner::CoversOne), (Some(90), "p99 us", Winner::A), (Some(90), "p99.9 us", Winner::CoversOne)]
        );
        assert_eq!(rows[0].ratio.map(|ratio| ratio.pairs), Some(4), "pairs of one level only");
        assert_eq!(complaints(&all, |_| true), ["at 90 %: B, 4 of 4 blocks: the schedule was not kept: 90 %"]);
    }

    #[test]
    fn invalid_blocks_are_complained_about_once_each_way() {
        let mut all: Vec<Measured> = blocks(2, 0).map(|block| measured(block, "x", 1.0)).collect();
        for (i, measured) in all.iter_mut().enumerate() {
            measured.verdict.valid = measured.block.side == Side::B;
            measured.verdict.reasons = vec![format!("records were lost: {i}")];
        }
        assert_eq!(complaints(&all, |_| true), ["A, 2 of 2 blocks: records were lost: 0"]);
    }

    #[test]
    fn a_percentile_is_that_of_the_records_of_all_blocks_with_the_noise_pairs() {
        let with_records = |block: Block| {
            let stalled = if block.noise && block.side == Side::B { 100 } else { 0 };
            Measured { histograms: [("e2e".to_owned(), histogram(100.0, stalled))].into(), ..measured(block, "tool.p99_ms", 1.0) }
        };
        let figures = ["e2e p99 us", "e2e p99.99 us", "tool.p99_ms"].map(|figure| (figure.to_owned(), Better::Lower));
        let rows = rows(&Vec::from_iter(blocks(4, 2).map(with_records)), &figures, 1);
        assert_eq!(Vec::from_iter(rows.iter().map(Row::name)), ["e2e p99 us", "mean of blocks: tool.p99_ms"]);
        assert_eq!([rows[0].a, rows[0].b].map(|us| us.map(|us| (us / 1e5).round())), [Some(0.0), Some(10.0)]);
    }
}
