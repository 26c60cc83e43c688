//! `coreline explain`: says where the time of a record went, or why the requests of some time were slow.

use clap::Args;
use coreline_reports::explain::log::Question;
use coreline_reports::explain::{self, Hints};
use coreline_reports::latency::Scope;

use crate::failure::Failure;
use crate::moment::{parse_duration, parse_past_time, show_time};
use crate::remote::Remote;

const WITHIN_MS_MAX: u128 = 12 * 3_600_000;

/// Say why a record was late.
#[derive(Args, Debug)]
pub struct ExplainArgs {
    #[command(flatten)]
    remote: Remote,
    /// A record as TOPIC:PARTITION@OFFSET. Without the offset, the requests for that topic or partition around --at.
    #[arg(value_name = "RECORD", required_unless_present_any = ["at", "client"])]
    place: Option<String>,
    /// The time in question, such as 10:32:07 or -3h. For a record it replaces the timestamp [default: now].
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// How far to look before and after that time, at most 12h.
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    within: String,
    /// Only the requests with this client id. For a record, only the fetches of this consumer.
    #[arg(long, value_name = "ID", alias = "client-id")]
    client: Option<String>,
    /// The delay that was seen, such as 800ms. Much shorter requests then do not count as its cause.
    #[arg(long, value_name = "DURATION")]
    late: Option<String>,
}

pub(crate) fn run(args: &ExplainArgs) -> Result<(), Failure> {
    let now_ms = crate::now_ms();
    let (topic, partition, offset) = args.place.as_deref().map(parse_place).transpose().map_err(Failure::Usage)?.unwrap_or_default();
    let at_ms = args.at.as_deref().map(|text| parse_past_time(text, now_ms)).transpose().map_err(Failure::Usage)?;
    let late = args.late.as_deref().map(parse_duration).transpose().map_err(Failure::Usage)?;
    let late_us = late.map(|late| u64::try_from(late.as_micros()).unwrap_or(u64::MAX));
    let within_ms = match parse_duration(&args.within).map_err(Failure::Usage)?.as_millis() {
        ms @ 1..=WITHIN_MS_MAX => ms as i64,
        _ => return Err(Failure::Usage(format!("--within {} must be above 0 and at most 12h", args.within))),
    };
    let around_ms = at_ms.unwrap_or(now_ms);
    if around_ms.saturating_sub(within_ms) > now_ms {
        return Err(Failure::Usage(format!("--at {} is in the future", show_time(around_ms))));
    }
    let mut session = args.remote.open()?;
    let client = args.client.clone();
    let explanation = if let (Some(topic), Some(partition), Some(offset)) = (&topic, partition, offset) {
        explain::record(&mut session.cluster, &(topic.clone(), partition), offset, Hints { sent_ms: at_ms, client, late_us })?
    } else {
        let (from_ms, until_ms) = (around_ms.saturating_sub(within_ms), (around_ms + within_ms).min(now_ms));
        let question = Question { from_ms, until_ms, scope: Scope { topic, client }, partition, offset: None };
        explain::of_time(&question, late_us, &explain::fetch(&mut session.cluster, &question)?)
    };
    session.out.value_or(&explanation, |out| explanation.sentences.iter().try_for_each(|sentence| out.line(sentence)))
}

/// `TOPIC`, `TOPIC:PARTITION` or `TOPIC:PARTITION@OFFSET`.
fn parse_place(text: &str) -> Result<(Option<String>, Option<i32>, Option<i64>), String> {
    let parsed = || {
        let (rest, offset) = match text.split_once('@') {
            Some((rest, offset)) => (rest, Some(offset.parse::<i64>().ok().filter(|offset| *offset >= 0)?)),
            None => (text, None),
        };
        let (topic, partition) = match rest.split_once(':') {
            Some((topic, partition)) => (topic, Some(partition.parse::<i32>().ok().filter(|partition| *partition >= 0)?)),
            None => (rest, None),
        };
        (!topic.is_empty() && (offset.is_none() || partition.is_some())).then(|| (Some(topic.to_owned()), partition, offset))
    };
    parsed().ok_or_else(|| format!("'{text}' is not a record; write TOPIC:PARTITION@OFFSET, such as orders:0@42"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_needs_all_three_parts() {
        assert_eq!(parse_place("a.b:3@42"), Ok((Some("a.b".into()), Some(3), Some(42))));
        assert_eq!(parse_place("a"), Ok((Some("a".into()), None, None)));
        assert!(["", "a@1", ":0@1", "a:@1", "a:0@", "a:-1@1", "a:0@-1", "a:0@1@2"].iter().all(|text| parse_place(text).is_err()));
    }
}
