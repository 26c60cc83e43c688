//! Mounts, control groups and steal time from the text of files in `/proc`, for the checks, the broker and the load tester.
//!
//! `procfs` parses them where it can. It is not used for single lines of `meminfo`, `limits` and `status`: it refuses such a file as a
//! whole if one line is missing.

pub mod cgroups;
pub mod mounts;
pub mod steal;
