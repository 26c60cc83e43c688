//! Java's administrator removes dead members whose sessions have not ended: one by its instance id, and then all.

use super::group::{Feed, Group, Kind, Programs, run};
use super::scenario::{Steps, broker, finish, lengthen_session};

const GROUP: &str = "removal";

/// The steps' times.
pub(crate) fn removal(programs: &Programs, kind: Kind) -> Result<String, String> {
    let broker = broker(&[kind])?;
    let mut steps = Steps::new(kind.name());
    let feed = Feed::create(programs, &broker.bootstrap(), GROUP)?;
    let mut group = Group::watch(programs, &broker, GROUP, &feed)?;
    let remove = |which: &[&str], members: [i64; 2]| {
        let lines = run(programs, "java", &broker.bootstrap(), &[&["group-remove", "--group", GROUP], which].concat())?;
        let is_right = lines.first().is_some_and(|line| line["before"] == members[0] && line["after"] == members[1]);
        if is_right { Ok(()) } else { Err(format!("expected {members:?} members before and after the removal, got {lines:?}")) }
    };
    let mut live = || -> Result<(), String> {
        lengthen_session(&broker, GROUP)?;
        let mut members = vec![group.join(programs, &broker, kind, &feed)?];
        for instance in ["one", "two"] {
            group.settle(&members)?;
            members.push(group.join_static(programs, &broker, kind, &feed, instance, None)?);
        }
        group.settle(&members)?;
        group.kill(members[2]);
        remove(&["--instance", "two"], [3, 2])?;
        group.settle(&members[..2])?;
        steps.done("by instance id");

        // Java names a member without an instance id by its member id.
        members[..2].iter().for_each(|member| group.kill(*member));
        remove(&[], [2, 0])?;
        let successor = group.join_static(programs, &broker, kind, &feed, "one", None)?;
        group.settle(&[successor])?;
        steps.done("all");
        Ok(())
    };
    let done = live();
    finish(done, group, &broker, &steps)
}
