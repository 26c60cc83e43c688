//! The directories that `coreline log verify` and `dump` were given: which has the metadata log, and which of their node's are left out.

use coreline_reports::failure::Failure;
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::survey;
use coreline_storage::verify::{Finding, Severity};

use crate::{Found, NodeFiles};

/// Reads the metadata log if one of the directories has it, and puts that one first.
pub(crate) fn read_metadata(files: &dyn NodeFiles, dirs: &mut [DataDir], needs_names: bool, found: &mut Found) -> Result<(), Failure> {
    let mut rosters = Vec::new();
    for (at, dir) in dirs.iter().enumerate() {
        // If some of them are lost, the others are still checked.
        let parts = [dir.root().join("meta.a"), dir.root().join("meta.b"), dir.quorum(), dir.checkpoints(), dir.journals(), dir.topics()];
        if !parts.iter().any(|part| part.exists()) {
            return Err(crate::no_data_directory(dir));
        }
        match files.survey(dir.root()) {
            Ok(survey::Found::Formatted { roster, .. }) => rosters.push((at, roster)),
            Ok(survey::Found::Unusable(why)) => found.damage(dir.root(), None, why),
            // The walk reports a damaged identity.
            Ok(survey::Found::Empty) | Err(_) => {}
        }
    }
    if let Some((own, newest)) = rosters.iter().max_by_key(|(_, roster)| roster.sequence) {
        if let Some((other, _)) = rosters.iter().find(|(_, roster)| roster.node != newest.node) {
            return Err(Failure::Usage(format!("{} and {} belong to different nodes", dirs[*own].absolute(), dirs[*other].absolute())));
        }
        let place = |id: u64| rosters.iter().find(|(_, roster)| roster.own == id).map(|(at, _)| *at);
        for member in newest.members.iter().filter(|member| place(member.id).is_none()) {
            let why = "this data directory of the node was not read: name it too".to_owned();
            found.findings.push(Finding { severity: Severity::Note, path: member.path.clone().into(), position: None, why });
        }
        match place(newest.members[0].id) {
            Some(first) => dirs.swap(0, first),
            None if needs_names => {
                return Err(Failure::Usage(format!("the names of topics are in {}: name it too", newest.members[0].path)));
            }
            None => return Ok(()),
        }
    }
    files.read_metadata(&dirs[0], found);
    Ok(())
}
