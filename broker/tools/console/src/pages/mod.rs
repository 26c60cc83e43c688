//! The addresses of all pages that change nothing. Lists fetch details only for their visible rows, unless they are sorted by one.

mod access;
mod balance;
mod charts;
mod clients;
mod diff;
mod downloads;
mod explanation;
mod groups;
mod latency;
mod node;
mod overview;
pub(crate) mod record;
mod records;
mod schemas;
mod search;
mod stopping;
mod tier;
pub(crate) mod topics;
mod trends;
mod troubleshooting;
mod verdict;

use coreline_reports::cluster::allowed::Allowed;

use crate::layout::Section;
use crate::reply::{Reply, Trouble};
use crate::site::Visit;

pub(crate) fn answer(visit: &mut Visit<'_>) -> Result<Reply, Trouble> {
    let page = match visit.request.path.trim_end_matches('/') {
        "" => overview::page,
        "/balance" => balance::page,
        "/node" => node::status,
        "/node/partitions" => node::partitions,
        "/node/settings" => node::settings,
        "/topics" => topics::list,
        "/topics/deleted" => topics::deleted,
        "/topic/partitions" => topics::partitions,
        "/topic/tier" => tier::page,
        "/topic/traffic" => topics::traffic,
        "/topic/schemas" => schemas::of_topic,
        "/topic/readers" => topics::readers,
        "/topic/settings" => topics::settings,
        "/records" => records::page,
        "/records/download" | "/records/export" => return downloads::download(visit),
        "/record" => record::page,
        "/record/download" => return record::download(visit),
        "/schemas" => schemas::list,
        "/schema" => schemas::one,
        "/schema/download" => return schemas::download(visit),
        "/groups" => groups::list,
        "/group" => groups::one,
        "/clients" => clients::page,
        "/latency" => latency::page,
        "/access" => access::users,
        "/access/acls" => access::acls,
        "/access/quotas" => access::quotas,
        "/access/check" => access::check,
        "/troubleshooting" => troubleshooting::page,
        "/metrics" | "/health" | "/ready" => {
            return Err(Trouble::new(404, "This is the console. Metrics and probes are on `admin.listen`."));
        }
        _ => return Err(Trouble::new(404, "The console has no such page.")),
    };
    if matches!(Section::of(&visit.request.path), Section::Overview | Section::Access) {
        visit.offers.cluster = Allowed::on_cluster(visit.kafka()?);
    }
    Ok(page(visit)?.reply(visit))
}
