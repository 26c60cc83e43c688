//! Objectives such as `p99.9(e2e) <= 5ms and errors == 0`, which judge the figures of a run. Pure.
//!
//! Grammar: `objective := term { "and" term }`, `term := figure comparison value`, comparison one of `<= < >= > ==`.
//!
//! | figure | value | meaning |
//! |---|---|---|
//! | `pQ(produce)` | time | quantile Q (such as 50, 99.9) of intended send time to acknowledgement |
//! | `pQ(service)` | time | quantile of actual send to acknowledgement |
//! | `pQ(e2e)` | time | quantile of intended send time to receipt by a consumer |
//! | `mean(X)`, `max(X)` | time | of the same three |
//! | `errors` | count, `%` of the requests | produces and fetches that failed |
//! | `loss`, `duplicates`, `reordered` | count, `%` of the records | records, by the payload check |
//! | `throughput` | `/s`, `kB/s`, `MB/s`, `GB/s` | acknowledged records or record bytes per second |
//! | `delivered` | `%` | acknowledged records over scheduled ones |
//!
//! A figure may be that of one stream: `p99(e2e, orders)`, `throughput(orders)`.
//! Times take `ns`, `us`, `ms`, `s`; counts may end in `k` or `M`.

mod parse;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::number::{decimals, number};

pub use parse::ParseError;

/// Which latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Latency {
    /// Intended send time to acknowledgement.
    Produce,
    /// Actual send to acknowledgement.
    Service,
    /// Intended send time to receipt by a consumer.
    E2e,
}

/// A figure of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Figure {
    /// A quantile (0 to 1, exclusive) of a latency, nanoseconds.
    Quantile(Latency, f64),
    /// The mean of a latency, nanoseconds.
    Mean(Latency),
    /// The longest latency, nanoseconds.
    Max(Latency),
    /// Failed requests.
    Errors,
    /// Records acknowledged and not received.
    Loss,
    /// Records received more than once.
    Duplicates,
    /// Records received out of order.
    Reordered,
    /// Acknowledged records per second.
    RecordsPerSecond,
    /// Acknowledged bytes of record values per second.
    BytesPerSecond,
    /// Acknowledged over scheduled records, 0 to 1.
    Delivered,
    /// One of the counts as a share of the requests or records, 0 to 1.
    Share(Count),
}

/// A count that may also be limited in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// Of the requests.
    Errors,
    /// Of the records.
    Loss,
    /// Of the records.
    Duplicates,
    /// Of the records.
    Reordered,
}

impl Count {
    /// The count itself.
    pub fn figure(self) -> Figure {
        match self {
            Count::Errors => Figure::Errors,
            Count::Loss => Figure::Loss,
            Count::Duplicates => Figure::Duplicates,
            Count::Reordered => Figure::Reordered,
        }
    }
}

/// A comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
pub enum Comparison {
    /// `<=`
    #[strum(serialize = "<=")]
    AtMost,
    /// `<`
    #[strum(serialize = "<")]
    Below,
    /// `>=`
    #[strum(serialize = ">=")]
    AtLeast,
    /// `>`
    #[strum(serialize = ">")]
    Above,
    /// `==`
    #[strum(serialize = "==")]
    Equals,
}

/// One term.
#[derive(Clone, Debug, PartialEq)]
pub struct Term {
    /// The figure.
    pub figure: Figure,
    /// The stream that it is a figure of; `None` for all records together.
    pub stream: Option<String>,
    /// The comparison.
    pub comparison: Comparison,
    /// The limit, in the figure's unit.
    pub value: f64,
}

/// Terms that must all hold.
#[derive(Clone, Debug, PartialEq)]
pub struct Objective {
    /// Its text.
    pub text: String,
    /// At least one.
    pub terms: Vec<Term>,
}

/// A source of figures, such as a run.
pub trait Figures {
    /// The figure's value, or why the run has none (no consumers, too few samples for the quantile).
    fn figure(&self, figure: Figure) -> Result<f64, String>;

    /// The same of one stream.
    fn figure_of(&self, stream: &str, _figure: Figure) -> Result<f64, String> {
        Err(format!("there is no stream {stream}"))
    }
}

/// One term and the measured value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// The term as text.
    pub term: String,
    /// The measured value; `None` if the run has no such figure.
    pub measured: Option<f64>,
    /// Whether it held.
    pub met: bool,
    /// The measured value for people, or why there is none.
    pub shown: String,
}

impl Objective {
    /// Parses an objective and rejects impossible ones.
    pub fn parse(text: &str) -> Result<Objective, ParseError> {
        parse::objective(text)
    }

    /// Judges a run.
    pub fn judge(&self, run: &impl Figures) -> Vec<Outcome> {
        let outcome = |term: &Term| {
            let measured = term.stream.as_ref().map_or_else(|| run.figure(term.figure), |stream| run.figure_of(stream, term.figure));
            let met = measured.as_ref().is_ok_and(|value| term.comparison.holds(*value, term.value));
            let shown = match &measured {
                Ok(value) => term.figure.show(*value),
                Err(why) => format!("not measured: {why}"),
            };
            Outcome { term: term.to_string(), measured: measured.ok(), met, shown }
        };
        self.terms.iter().map(outcome).collect()
    }

    /// Its highest quantile; 0: none.
    pub(crate) fn highest_quantile(&self) -> f64 {
        self.terms.iter().filter_map(|term| if let Figure::Quantile(_, q) = term.figure { Some(q) } else { None }).fold(0.0, f64::max)
    }
}

impl Term {
    /// Its figure as an objective has it, such as `p99(e2e, orders)`.
    pub(crate) fn subject(&self) -> String {
        let figure = self.figure.to_string();
        match (&self.stream, figure.strip_suffix(')')) {
            (None, _) => figure,
            (Some(stream), Some(open)) => format!("{open}, {stream})"),
            (Some(stream), None) => format!("{figure}({stream})"),
        }
    }

    /// Its value with all its digits.
    pub(crate) fn limit(&self) -> String {
        if self.figure.latency().is_some() { in_unit(self.value, |value| decimals(value, 3)) } else { self.figure.show(self.value) }
    }

    /// Whether it judges the records of this stream, alone or with the others.
    pub(crate) fn covers(&self, stream: &str) -> bool {
        self.stream.as_ref().is_none_or(|own| own == stream)
    }
}

impl Comparison {
    /// Whether `measured` satisfies it.
    pub fn holds(self, measured: f64, value: f64) -> bool {
        match self {
            Comparison::AtMost => measured <= value,
            Comparison::Below => measured < value,
            Comparison::AtLeast => measured >= value,
            Comparison::Above => measured > value,
            Comparison::Equals => measured == value,
        }
    }
}

impl Figure {
    /// The latency that it is a figure of.
    pub fn latency(self) -> Option<Latency> {
        match self {
            Figure::Quantile(latency, _) | Figure::Mean(latency) | Figure::Max(latency) => Some(latency),
            _ => None,
        }
    }

    /// A value of it, for people.
    pub fn show(self, value: f64) -> String {
        match self {
            Figure::Quantile(..) | Figure::Mean(_) | Figure::Max(_) => show_time(value),
            Figure::Errors | Figure::Loss | Figure::Duplicates | Figure::Reordered => format!("{value:.0}"),
            Figure::RecordsPerSecond => format!("{}/s", decimals(value, 3)),
            Figure::BytesPerSecond => format!("{} MB/s", decimals(value / 1e6, 3)),
            Figure::Delivered => format!("{} %", share_percent(value)),
            Figure::Share(_) => format!("{} %", percent((value * 1e7).round() / 1e7)),
        }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Figure::Quantile(latency, q) => write!(f, "p{}({latency})", percent(*q)),
            Figure::Mean(latency) => write!(f, "mean({latency})"),
            Figure::Max(latency) => write!(f, "max({latency})"),
            Figure::Errors => f.write_str("errors"),
            Figure::Loss => f.write_str("loss"),
            Figure::Duplicates => f.write_str("duplicates"),
            Figure::Reordered => f.write_str("reordered"),
            Figure::RecordsPerSecond | Figure::BytesPerSecond => f.write_str("throughput"),
            Figure::Delivered => f.write_str("delivered"),
            Figure::Share(count) => count.figure().fmt(f),
        }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.subject(), self.comparison, self.limit())
    }
}

/// Nanoseconds in a readable unit, with three digits.
pub fn show_time(ns: f64) -> String {
    in_unit(ns, number)
}

fn in_unit(ns: f64, digits: fn(f64) -> String) -> String {
    // What is rounded up to a thousand has the next unit.
    let (unit_ns, unit) =
        [(1e9, "s"), (1e6, "ms"), (1e3, "us")].into_iter().find(|(unit_ns, _)| ns >= 0.9995 * unit_ns).unwrap_or((1.0, "ns"));
    format!("{} {unit}", digits(ns / unit_ns))
}

/// A quantile (0 to 1) as a percentile without rounding errors: 0.29 is 29, not 28.999999999999996.
pub fn percent(quantile: f64) -> String {
    decimals((quantile * 1e11).round() / 1e9, 9)
}

/// A share (0 to 1) in percent with at most three decimals, rounded down, so that a value just below a limit does not look like the limit.
pub(crate) fn share_percent(share: f64) -> String {
    // A decimal share may be stored as a slightly lower number.
    decimals((share * 1e5 + 1e-6).floor() / 1e3, 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Run;

    impl Figures for Run {
        fn figure(&self, figure: Figure) -> Result<f64, String> {
            match figure {
                Figure::Quantile(Latency::E2e, q) if q > 0.9999 => Err("40000 samples cannot carry p99.999".into()),
                Figure::Quantile(Latency::E2e, _) => Ok(4_900_000.0),
                Figure::Errors => Ok(0.0),
                Figure::BytesPerSecond => Ok(50e6),
                _ => Err("not in this run".into()),
            }
        }
    }

    #[test]
    fn a_run_is_judged_term_by_term() {
        let judge = |text: &str| Objective::parse(text).expect("parses").judge(&Run);
        let outcome = judge("p99.9(e2e) <= 5ms and errors == 0 and throughput > 50MB/s");
        assert_eq!(outcome.iter().map(|o| o.met).collect::<Vec<_>>(), [true, true, false]);
        assert_eq!((outcome[0].term.as_str(), outcome[0].shown.as_str()), ("p99.9(e2e) <= 5 ms", "4.9 ms"));
        assert_eq!(outcome[2].term, "throughput > 50 MB/s");
        let unmeasured = &judge("p99.999(e2e) <= 1s")[0];
        assert!(!unmeasured.met && unmeasured.measured.is_none() && unmeasured.shown.contains("40000 samples"), "{unmeasured:?}");
    }

    #[test]
    fn percentages_are_shown_as_they_were_written_and_never_better_than_they_are() {
        let quantiles: Vec<String> = [0.5, 0.29, 0.995, 0.9995, 0.999999, 0.99999999999].into_iter().map(percent).collect();
        assert_eq!(quantiles, ["50", "29", "99.5", "99.95", "99.9999", "99.999999999"]);
        let shares: Vec<String> = [0.995, 0.994_999_9, 0.999_999_9, 1.0, 0.29, 0.0].into_iter().map(share_percent).collect();
        assert_eq!(shares, ["99.5", "99.499", "99.999", "100", "29", "0"]);
        let text = "p99.9999(e2e) <= 5 ms";
        assert_eq!(Objective::parse(text).expect("parses").terms[0].to_string(), text);
    }

    #[test]
    fn times_are_shown_as_people_write_them() {
        let shown: Vec<String> = [12.0, 1_500.0, 5e6, 2.5e9, 76_415e3, 999_700.0].into_iter().map(show_time).collect();
        assert_eq!(shown, ["12 ns", "1.5 us", "5 ms", "2.5 s", "76.4 ms", "1 ms"]);
    }
}
