//! Text that people write and read: files as editors save them, properties, dates, units, typing errors, and escapes for names.

pub mod cpu_list;
pub mod dates;
pub mod encoding;
pub mod figures;
pub mod nearest;
pub mod properties;
pub mod providers;
pub mod text_file;
pub mod units;
pub mod visible;
