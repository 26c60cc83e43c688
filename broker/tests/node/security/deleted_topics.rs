//! Deleted topics that are kept: who may see, bring back and purge them, and what the audit log says.

use std::net::Ipv4Addr;

use coreline_testkit as testkit;
use coreline_wire::acl::{Operation, Permission, ResourceType};
use coreline_wire::message::deleted_topics::{KeptTopic, Request, Response};
use coreline_wire::message::import;
use coreline_wire::{ApiKey, ErrorCode};

use super::asking::{Client, ok, protected, rule, until};
use super::audit::events;

const APP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

fn ask(client: &mut Client, request: &Request) -> Result<Vec<KeptTopic>, ErrorCode> {
    client.send_body(ApiKey::DeletedTopics.code(), 0, &import::encode(request));
    import::decode::<Response>(&client.receive_body(ApiKey::DeletedTopics.code(), 0)).unwrap().map_err(|refusal| refusal.code)
}

#[test]
fn a_deleted_topic_keeps_the_rights_of_its_name() {
    let data = testkit::dir();
    let audit = data.path().join("audit.log");
    let (broker, mut admin) = protected(data.path(), &[&format!("audit.log.path={}", audit.display())]);
    ok(broker.addr, "topic create secret -c file.delete.delay.ms=3600000");
    ok(broker.addr, "topic delete secret");
    let id = ask(&mut admin, &Request::List).unwrap()[0].id;
    let app = &mut Client::new(broker.addr, APP);
    let undelete = Request::Undelete { id, name: "mine".into(), replaces: false };
    assert_eq!(ask(app, &Request::List), Ok(Vec::new()));
    assert_eq!(ask(app, &Request::Purge(vec![id])), Err(ErrorCode::TopicAuthorizationFailed));
    for (operation, name) in [(Operation::Delete, "secret"), (Operation::Create, "mine"), (Operation::Read, "secret")] {
        assert_eq!(ask(app, &undelete), Err(ErrorCode::TopicAuthorizationFailed), "without {operation:?}");
        admin.add_acls(&[rule(APP, Permission::Allow, operation, ResourceType::Topic, name)]);
    }
    assert_eq!(ask(app, &undelete), Ok(Vec::new()));
    ok(broker.addr, "topic delete mine --purge");
    let of_topics = || Vec::from_iter(events(&audit, "change", &["action", "name"]).into_iter().filter(|line| !line.contains("acl")));
    let wanted = ["delete-topic | secret", "undelete-topic | mine", "delete-topic | mine", "purge-topic | mine"].map(String::from);
    until("the audit log", || of_topics().ends_with(&wanted).then_some(()));
}
