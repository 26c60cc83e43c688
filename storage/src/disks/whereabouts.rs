//! Decides where a partition is whose folder and table entry are not simply together on one disk. Pure; `misplaced.rs` looks and acts.

use coreline_wire::ids::{LeaderEpoch, Offset};

/// How far a log is. The greater one is the newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reach {
    pub(super) epoch: LeaderEpoch,
    pub(super) end: Offset,
}

/// What the table of one disk says of the partition.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) disk: usize,
    /// `None` if neither the table nor the journal entries that are known have a record.
    pub(super) reach: Option<Reach>,
    /// The disks whose folder has everything that this table expects.
    pub(super) met_by: Vec<usize>,
}

/// The decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum Whereabouts {
    /// Each disk that has a folder recovers it by its own table.
    InPlace,
    /// The folder was moved by hand. Table entry and journal entries follow it.
    Moved { from: usize, to: usize },
    /// No folder has what this disk's table expects. All of them stay as they are, and the partition is fenced.
    Incomplete { expected_on: usize },
}

/// `folders` are the disks that have one.
pub(super) fn decide(claims: &[Claim], folders: &[usize]) -> Whereabouts {
    let is_at_home = |claim: &&Claim| claim.met_by.contains(&claim.disk);
    // An entry without records agrees with any folder, so it proves nothing.
    let with_records = || claims.iter().filter(|claim| claim.reach.is_some());
    if with_records().any(|claim| is_at_home(&claim)) {
        return Whereabouts::InPlace;
    }
    let moved = with_records().filter_map(|claim| Some((claim, *claim.met_by.first()?))).max_by_key(|(claim, _)| claim.reach);
    if let Some((claim, to)) = moved {
        return Whereabouts::Moved { from: claim.disk, to };
    }
    // A log that was begun anew may have records in its journal, of which its table knows nothing yet.
    if claims.iter().any(|claim| is_at_home(&claim)) {
        return Whereabouts::InPlace;
    }
    match with_records().max_by_key(|claim| claim.reach) {
        Some(claim) if folders.iter().any(|disk| *disk != claim.disk) => Whereabouts::Incomplete { expected_on: claim.disk },
        _ => Whereabouts::InPlace,
    }
}

#[cfg(test)]
mod tests {
    use super::Whereabouts::{InPlace, Incomplete, Moved};
    use super::*;

    fn claim(disk: usize, end: i64, met_by: &[usize]) -> Claim {
        let reach = (end > 0).then(|| Reach { epoch: LeaderEpoch::new(1), end: Offset::new(end) });
        Claim { disk, reach, met_by: met_by.to_vec() }
    }

    #[test]
    fn a_folder_counts_where_it_has_all_that_a_table_expects() {
        for (case, claims, folders, expected) in [
            ("moved", vec![claim(0, 9, &[1])], vec![1], Moved { from: 0, to: 1 }),
            ("copied", vec![claim(1, 9, &[0, 1])], vec![0, 1], InPlace),
            ("the copy was broken off", vec![claim(0, 9, &[0])], vec![0, 1], InPlace),
            ("the removal of the original was broken off", vec![claim(0, 9, &[1])], vec![0, 1], Moved { from: 0, to: 1 }),
            ("each has some files", vec![claim(0, 9, &[])], vec![0, 1], Incomplete { expected_on: 0 }),
            ("only an old copy is left", vec![claim(0, 9, &[])], vec![1], Incomplete { expected_on: 0 }),
            ("moved over an empty log", vec![claim(0, 9, &[1]), claim(1, 0, &[1])], vec![1], Moved { from: 0, to: 1 }),
            ("the entry has followed, and a crash has kept the old one", vec![claim(0, 9, &[1]), claim(1, 9, &[1])], vec![1], InPlace),
            ("a longer entry without files", vec![claim(0, 99, &[]), claim(1, 9, &[1])], vec![1], InPlace),
            ("begun anew beside an entry without files", vec![claim(0, 99, &[]), claim(1, 0, &[1])], vec![1], InPlace),
            ("two entries fit", vec![claim(0, 5, &[2]), claim(1, 9, &[2])], vec![2], Moved { from: 1, to: 2 }),
            ("damaged where it is", vec![claim(0, 9, &[])], vec![0], InPlace),
        ] {
            assert_eq!(decide(&claims, &folders), expected, "{case}");
        }
    }
}
