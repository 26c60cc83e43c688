//! The positions of a group. They are ordinary committed offsets, so lag, metrics and `coreline group` see them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use coreline_client::offsets::Committed;
use coreline_client::{ClientError, Partition};
use coreline_schema::json::Raw;
use coreline_wire::ErrorCode;

use super::answer::{Answer, Refusal, shown};
use super::limits::{ITEMS_MAX, NAME_BYTES_MAX};
use super::raw::{Array, Object, body_members};
use super::service::Call;
use super::topics;

pub(super) fn read(call: &mut Call<'_>, group: &str) -> Result<Answer, Refusal> {
    let mut offsets = match call.cluster.committed(group) {
        Err(ClientError::Kafka { code: ErrorCode::GroupIdNotFound, .. }) => BTreeMap::new(),
        other => other?,
    };
    let wanted = call.request.query.get("topic");
    offsets.retain(|(topic, _), _| wanted.is_none_or(|wanted| wanted == topic));
    Ok(listed(&offsets))
}

pub(super) fn commit(call: &mut Call<'_>, group: &str) -> Result<Answer, Refusal> {
    let offsets = parse(&call.request.body)?;
    call.refuse_on_standby()?;
    // Kafka would commit the other offsets of a request that names an unknown partition.
    offsets.keys().try_for_each(|partition| topics::check_partition(call.cluster, partition))?;
    match call.cluster.commit(group, &offsets) {
        Ok(()) => Ok(listed(&offsets)),
        Err(ClientError::Kafka {
            code: ErrorCode::UnknownMemberId | ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration,
            ..
        }) => Err(Refusal::new(409, format!("Group '{}' has members, and only they may commit. Use a group of your own.", shown(group)))),
        Err(error) => Err(error.into()),
    }
}

fn listed(offsets: &BTreeMap<Partition, Committed>) -> Answer {
    let mut all = Array::new();
    for ((topic, partition), committed) in offsets {
        let named = Object::new().with("topic", topic).with("partition", partition);
        all.push(named.with("offset", &committed.offset).with("metadata", &committed.metadata));
    }
    Object::new().with_raw("offsets", all.end()).into()
}

fn parse(body: &[u8]) -> Result<BTreeMap<Partition, Committed>, Refusal> {
    let list = body_members(body)?.find(|(name, _)| name == "offsets").and_then(|(_, list)| list.elements());
    let mut offsets = BTreeMap::new();
    for (at, element) in list.ok_or_else(|| Refusal::new(422, "The body needs a list named offsets."))?.enumerate() {
        if at == ITEMS_MAX {
            return Err(Refusal::new(413, format!("A request may have at most {ITEMS_MAX} offsets.")));
        }
        let why = "needs a topic, a partition and an offset from 0 up, and may have a string as metadata";
        let (partition, committed) = position(element).ok_or_else(|| Refusal::new(422, format!("offsets[{at}] {why}.")))?;
        offsets.insert(partition, committed);
    }
    Ok(offsets)
}

fn position(element: Raw<'_>) -> Option<(Partition, Committed)> {
    let member = |wanted: &str| element.members()?.find(|(name, value)| name == wanted && !value.is_null()).map(|(_, value)| value);
    let text = |value: Raw<'_>| value.string().filter(|text| text.len() <= NAME_BYTES_MAX).map(Cow::into_owned);
    let partition = (text(member("topic")?)?, member("partition")?.number()?);
    let offset = member("offset")?.number().filter(|offset| *offset >= 0)?;
    let metadata = member("metadata").map_or(Some(String::new()), text)?;
    Some((partition, Committed { offset, metadata }))
}
