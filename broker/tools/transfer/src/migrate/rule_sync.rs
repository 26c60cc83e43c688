//! Reads what a `RulePlan` needs from both clusters, and carries the plan out. A dry run makes its plan by the same function.

use coreline_client::{ClientError, Cluster};
use coreline_text::figures::count;
use coreline_wire::acl::ResourceType;

use super::ledger::{self, Ledger};
use super::survey::Survey;
use super::{Options, fence, obstacles};
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups;
use crate::rules::changes;
use crate::rules::marks::Marks;
use crate::rules::plan::RulePlan;
use crate::rules::wave::{self, Kind, Scope, Sides};
use crate::rules::{self, Rules};

/// What a wave would do to the target's rules now.
pub(crate) struct Outlook {
    /// The source's rules that are copied.
    pub(crate) source: Rules,
    pub(crate) plan: RulePlan,
    pub(crate) warnings: Vec<String>,
}

/// What one command knows beside the ledger.
#[derive(Clone, Copy)]
pub(crate) struct Wave<'a> {
    pub(crate) args: &'a Options,
    /// Whether the target had an import before this command.
    pub(crate) had_imports: bool,
    /// Whether its topics are about to be opened.
    pub(crate) is_opening: bool,
}

impl Wave<'_> {
    /// Changes nothing.
    pub(crate) fn look(self, clusters: &mut Clusters, survey: &Survey, ledger: &Ledger) -> Outcome<Outlook> {
        let mut marks = ledger.marks(self.had_imports)?;
        let mut warnings = Vec::new();
        let mut unlisted = Vec::new();
        let source = self.source_rules(&mut clusters.source, &mut unlisted, &mut warnings)?;
        let target = rules::read(&mut clusters.target).on_target()?;
        if source.acls.is_none() || target.acls.is_none() {
            unlisted.push(Kind::Acl);
        }
        let mut sides = Sides { source: changes::entries(&source), target: changes::entries(&target), unlisted };
        for entries in [&mut sides.source, &mut sides.target] {
            entries.retain(|rule, _| !sides.unlisted.contains(&Kind::of(rule)));
        }
        let scope = scope(clusters, survey, ledger, &sides)?;
        // A cutover of all topics ends the migration, and its ledger with it.
        if self.is_opening && !clusters.selection.is_all() {
            survey.copied.iter().for_each(|topic| marks.add_moved(topic));
        }
        let mut plan = wave::for_wave(&sides, &marks, &scope);
        ledger::fitting_note(&plan.marks)?;
        if let Some(why) = rules::acl_obstacle(&mut clusters.target, &target, &plan.changes) {
            return Err(Trouble::failed(format!("the target cannot take the source's ACLs: {why}; mend that, or add --without-acls")));
        }
        let refused = rules::apply(&mut clusters.target, &plan.changes, true).on_target()?;
        plan.give_up(refused);
        plan.unsupported.extend(rules::without_authorization(&target, &source));
        Ok(Outlook { source, plan, warnings })
    }

    /// Brings the target's rules up to date. `announce` gets the plan before it is carried out.
    pub(crate) fn sync(self, clusters: &mut Clusters, survey: &Survey, announce: impl FnOnce(&RulePlan)) -> Outcome<Outlook> {
        let mut ledger = survey.ledger.clone();
        let outlook = self.look(clusters, survey, &ledger)?;
        let is_stored = match ledger.stored()? {
            Some(stored) => stored == outlook.plan.marks,
            // Beside open topics, even an empty ledger tells the next command that no wave has gone by without marks.
            None => outlook.plan.marks == Marks::default() && ledger.open_topics.is_empty(),
        };
        if is_stored && outlook.plan.changes.is_empty() {
            return Ok(outlook);
        }
        ledger.take(&mut clusters.target)?;
        let outlook = self.look(clusters, survey, &ledger)?;
        ledger.save(&mut clusters.target, &outlook.plan.marks)?;
        if outlook.plan.changes.is_empty() {
            return Ok(outlook);
        }
        announce(&outlook.plan);
        let refused = rules::apply(&mut clusters.target, &outlook.plan.changes, false).on_target()?;
        // From here on, a rule that is missing on the target was removed by somebody else.
        let mut marks = outlook.plan.marks.clone();
        marks.confirm(outlook.plan.changes.iter().filter(|change| !refused.contains_key(&change.rule)));
        ledger.save(&mut clusters.target, &marks)?;
        Ok(outlook)
    }

    pub(crate) fn source_rules(self, source: &mut Cluster, unlisted: &mut Vec<Kind>, warnings: &mut Vec<String>) -> Outcome<Rules> {
        let mut found = Rules::default();
        if !self.args.without_acls {
            found.acls = match rules::acls(source) {
                Err(error) if rules::is_not_offered(&error) => {
                    let next = "give the target its ACLs with `coreline acl add`, and add --without-acls";
                    return Err(Trouble::failed(format!("the source's authorizer does not list its ACLs ({error}); {next}")));
                }
                acls => acls.on_source()?.map(fence::without_fence),
            };
        }
        let mut leave_out = |kind, what: &str, error: ClientError| {
            unlisted.push(kind);
            warnings.push(format!("the source does not list its {what}, so none are copied ({error})"));
        };
        match rules::quotas(source) {
            Err(error) if rules::is_withheld(&error) => leave_out(Kind::Quota, "quotas", error),
            quotas => found.quotas = quotas.on_source()?,
        }
        match source.retry(rules::group_settings) {
            Err(error) if rules::is_withheld(&error) => leave_out(Kind::GroupSetting, "group settings", error),
            settings => found.group_settings = settings.on_source()?,
        }
        Ok(found)
    }
}

impl Outlook {
    /// The differences that stay, a sentence for each.
    pub(crate) fn differences(&self) -> Vec<String> {
        self.plan.kept.iter().map(ToString::to_string).collect()
    }

    /// Says so if a cutover would open a topic to somebody whom the source may have shut out.
    pub(crate) fn exposure(&self, args: &Options) -> Option<String> {
        let mut blocking = self.plan.kept.iter().filter(|kept| kept.blocks_cutover && !args.keep_rights);
        let first = blocking.next()?;
        let acls = count(1 + blocking.count(), "ACL");
        let next = "before the cutover, remove each with `coreline acl remove`, or add --keep-rights";
        Some(format!("the target gives permissions for these topics that the source does not give, by {acls} ({first}); {next}"))
    }
}

fn scope(clusters: &mut Clusters, survey: &Survey, ledger: &Ledger, sides: &Sides) -> Outcome<Scope> {
    let mut scope = Scope {
        open_topics: ledger.open_topics.clone(),
        coming_topics: ledger.copies.iter().map(|copy| copy.name.clone()).chain(survey.names()).collect(),
        wave: survey.names().into_iter().collect(),
        ..Scope::default()
    };
    if scope.open_topics.is_empty() {
        return Ok(scope);
    }
    // Groups and transactional ids are many, so they are listed only if one of their rules differs.
    let all = sides.source.keys().chain(sides.target.keys());
    let differing = Vec::from_iter(all.filter(|rule| sides.source.get(rule) != sides.target.get(rule)));
    let acls_of = |resource| differing.iter().filter_map(move |rule| rule.acl_of(resource));
    if acls_of(ResourceType::Group).next().is_some() || differing.iter().any(|rule| Kind::of(rule) == Kind::GroupSetting) {
        let with_offsets = groups::stored(&mut clusters.target, |topic| ledger.open_topics.contains(topic)).on_target()?;
        let with_members = clusters.target.list_groups().on_target()?.into_iter().filter(obstacles::has_members);
        scope.live_groups = with_offsets.into_keys().chain(with_members.map(|listed| listed.group)).collect();
        scope.coming_groups = groups::read(&mut clusters.source, |topic| survey.copies(topic)).on_source()?.into_keys().collect();
    }
    let of_ids = Vec::from_iter(acls_of(ResourceType::TransactionalId));
    if !of_ids.is_empty() {
        let known = clusters.target.transactions(|id| of_ids.iter().any(|acl| acl.covers(id))).on_target()?;
        scope.live_transactional_ids = known.into_iter().map(|transaction| transaction.id).collect();
    }
    Ok(scope)
}
