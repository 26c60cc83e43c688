//! Schemas as files hold them: one alone, or all that a registry has.

pub mod contents;
pub mod saved;
