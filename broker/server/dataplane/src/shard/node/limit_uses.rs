//! Measures how much a shard uses of the limits in `coreline_health::health::limits`, for health and metrics, and warns in the log.

use std::collections::BTreeMap;

use coreline_health::health::limits::{self, Uses};

use crate::runtime::ShardId;
use crate::runtime::yield_budget::Pace;
use crate::shard::{Shard, share};
use crate::sys;
use crate::time;

/// All but the producers, which take a walk through the partitions. The metadata shard measures for the node and the cluster too.
pub(in crate::shard) async fn measure(shard: &Shard) -> Uses {
    let (mut uses, count) = (Uses::default(), |number: i64| usize::try_from(number).unwrap_or(0));
    let slots = count(shard.config.max_incremental_fetch_session_cache_slots.into());
    uses.note(&limits::FETCH_SESSIONS, (shard.sessions.borrow().in_use(time::now_ms()), slots));
    uses.note(&limits::TRANSACTIONAL_IDS, shard.transactions.inspect(|machine| machine.ids_and_limit()));
    share::note_uses(shard, &mut uses);
    if let Some(groups) = &shard.coordinator {
        uses.note(&limits::GROUPS, groups.inspect(|machine| machine.groups_and_limit()));
        uses.note(&limits::GROUP_MEMBERS, groups.inspect(|machine| machine.members_and_limit()));
    }
    let interval_s = count(shard.config.effective(&shard.image()).log_scrub_interval_ms / 1000).max(1);
    uses.note(&limits::SCRUB_SECONDS, (shard.partitions.condition().1.cleaned.scrub_pass_seconds as usize, interval_s));
    if shard.id == ShardId::METADATA {
        shard.net.note_uses(&mut uses);
        of_cluster(shard, &mut uses).await;
    }
    uses
}

async fn of_cluster(shard: &Shard, uses: &mut Uses) {
    let (image, most) = (shard.image(), crate::controller::decision::ControllerLimits::from_config(&shard.config));
    uses.note(&limits::PARTITIONS, (image.live_partition_count(), most.partitions_max));
    uses.note(&limits::ACLS, (image.security.acls.len(), most.acls_max));
    uses.note(&limits::USERS, (image.security.users.len(), most.users_max));
    uses.note(&limits::SCHEMA_BYTES, (image.schemas.used_bytes(), most.schema_bytes_max));
    let (mut by_user, mut pace, now_ms) = (BTreeMap::<&str, usize>::new(), Pace::new(), time::now_ms());
    for (_, token) in image.security.tokens.iter() {
        *by_user.entry(&token.requester).or_default() += usize::from(!token.is_expired(now_ms));
        pace.step().await;
    }
    uses.note(&limits::TOKENS, (by_user.values().sum(), most.tokens_max));
    uses.note(
        &limits::TOKENS_OF_USER,
        (by_user.into_values().max().unwrap_or(0), crate::controller::limits::tokens_per_user(most.tokens_max)),
    );
}

/// The limits that the log has warned of, each with whether it was reached.
#[derive(Default)]
pub(crate) struct Warnings(BTreeMap<&'static str, bool>);

impl Warnings {
    /// Logs the uses that have passed the warning level or reached their limit since the last call.
    pub(crate) async fn renew(&mut self, shard: &Shard) {
        let (uses, before) = (sys::uncounted_polls(measure(shard)).await, std::mem::take(&mut self.0));
        for (limit, taken) in uses.high() {
            let is_reached = taken.used >= taken.max;
            if before.get(limit.name) < Some(&is_reached) {
                let found = limit.finding(shard.node_id().get(), taken);
                tracing::warn!("{}: {}", found.what, found.next);
            }
            self.0.insert(limit.name, is_reached);
        }
    }
}
