//! What the command line and the web console both show: the rows that are read from a cluster, decoded records, times and errors.
//!
//! It has no commands. The console changes a cluster through an [`embed::Command`], which the broker hands to the command line.
//!
//! | file | owns |
//! |---|---|
//! | `embed/` | the connections of the console's users, and the commands that it runs |
//! | `cluster/`, `group/`, `tier/`, `clients`, `explain`, `latency`, `quota`, `rights`, `standby`, `topic`, `user` | the requests and rows of one subject |
//! | `decode/`, `record_json` | records with a schema, integers and internal topics as JSON, and back |
//! | `schema/` | schemas and exports of registries in files |
//! | `moment`, `range`, `coding` | parsing and printing of times, offsets and bytes |
//! | `failure`, `notes` | errors with advice, and remarks beside the output |
//! | `pattern`, `meter`, `interrupt` | what all tools need: patterns of names, the progress line, and Ctrl-C |

pub mod clients;
pub mod cluster;
pub mod coding;
pub mod decode;
pub mod embed;
pub mod explain;
pub mod failure;
pub mod group;
pub mod interrupt;
pub mod latency;
pub mod meter;
pub mod moment;
pub mod notes;
pub mod pattern;
pub mod quota;
pub mod range;
pub mod receipt;
pub mod record_json;
pub mod rights;
pub mod schema;
pub mod standby;
pub mod tier;
pub mod topic;
pub mod user;

use coreline_client::{self as client, client_config};
use coreline_health::{activity, health, lag};

pub use coreline_client::world::now_ms;

/// Parses a partition list: `0`, `0,2`, `0-3,7`.
pub fn partition_list(text: &str) -> Result<Vec<i32>, String> {
    let wrong = || format!("'{text}' is not a partition list; use for example 0,2 or 0-3");
    let mut all = Vec::new();
    for part in text.split(',') {
        let number = |s: &str| s.parse::<i32>().ok().filter(|n| *n >= 0).ok_or_else(wrong);
        match part.split_once('-') {
            Some((first, last)) => {
                let (first, last) = (number(first)?, number(last)?);
                if first > last || last - first > 1_000_000 {
                    return Err(wrong());
                }
                all.extend(first..=last);
            }
            None => all.push(number(part)?),
        }
    }
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_lists_are_read() {
        assert_eq!(partition_list("7,0-2,1"), Ok(vec![0, 1, 2, 7]));
        assert!(["", "x", "-1", "3-1", "1,", "0-99999999"].iter().all(|t| partition_list(t).is_err()));
    }
}
