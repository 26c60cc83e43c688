//! The codecs against recorded frames, against another implementation, and against damaged input.

mod golden;
mod hostile;
mod round_trip;
mod support;
