//! Finding records and showing them: `scan` decides what to read, `reader` fetches it, `filter` searches, `bytes` and `json` display.

pub(crate) mod bytes;
pub(crate) mod filter;
pub(crate) mod json;
pub(crate) mod reader;
pub(crate) mod scan;
