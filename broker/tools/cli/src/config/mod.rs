//! `coreline config` for a running cluster: the command, and the rows of settings that other commands show too.

pub(crate) mod change;
pub mod command;
mod overview;
pub(crate) mod units;

pub use coreline_client::configs as rows;

use crate::out::{Row, or_dash};

impl Row for rows::ConfigRow {
    const HEAD: &'static [&'static str] = &["CONFIG", "VALUE", "SOURCE"];
    fn cells(&self) -> Vec<String> {
        let value = if self.sensitive { "(hidden)".to_string() } else { or_dash(self.value.as_ref().filter(|v| !v.is_empty())) };
        cells![self.name, value, self.source]
    }
}
