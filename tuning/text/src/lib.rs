//! Text that people write and read: files as editors save them, Java properties, typing errors, figures, and escapes for untrusted names.

pub mod cpu_list;
pub mod encoding;
pub mod figures;
pub mod nearest;
pub mod order;
pub mod properties;
pub mod providers;
pub mod text_file;
pub mod visible;
