//! The clients in `/metrics`: the heaviest ones, which are collected from every shard for each request, and what clients have pushed.

use std::collections::BTreeSet;
use std::time::Duration;

use coreline_dataplane::metrics::clients::render::render;
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::clients::gather;
use coreline_dataplane::telemetry::subscription::ClientFacts;
use coreline_dataplane::{telemetry, time};
use coreline_health::clients::Question;

use super::guard::Reader;

/// The other metrics are needed all the more if a disk holds the pool up.
const WITHIN: Duration = Duration::from_secs(2);

/// The heaviest are left out if a shard does not respond, because a part of a rate would look like less load.
pub(super) async fn append(text: &mut String, shard: &Shard, reader: &Reader) {
    let work = async {
        let _alone = shard.lists_clients.lock().await;
        let gathered = gather(shard, Question::default(), reader.gate(shard).as_ref()).await;
        blocking::compute(|| {
            let all = gathered.add_up();
            let heaviest = all.silent_shards.is_empty().then(|| render(&all.clients));
            let names = all.clients.into_iter().map(|client| (client.user, client.client_id, client.address));
            (heaviest, all.hides_clients.then(|| BTreeSet::from_iter(names)))
        })
        .await
    };
    let unknown = || (None, (!matches!(reader, Reader::Trusted)).then(BTreeSet::new));
    let (heaviest, shown) = clock::within(WITHIN, work).await.unwrap_or_else(unknown);
    text.extend(heaviest);
    // A reader gets the metrics of those clients that it finds in the list of clients.
    let is_shown = |client: &ClientFacts| {
        shown.as_ref().is_none_or(|shown| shown.contains(&(client.user.clone(), client.client_id.clone(), client.address.clone())))
    };
    telemetry::render::append(text, &shard.telemetry, time::monotonic_us() / 1000, &reader.sight(shard), &is_shown);
}
