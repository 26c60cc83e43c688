//! Gives a standby the mode of authorization of its source.
//!
//! ACLs are enforced only once they are copied, and only if the command keeps its own rights under them. A cluster whose mode is `off`
//! takes no ACLs, so it passes through `report`.

use coreline_client::configs::{self, Resource};
use coreline_client::{ClientError, Cluster};
use coreline_reports::rights::{self, MODE_KEY, Rights};
use coreline_wire::acl::{CLUSTER_NAME, ResourceType};

use super::following::Following;
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome};
use crate::rules::protection::Guard;
use crate::{UNUSED_NAME, checks};

const ON: &str = "on";
const REPORT: &str = "report";

/// The modes that a standby gets before the ACLs are copied, and after that.
fn steps<'a>(source: &'a str, standby: &str) -> (Option<&'a str>, Option<&'a str>) {
    match Some(source).filter(|source| *source != standby) {
        Some(ON) => ((standby != REPORT).then_some(REPORT), Some(ON)),
        // The source denies nothing, so its ACLs may be any that would shut the command out.
        looser => (looser, None),
    }
}

impl Following<'_> {
    /// Comes before the ACLs are copied. Returns whether they are to be enforced afterwards.
    pub(super) fn prepare_mode(&mut self, is_enforced: bool) -> Outcome<bool> {
        // A Kafka without an authorizer may be protected in other ways, and never becomes a standby itself.
        if self.args.copy.without_acls || !is_enforced && !self.is_coreline {
            return Ok(false);
        }
        let Clusters { source, target, .. } = &mut self.copy.clusters;
        let (theirs, ours) = (if is_enforced { ON.to_owned() } else { mode(source).on_source()? }, mode(target).on_target()?);
        let (before, after) = steps(&theirs, &ours);
        if after.is_some() {
            self.copy.copier.board().is_paused = true;
            if !can_enforce(&mut self.copy.clusters)? {
                return Ok(false);
            }
        }
        before.map_or(Ok(()), |mode| self.set_mode(mode)).map(|()| after.is_some())
    }

    /// Does nothing if the command would lose its rights.
    pub(super) fn enforce(&mut self) -> Outcome<()> {
        let target = &mut self.copy.clusters.target;
        let (caller, rights) = (rights::caller(target)?, target.retry(|target| Rights::read(target, true)).on_target()?);
        // Only the broker knows the groups and the address of a login.
        let keeps_rights = caller.is_administrator && (caller.has_groups || caller.is_bound_to_hosts || may_copy(&rights, &caller.user));
        if keeps_rights { self.set_mode(ON) } else { Ok(()) }
    }

    fn set_mode(&mut self, mode: &str) -> Outcome<()> {
        self.confirm()?;
        let change = [(MODE_KEY.to_owned(), Some(mode.to_owned()))];
        configs::alter(&mut self.copy.clusters.target, &Resource::Brokers, &change, false).on_target()?;
        self.copy.meter.end();
        note!("following the source's authorization: set {MODE_KEY}={mode}");
        Ok(())
    }
}

fn mode(cluster: &mut Cluster) -> Result<String, ClientError> {
    Ok(cluster.retry(rights::Rules::settings)?.mode)
}

/// Whether the command is likely to keep its rights on the standby once that has the source's ACLs, and enforces them.
pub(super) fn can_enforce(clusters: &mut Clusters) -> Outcome<bool> {
    let (caller, rules) = (rights::caller(&mut clusters.target)?, clusters.target.retry(rights::Rules::settings).on_target()?);
    Ok(caller.is_administrator || may_copy(&Rights { rules, acls: Guard::read(&mut clusters.source).on_source()?.acls }, &caller.user))
}

fn may_copy(rights: &Rights, user: &str) -> bool {
    checks::TO_WRITE.iter().all(|&(resource, operation)| {
        let name = if resource == ResourceType::Cluster { CLUSTER_NAME } else { UNUSED_NAME };
        rights.decide(&format!("User:{user}"), None, (operation, resource, name)).allows()
    })
}

#[cfg(test)]
mod tests {
    use coreline_wire::acl::{Acl, Operation, admin_acls};

    use super::*;

    #[test]
    fn every_mode_is_reached_and_acls_are_enforced_only_after_they_could_be_copied() {
        for (source, standby) in ["off", REPORT, ON].into_iter().flat_map(|source| ["off", REPORT, ON].map(|standby| (source, standby))) {
            let (before, after) = steps(source, standby);
            let meanwhile = before.unwrap_or(standby);
            assert_eq!(after.unwrap_or(meanwhile), source);
            assert_eq!((meanwhile == "off", meanwhile == ON), (source == "off", source == ON && standby == ON), "{source} {standby}");
        }
    }

    #[test]
    fn a_user_that_could_only_change_acls_would_be_locked_out() {
        let rights = |acls: Vec<Acl>| Rights { rules: Default::default(), acls: acls.into_iter().collect() };
        assert!(may_copy(&rights(admin_acls("ann", false)), "ann") && !may_copy(&rights(admin_acls("ann", false)), "bob"));
        assert!(!may_copy(&rights(vec![Acl::allow("User:ann", Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)]), "ann"));
    }
}
