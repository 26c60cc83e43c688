//! What health and a starting node say of a quorum that cannot elect, because too many voters have no metadata log. Pure.

use coreline_text::figures::count;

use super::{Finding, Symptom};

/// The finding, if so many of the voters run without their log that the others are no majority.
pub fn lost_majority(without_log: &[String], voters: usize) -> Option<Finding> {
    let what =
        format!("the metadata log is gone or damaged on {} of {} ({})", without_log.len(), count(voters, "voter"), without_log.join(", "));
    let next = "if a volume is not mounted, mount it and restart its node. If those logs are lost or damaged, stop all nodes and run \
                `coreline cluster recover`";
    (!without_log.is_empty() && 2 * without_log.len() >= voters)
        .then(|| Symptom::LostMajority.finding(format!("{what}, so no leader can be elected"), next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_is_advised_only_if_waiting_cannot_help() {
        let is_lost = |(without, voters)| lost_majority(&vec!["n:9093".to_owned(); without], voters).is_some();
        assert_eq!([(0, 0), (0, 1), (1, 3), (2, 5)].map(is_lost), [false; 4]);
        assert_eq!([(1, 1), (2, 3), (3, 3), (3, 5)].map(is_lost), [true; 4]);
    }
}
