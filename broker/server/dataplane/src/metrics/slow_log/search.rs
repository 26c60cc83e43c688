//! The form of a line, and `Search`, which answers a question from all lines of a log. Pure.

use std::cmp::Reverse;
use std::fmt::Write;

use coreline_health::explain::log::{Entry, IN_FLIGHT_MS_MAX, Kind, Line, NodeLog, Question, Span, Topic};
use coreline_text::visible::harmless_json;

/// Limits of an answer.
const ENTRIES_MAX: usize = 200;
const STANDSTILLS_MAX: usize = 100;
const PERIODS_MAX: usize = 2_000;
const SPANS_OF_ENTRY_MAX: usize = 8;
/// The JSON of a period begins so.
const PERIOD: &str = r#"{"period""#;

/// Adds `CHECKSUM PERIOD FROM UNTIL JSON`. With the times in front, a search decodes few lines.
pub(super) fn put_line(text: &mut String, period_ms: i64, line: &Line) {
    let (from_ms, until_ms) = match line {
        Line::Entry(entry) => (entry.from_ms, entry.until_ms),
        Line::Standstill(stood) => (stood.from_ms, stood.until_ms),
        Line::Period(period) => (period.from_ms, period.until_ms),
    };
    let json = harmless_json(&serde_json::to_string(line).expect("it has only texts and numbers"));
    let rest = format!("{period_ms} {from_ms} {until_ms} {json}");
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{:08x} {rest}", crc32fast::hash(rest.as_bytes()));
}

/// The three times and the JSON of a line that is intact.
fn split_line(line: &[u8]) -> Option<([i64; 3], &str)> {
    let (checksum, rest) = str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
    (u32::from_str_radix(checksum, 16).ok()? == crc32fast::hash(rest.as_bytes())).then_some(())?;
    let mut parts = rest.splitn(4, ' ');
    let mut number = || parts.next()?.parse::<i64>().ok();
    let times = [number()?, number()?, number()?];
    Some((times, parts.next()?))
}

/// See the head of the file.
#[derive(Debug)]
pub(super) struct Search {
    question: Question,
    /// The id of the topic, for a question about a record.
    topic_id: Option<String>,
    /// The period of the last line, and its intact lines so far.
    counted: (i64, u64),
    /// Each with how close it is to the question.
    entries: Vec<(u8, Entry)>,
    found: NodeLog,
}

impl Search {
    pub(super) fn new(question: Question, topic_id: Option<String>) -> Search {
        let topic_id = topic_id.filter(|_| question.offset.is_some());
        Search { question, topic_id, counted: (0, 0), entries: Vec::new(), found: NodeLog::default() }
    }

    /// Takes the next line, whatever it holds.
    pub(super) fn read(&mut self, line: &[u8]) {
        let Some(([period_ms, from_ms, until_ms], json)) = split_line(line) else { return };
        let lines = if self.counted.0 == period_ms { self.counted.1 } else { 0 };
        let is_period = json.starts_with(PERIOD);
        self.counted = (period_ms, if is_period { 0 } else { lines + 1 });
        let asked_until_ms = self.question.until_ms.saturating_add(if is_period { IN_FLIGHT_MS_MAX } else { 0 });
        let is_in_time = from_ms <= asked_until_ms && until_ms >= self.question.from_ms;
        let is_wanted = if is_period { self.found.begins_ms.is_none() } else { self.topic_id.as_ref().is_some_and(|id| json.contains(id)) };
        if !is_in_time && !is_wanted {
            return;
        }
        match serde_json::from_str(json) {
            Ok(Line::Period(period)) if period.lines == lines => {
                self.found.begins_ms.get_or_insert(from_ms);
                self.found.periods.extend((is_in_time && self.found.periods.len() < PERIODS_MAX).then_some(period));
            }
            Ok(Line::Period(_)) => {}
            Ok(Line::Standstill(stood)) => self.found.standstills.push(stood),
            Ok(Line::Entry(entry)) => self.entries.extend(self.narrowed(*entry, is_in_time)),
            // A line of a newer release may be the one that was asked for.
            Err(_) => self.counted.1 = lines,
        }
        if self.entries.len() >= 2 * ENTRIES_MAX || self.found.standstills.len() >= 2 * STANDSTILLS_MAX {
            self.keep_the_closest();
        }
    }

    pub(super) fn end(mut self) -> NodeLog {
        self.keep_the_closest();
        NodeLog { entries: self.entries.into_iter().map(|(_, entry)| entry).collect(), ..self.found }
    }

    /// An entry that was asked for, with few spans: those in question, or else those of the partition that stands for it.
    fn narrowed(&self, mut entry: Entry, is_in_time: bool) -> Option<(u8, Entry)> {
        let Question { scope, partition, offset, .. } = &self.question;
        let is_asked = |topic: &Topic| self.topic_id.as_ref().map_or(scope.topic.as_ref() == Some(&topic.name), |id| *id == topic.id);
        let asked = entry.topics.iter().filter(|topic| is_asked(topic)).flat_map(|topic| &topic.spans);
        let mut spans: Vec<Span> = asked.filter(|span| partition.is_none_or(|partition| partition == span.partition)).copied().collect();
        let has_record = |span: &Span| offset.is_some_and(|offset| span.has(offset));
        let closeness = u8::from(!spans.is_empty()) + u8::from(spans.iter().any(has_record));
        let is_of_topic = scope.topic.is_none() || closeness > 0 || entry.has_more;
        let is_of_client = entry.slowest.user.is_none() || scope.has_client(entry.slowest.client.as_deref());
        if closeness < 2 && !(is_in_time && (offset.is_some() || is_of_topic && is_of_client)) {
            return None;
        }
        let request = &mut entry.slowest;
        if spans.is_empty() {
            // A topic that had the name before is not the one in question.
            let is_namesake = |topic: &Topic| offset.is_some() && scope.topic.as_ref() == Some(&topic.name) && !is_asked(topic);
            entry.topics.retain(|topic| request.topic.as_ref() == Some(&topic.name) && !is_namesake(topic));
            entry.topics.iter_mut().for_each(|topic| topic.spans.retain(|span| Some(span.partition) == request.partition));
        } else {
            entry.topics.retain(is_asked);
            entry.topics.truncate(1);
            spans.sort_by_key(|span| (!has_record(span), !span.is_refused(), offset.map(|offset| offset.abs_diff(span.end))));
            let topic = entry.topics.first_mut()?;
            // It may have been undeleted under another name.
            let name = scope.topic.clone()?;
            request.topic.iter_mut().filter(|own| **own == topic.name).for_each(|own| own.clone_from(&name));
            (topic.name, topic.spans) = (name, spans);
        }
        entry.topics.iter_mut().for_each(|topic| topic.spans.truncate(SPANS_OF_ENTRY_MAX));
        Some((closeness, entry))
    }

    fn keep_the_closest(&mut self) {
        // Of those with the record the first count, since any number of consumers may read it later.
        let rank =
            |(closeness, entry): &(u8, Entry)| (*closeness, (*closeness < 2).then_some((entry.kind == Kind::Slow, entry.slowest.total_us)));
        self.entries.sort_by_key(|one| Reverse(rank(one)));
        let left_out = self.entries.drain(ENTRIES_MAX.min(self.entries.len())..).filter(|(_, entry)| entry.kind == Kind::Slow);
        self.found.left_out += left_out.map(|(_, entry)| u64::from(entry.requests)).sum::<u64>();
        self.found.standstills.sort_by_key(|stood| Reverse(stood.until_ms.saturating_sub(stood.from_ms)));
        self.found.standstills.truncate(STANDSTILLS_MAX);
    }
}
