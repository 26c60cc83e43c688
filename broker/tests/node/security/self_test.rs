//! Who may run the self-test, and ask what the loss of a rack would do.

use std::net::Ipv4Addr;

use coreline_health::{rack_loss, self_test};
use coreline_testkit as testkit;
use coreline_wire::ErrorCode;
use coreline_wire::acl::{CLUSTER_NAME, Operation, Permission, ResourceType};
use kafka_protocol::messages::DescribeClusterRequest;

use super::asking::{Client, protected, rule};

const VIEWER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const STRANGER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);

fn ask(client: &mut Client, tag: i32, question: &'static str) -> ErrorCode {
    let answer = client.call(1, &DescribeClusterRequest::default().with_unknown_tagged_field(tag, question.into()));
    assert_eq!(answer.unknown_tagged_fields.contains_key(&tag), answer.error_code == 0, "{answer:?}");
    ErrorCode::from_code(answer.error_code)
}

#[test]
fn a_self_test_needs_alter_and_an_outlook_describe() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &["broker.rack=a"]);
    admin.add_acls(&[rule(VIEWER, Permission::Allow, Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)]);
    let [viewer, stranger] = &mut [VIEWER, STRANGER].map(|address| Client::new(broker.addr, address));
    assert_eq!(ask(viewer, self_test::TAG, r#"{"disk":0}"#), ErrorCode::ClusterAuthorizationFailed);
    assert_eq!(ask(stranger, rack_loss::TAG, "a"), ErrorCode::ClusterAuthorizationFailed);
    assert_eq!(ask(viewer, rack_loss::TAG, "a"), ErrorCode::None);
    let steps = [r#""list""#, r#"{"link":7}"#, r#"{"disk":1}"#, "{"].map(|step| ask(&mut admin, self_test::TAG, step));
    assert_eq!(steps, [ErrorCode::None, ErrorCode::None, ErrorCode::InvalidRequest, ErrorCode::InvalidRequest]);
    broker.stop();
}
