//! A run's histograms as an HdrHistogram log (format 1.3, V2 compressed): one line per metric and window, for the tools that read those.
//!
//! Our buckets are HdrHistogram's of three digits: the same index for the same value, so nothing is lost on the way.

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};

use crate::result::{Metric, RunResult};
use crate::stats::latency::{Latency, MAX_VALUE_POWER};

/// The library writes neither the version nor the names of the columns.
const HEAD: &str = "#[Histogram log format version 1.3]\n\
    \"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n";
const DIGITS: u8 = 3;
const HIGHEST_NS: u64 = (1 << MAX_VALUE_POWER) - 1;
/// Readers expect the column of the maximum in milliseconds.
const NS_PER_MS: f64 = 1e6;

/// The log of a run; tags are the metrics' names, `measured:` before them for the whole measured phase. Times are seconds from its start.
pub fn log(result: &RunResult) -> io::Result<String> {
    let (mut out, mut serializer) = (Vec::from(HEAD), V2DeflateSerializer::new());
    let mut builder = IntervalLogWriterBuilder::new();
    builder.add_comment(&format!("[{}: {}]", result.scenario, result.target.name));
    if !result.verdict.valid {
        builder.add_comment(&format!("[INVALID, do not quote: {}]", result.verdict.reasons.join("; ")));
    }
    let mut writer = builder
        .with_base_time(UNIX_EPOCH + Duration::from_millis(result.started_unix_ms.try_into().unwrap_or(0)))
        .with_max_value_divisor(NS_PER_MS)
        .begin_log_with(&mut out, &mut serializer)?;
    let measured_from_s = result.measured_phase().map_or(0, |phase| phase.from_s);
    let windows = result.timeline.iter().map(|window| ("", window.from_s, f64::from(window.seconds), &window.latency));
    for (prefix, from_s, seconds, latencies) in
        windows.chain([("measured:", measured_from_s, result.measured.seconds, &result.measured.latency)])
    {
        let length = Duration::try_from_secs_f64(seconds).map_err(io::Error::other)?;
        for metric in Metric::ALL {
            let Some(latency) = latencies.get(&metric).filter(|latency| latency.count() > 0) else { continue };
            let tag = format!("{prefix}{metric}");
            let written = writer.write_histogram(&histogram(latency)?, Duration::from_secs(from_s.into()), length, Tag::new(&tag));
            written.map_err(io::Error::other)?;
        }
    }
    String::from_utf8(out).map_err(io::Error::other)
}

fn histogram(latency: &Latency) -> io::Result<Histogram<u64>> {
    let mut histogram = Histogram::new_with_max(HIGHEST_NS, DIGITS).map_err(io::Error::other)?;
    latency.buckets().try_for_each(|(low, _, count)| histogram.record_n(low, count)).map_err(io::Error::other)?;
    Ok(histogram)
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use hdrhistogram::serialization::Deserializer;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;
    use crate::result::Window;
    use crate::stats::latency::Recorder;

    #[test]
    fn a_reader_of_the_log_finds_every_count_in_its_bucket() {
        let mut recorder = Recorder::default();
        let samples = [(0, 1), (1, 2), (3, 1), (2047, 9), (2048, 5), (2050, 1), (1_000_000, 300), (123_456_789, 70_000), (HIGHEST_NS, 1)];
        samples.iter().for_each(|(value, count)| recorder.record(*value, *count));
        let latency = recorder.take().expect("samples");
        let mut result = RunResult { started_unix_ms: 1_500, ..RunResult::default() };
        result.measured.latency.insert(Metric::E2eResponse, latency.clone());
        result.timeline.push(Window { from_s: 2, seconds: 1, latency: result.measured.latency.clone(), ..Window::default() });
        let text = log(&result).expect("written");
        assert!(text.contains("#[BaseTime: 1.500 ") && text.contains("\nTag=e2e_response,2.000,1.000,1099511.628,HISTFAAA"), "{text}");
        let mut tags = Vec::new();
        for entry in IntervalLogIterator::new(text.as_bytes()) {
            let LogEntry::Interval(interval) = entry.expect("a line of a log") else { continue };
            tags.extend(interval.tag().map(|tag| tag.as_str()));
            let bytes = BASE64_STANDARD.decode(interval.encoded_histogram()).expect("base64");
            let read: Histogram<u64> = Deserializer::new().deserialize(&mut &bytes[..]).expect("a histogram");
            let buckets = read.iter_recorded().map(|it| (it.value_iterated_to(), it.count_at_value()));
            assert_eq!(Vec::from_iter(buckets), Vec::from_iter(latency.buckets().map(|(_, high, count)| (high, count))));
        }
        assert_eq!(tags, ["e2e_response", "measured:e2e_response"]);
    }
}
