//! The heaviest clients in `/metrics`, which are collected from every shard for each request.

use std::time::Duration;

use coreline_dataplane::metrics::clients::render::render;
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::clients::gather;
use coreline_health::clients::Question;

use super::guard::Reader;

/// The other metrics are needed all the more if a disk holds the pool up.
const WITHIN: Duration = Duration::from_secs(2);

/// `None` if a shard does not respond, because a part of a rate would look like less load.
pub(super) async fn metrics(shard: &Shard, reader: &Reader) -> Option<String> {
    let work = async {
        let _alone = shard.lists_clients.lock().await;
        let gathered = gather(shard, Question::default(), reader.gate(shard).as_ref()).await;
        blocking::compute(|| Some(gathered.add_up()).filter(|all| all.silent_shards.is_empty()).map(|all| render(&all.clients))).await
    };
    clock::within(WITHIN, work).await?
}
