//! The listeners of each node that other hosts can use without authentication, for `coreline cluster health`.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::state::State;
use crate::client::{Cluster, To, text};

/// The setting under which a node lists them.
const OPEN: &str = "open.listeners";

/// The nodes that have some, each with their names. Only the node itself knows them; one that does not answer is left out.
pub(crate) fn open_listeners(cluster: &mut Cluster, state: &State, answers: impl Fn(i32) -> bool) -> Vec<(i32, String)> {
    let ask = |id: i32| {
        let resource = DescribeConfigsResource::default().with_resource_type(4).with_resource_name(text(&id.to_string()));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource.with_configuration_keys(Some(vec![text(OPEN)]))]);
        let answer = cluster.briefly(|cluster| cluster.call(&To::Node(id), |_| request)).ok()?;
        Some((id, answer.results.first()?.configs.first()?.value.as_ref()?.to_string()))
    };
    state.nodes.iter().filter(|node| state.is_coreline && !node.fenced && answers(node.id)).map(|node| node.id).filter_map(ask).collect()
}
