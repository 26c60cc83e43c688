//! The port `http.listen` of real brokers: schemas, records, rights and bounds. The stock serializers are in `clients/serializers/`.

mod bounds;
pub(crate) mod caller;
mod records;
mod registry;
mod rights;
mod speed;
mod texts;

use serde_json::{Value, json};

use self::caller::{Caller, LISTEN};
use crate::visitor::Node;

fn start(settings: &[&str]) -> (Node, Caller) {
    let node = Node::start(&[&[LISTEN, "offsets.topic.num.partitions=2"], settings].concat());
    let caller = Caller::of(&node.broker.log.text());
    (node, caller)
}

/// An Avro record with fields of type int and no defaults.
fn record(name: &str, fields: &[&str]) -> String {
    let fields: Vec<String> = fields.iter().map(|field| format!(r#"{{"name":"{field}","type":"int"}}"#)).collect();
    format!(r#"{{"type":"record","name":"{name}","fields":[{}]}}"#, fields.join(","))
}

/// The body that registers such a record.
fn avro(name: &str, fields: &[&str]) -> Value {
    json!({ "schema": record(name, fields) })
}

/// One member of each object in a list.
fn column(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().map(|object| object[name].clone()).collect()
}
