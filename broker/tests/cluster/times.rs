//! How often a trial repeats its fault, and the judge of the times that it has measured.

use coreline_testkit::seeds::number;
pub(crate) use coreline_testkit::speed::judge;

/// `CORELINE_ROUNDS`, or `default`.
pub(crate) fn rounds(default: u64) -> u64 {
    number("CORELINE_ROUNDS").unwrap_or(default)
}
