//! Formats events as text or JSON, one line each, with control characters escaped. All values of all events pass through here, so call
//! sites need not escape what clients send.

use std::fmt::{self, Debug, Write};

use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer, debug_fn};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::registry::LookupSpan;

use coreline_text::visible::{Form, Text};

/// The text form of an event's fields: the message, then `name=value`.
pub(super) fn fields() -> impl for<'w> FormatFields<'w> + 'static {
    let one = |writer: &mut Writer<'_>, field: &Field, value: &dyn Debug| {
        match (field.name(), writer.has_ansi_escapes()) {
            ("message", _) => {}
            (name, true) => write!(writer, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m")?,
            (name, false) => write!(writer, "{name}=")?,
        }
        let mut text = Text::new(writer, Form::Human);
        write!(text, "{value:?}")?;
        text.end()
    };
    debug_fn(one).delimited(" ")
}

/// An event as one JSON object: `timestamp`, `level`, the message and the other fields, `target`.
pub(super) struct Json;

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'l> LookupSpan<'l>,
    N: for<'w> FormatFields<'w> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        writer.write_str("{\"timestamp\":\"")?;
        SystemTime.format_time(&mut writer)?;
        write!(writer, "\",\"level\":\"{}\"", event.metadata().level())?;
        let mut members = Members { writer, outcome: Ok(()) };
        event.record(&mut members);
        members.outcome?;
        let (logger, rest) = crate::log_level::shown_path(event.metadata().target());
        writeln!(members.writer, ",\"target\":\"{logger}{rest}\"}}")
    }
}

/// Writes `,"name":value` for each field. Names are identifiers of the program.
struct Members<'w> {
    writer: Writer<'w>,
    outcome: fmt::Result,
}

impl Members<'_> {
    fn plain(&mut self, field: &Field, value: impl fmt::Display) {
        let written = write!(self.writer, ",\"{}\":{value}", field.name());
        self.outcome = self.outcome.and(written);
    }

    fn text(&mut self, field: &Field, value: fmt::Arguments<'_>) {
        let mut write = || {
            write!(self.writer, ",\"{}\":\"", field.name())?;
            let mut text = Text::new(&mut self.writer, Form::Json);
            text.write_fmt(value)?;
            text.end()?;
            self.writer.write_char('"')
        };
        let written = write();
        self.outcome = self.outcome.and(written);
    }
}

impl Visit for Members<'_> {
    fn record_f64(&mut self, field: &Field, value: f64) {
        // JSON cannot represent infinity and NaN.
        if value.is_finite() { self.plain(field, value) } else { self.plain(field, "null") }
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.plain(field, value);
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.plain(field, value);
    }
    fn record_i128(&mut self, field: &Field, value: i128) {
        self.plain(field, value);
    }
    fn record_u128(&mut self, field: &Field, value: u128) {
        self.plain(field, value);
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.plain(field, value);
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.text(field, format_args!("{value}"));
    }
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.text(field, format_args!("{value:?}"));
    }
}
