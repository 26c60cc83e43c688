//! The times that users type into forms. The console refuses what it would read otherwise than a person at a browser means it.

use coreline_reports::moment::parse_time;
use coreline_reports::now_ms;

use crate::parts;
use crate::reply::Trouble;

/// As seconds since 1970, fewer digits are a time before 1974: more likely they are a time of day or a date.
const DIGITS_MIN: usize = 9;

/// Milliseconds since 1970. The text may begin with `@`.
pub(crate) fn read(text: &str) -> Result<i64, Trouble> {
    let text = text.trim().trim_start_matches('@');
    let ms = parse_time(text, now_ms()).map_err(Trouble::input)?;
    match text {
        // The script puts the browser's zone in its place. Here it would be the node's.
        _ if text.ends_with("local") => Err(Trouble::input("The console does not know your time zone. Write it out, such as `+01:00`.")),
        _ if ms != 0 && text.len() < DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(Trouble::input(format!("'{text}' is not a time. Write `2026-11-22 10:15 local`, or `-15m` for 15 minutes ago.")))
        }
        _ => Ok(ms),
    }
}

/// Tells the user how a time was understood.
pub(crate) fn understood(ms: i64) -> String {
    format!("The time is read as {} UTC.", parts::time(ms.max(0)))
}
