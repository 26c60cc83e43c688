//! Which of two sites is the newer one, and which change of role that allows. Pure.
//!
//! The order of two addresses only says what the operator means. Every command that locks a site asks here first.

use coreline_client::metadata::Metadata;
use coreline_health::health::standby::Role;
use coreline_reports::failure::Failure;
use coreline_wire::message::site::Lineage;

use super::{Options, are_kin};
use crate::migrate::survey::is_later;
use crate::planted::Fault;
use crate::topics::id_of;
use crate::{refusal, some_of};

const SWAPPED: &str = "are --from and --brokers swapped?";

/// How the cluster of `--brokers` stands to that of `--from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// The other one was promoted later.
    Older,
    /// This one was.
    Newer,
    /// They have one past, and neither is known to be newer.
    Level,
    /// They have nothing in common.
    Unrelated,
}

/// Both sites, as far as a change of role depends on them.
#[derive(Clone, Debug)]
pub(super) struct Pair {
    /// Of the cluster of `--brokers`.
    pub(super) ours: Role,
    pub(super) theirs: Role,
    pub(super) order: Order,
    /// Both have counted their promotions. Otherwise the order rests on leader epochs, which a migration raises too.
    pub(super) is_counted: bool,
    /// Ours is not live, and has last taken the other one for its source.
    pub(super) is_source: bool,
}

/// What a command is about to do to the cluster of `--brokers`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change<'a> {
    /// Make a standby of a live cluster, which has these things that the source lacks, and these topics.
    Found { surplus: &'a [String], topics: &'a [String] },
    /// Go on copying.
    Follow,
    /// Lock it, since the other one is live too. `was_replaced` if the caller has seen the other one as its standby.
    Supersede { was_replaced: bool },
    /// Cut it back to what the other one has.
    Rejoin { is_empty: bool, discards: bool },
    /// Lock the other one, and open this one.
    Switch,
    /// Open it although the other one answers. That one may have lost records or replicas.
    TakeOver { source_is_whole: bool, can_be_locked: bool },
}

/// The order by the counts if there are any, and whether it is. `lineages` and `topics` are ours and theirs.
pub(super) fn order(ours: Role, lineages: [Option<Lineage>; 2], topics: [&Metadata; 2]) -> (Order, bool) {
    let kin = topics[0].topics.iter().filter(|own| !own.internal).filter_map(|own| {
        let at = topics[1].topics.binary_search_by(|other| other.name.cmp(&own.name)).ok()?;
        Some((own, &topics[1].topics[at])).filter(|(own, other)| are_kin(id_of(own), id_of(other)))
    });
    let kin = Vec::from_iter(kin);
    // All sites that began as Kafka have the lineage 0.
    if let [Some(own), Some(other)] = lineages
        && own.id == other.id
        && (own.id != 0 || !kin.is_empty())
    {
        let by_count = [Order::Older, Order::Level, Order::Newer][(own.promotions.cmp(&other.promotions) as i8 + 1) as usize];
        return (by_count, true);
    }
    // A copy has later epochs than its source, whether or not it is promoted.
    let later = [kin.iter().any(|(own, other)| is_later(own, other)), kin.iter().any(|(own, other)| is_later(other, own))];
    let by_epochs = match later {
        _ if kin.is_empty() => Order::Unrelated,
        [false, true] => Order::Older,
        [true, false] if !matches!(ours, Role::Standby | Role::Promoting) => Order::Newer,
        _ => Order::Level,
    };
    (by_epochs, false)
}

impl Pair {
    /// The error says why not, and never advises a command that would do harm.
    pub(super) fn permit(&self, change: Change<'_>) -> Result<(), String> {
        let Pair { ours, theirs, order, is_counted, is_source } = *self;
        let discard = "to give up what only this cluster has, add --discard-this-site";
        let why = match change {
            Change::Found { .. } | Change::Follow if theirs != Role::Live => {
                "the source is a standby too: run `coreline standby rejoin` and `follow` with the live site as --from".to_owned()
            }
            Change::Found { surplus: [], topics: [] } => return Ok(()),
            Change::Found { .. } if order == Order::Older => {
                "this cluster has an older state of the source's topics; `coreline standby rejoin` shows how it would become a standby".to_owned()
            }
            Change::Found { surplus, topics: [] } => {
                format!("this cluster has {}, which the source lacks; {SWAPPED} If not, remove them first", surplus.join(", "))
            }
            Change::Found { topics, .. } => format!("this cluster has topics, such as {}, and a standby begins empty; {SWAPPED}", some_of(&topics[..1])),
            Change::Follow if is_source && !(order == Order::Newer && is_counted) => return Ok(()),
            Change::Follow if is_source => "the source is older than this standby, as if it had started on an earlier copy of its data, so \
                nothing is changed: run `coreline standby promote --source-lost` here"
                .to_owned(),
            Change::Follow => {
                let rejoin = if order == Order::Older { "; this one has taken its place, so `coreline standby rejoin` follows it" } else { "" };
                format!(
                    "the source is not the cluster that this standby has copied, so nothing is changed: if that is lost, run `coreline \
                     standby promote --source-lost`{rejoin}"
                )
            }
            Change::Supersede { was_replaced } if (ours, theirs, order) == (Role::Live, Role::Live, Order::Older) && (is_counted || was_replaced) => {
                return Ok(());
            }
            Change::Supersede { .. } => "both clusters take writes, and cannot tell which is the newer one: stop the clients of one, and run \
                `coreline standby rejoin` there"
                .to_owned(),
            Change::Rejoin { discards: true, .. } if matches!(theirs, Role::Live | Role::Superseded) => return Ok(()),
            Change::Rejoin { .. } if theirs == Role::Superseded => format!("the source was replaced by a later promotion; {SWAPPED} If not, {discard}"),
            Change::Rejoin { .. } if theirs != Role::Live => format!("the source is a standby itself, and --from must name the live site; {SWAPPED}"),
            Change::Rejoin { is_empty, .. } => match order {
                _ if is_empty || ours == Role::Rejoining && is_source || Fault::RejoinTrustsAddresses.is_planted() => return Ok(()),
                Order::Older => return Ok(()),
                Order::Level if matches!(ours, Role::Standby | Role::Promoting) => return Ok(()),
                Order::Newer => format!("this cluster was promoted later than the source; {SWAPPED} If not, {discard}"),
                Order::Level => format!("cannot tell that the source was promoted later than this cluster; {SWAPPED} If not, {discard}"),
                Order::Unrelated => format!("the source has nothing in common with this cluster; {SWAPPED} If not, {discard}"),
            },
            Change::Switch => match (ours.advice(), theirs) {
                (Some(advice), _) => advice.to_owned(),
                (None, Role::Live | Role::Switching) => return Pair { theirs: Role::Live, ..*self }.permit(Change::Follow),
                (None, _) => "the source is a standby too; add --source-lost to open this one as it is".to_owned(),
            },
            // After a takeover that has ended early, the operator may want either site.
            Change::TakeOver { .. } if ours == Role::Promoting => return Ok(()),
            Change::TakeOver { .. } if theirs == Role::Live && order == Order::Older && (ours != Role::Standby || !is_source) => {
                "the other site is running, and was promoted later than this one: run `coreline standby rejoin` here".to_owned()
            }
            Change::TakeOver { .. } if theirs != Role::Live || !is_source => return Ok(()),
            Change::TakeOver { .. } if ours != Role::Standby => format!("the source is running, and {}", ours.advice().unwrap_or_default()),
            Change::TakeOver { source_is_whole, .. } if !source_is_whole || order == Order::Newer && is_counted => return Ok(()),
            Change::TakeOver { can_be_locked: true, .. } => "the source is running; promote without --source-lost, which loses nothing".to_owned(),
            Change::TakeOver { .. } => {
                "the source is running; stop its clients, wait until `coreline standby status` shows a newer recovery point, and then stop it".to_owned()
            }
        };
        Err(why)
    }
}

/// The refusal of `promote` on a live site.
pub(super) fn is_live_already(args: &Options) -> Failure {
    let skipped = if args.copy.switch_command.is_some() { "; --switch-command was not run" } else { "" };
    refusal(format!("this cluster is live already: --brokers must name the site that is to take over{skipped}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROLES: [Role; 6] = [Role::Live, Role::Standby, Role::Switching, Role::Promoting, Role::Rejoining, Role::Superseded];

    fn pairs() -> impl Iterator<Item = Pair> {
        let orders = [Order::Older, Order::Newer, Order::Level, Order::Unrelated];
        let all =
            ROLES.into_iter().flat_map(move |ours| ROLES.into_iter().flat_map(move |theirs| orders.map(|order| (ours, theirs, order))));
        all.flat_map(|(ours, theirs, order)| {
            (0..4).map(move |bits| Pair { ours, theirs, order, is_counted: bits & 1 > 0, is_source: bits & 2 > 0 && ours != Role::Live })
        })
    }

    #[test]
    fn a_live_site_with_records_is_locked_only_for_a_newer_one_and_no_refusal_leads_there() {
        let topics = ["orders".to_owned()];
        let changes = [
            Change::Found { surplus: &[], topics: &topics },
            Change::Supersede { was_replaced: true },
            Change::Rejoin { is_empty: false, discards: false },
        ];
        for (pair, change) in pairs().filter(|pair| pair.ours == Role::Live).flat_map(|pair| changes.map(|change| (pair.clone(), change))) {
            assert!(pair.permit(change).is_err() || (pair.order, pair.theirs) == (Order::Older, Role::Live), "{pair:?} {change:?}");
        }
        let swapped = Pair { ours: Role::Live, theirs: Role::Live, order: Order::Unrelated, is_counted: false, is_source: false };
        for change in [changes[0], Change::Found { surplus: &["1 user".to_owned()], topics: &[] }] {
            let why = swapped.permit(change).unwrap_err();
            assert!(why.contains("swapped") && !why.contains("rejoin"), "{why}");
        }
    }

    #[test]
    fn no_locked_site_is_opened_beside_a_newer_live_one() {
        for pair in pairs().filter(|pair| pair.theirs == Role::Live && pair.order == Order::Older) {
            let is_stale = matches!(pair.ours, Role::Switching | Role::Rejoining | Role::Superseded);
            assert!(!is_stale || pair.permit(Change::TakeOver { source_is_whole: false, can_be_locked: true }).is_err(), "{pair:?}");
        }
    }

    #[test]
    fn leader_epochs_alone_lock_no_site() {
        let pair = Pair { ours: Role::Live, theirs: Role::Live, order: Order::Older, is_counted: false, is_source: false };
        assert_eq!([false, true].map(|was_replaced| pair.permit(Change::Supersede { was_replaced }).is_ok()), [false, true]);
    }
}
