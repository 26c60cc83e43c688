//! Writes the pushed metrics as Prometheus text: one family of gauges and one of counters, with the original metric name as a label.
//!
//! Names and values come from clients: they are escaped here, and truncated when parsed.

use std::fmt::Write;

use coreline_text::visible;
use coreline_wire::acl::ResourceType;

use super::store::TelemetryStore;
use super::subscription::ClientFacts;
use crate::metrics::registry::{CLIENT_METRIC, CLIENT_METRIC_CLIENTS, CLIENT_METRIC_LEFT_OUT, CLIENT_METRIC_PUSHES, CLIENT_METRIC_TOTAL};

/// Appends both families, without the samples that name a topic or a group which the reader does not see, and without the
/// clients that it is not shown.
pub fn append(
    text: &mut String,
    store: &TelemetryStore,
    now_ms: u64,
    sees: &dyn Fn(ResourceType, &str) -> bool,
    is_shown: &dyn Fn(&ClientFacts) -> bool,
) {
    let (mut gauges, mut totals) = (String::new(), String::new());
    let (clients, pushes, left_out) = store.visit(now_ms, |facts, name, attributes, value, counted| {
        let hides = |(key, value): &(String, String)| {
            [ResourceType::Topic, ResourceType::Group].into_iter().any(|resource| key.contains(resource.word()) && !sees(resource, value))
        };
        if !is_shown(facts) || attributes.iter().any(hides) {
            return;
        }
        if counted {
            sample(&mut totals, CLIENT_METRIC_TOTAL.name, facts, name, attributes, value);
        } else {
            sample(&mut gauges, CLIENT_METRIC.name, facts, name, attributes, value);
        }
    });
    for (spec, samples) in [(&CLIENT_METRIC, gauges), (&CLIENT_METRIC_TOTAL, totals)] {
        spec.append_head(text);
        text.push_str(&samples);
    }
    CLIENT_METRIC_CLIENTS.append(text, clients);
    CLIENT_METRIC_PUSHES.append(text, pushes);
    CLIENT_METRIC_LEFT_OUT.append(text, left_out);
}

fn sample(text: &mut String, family: &str, facts: &ClientFacts, name: &str, attributes: &[(String, String)], value: f64) {
    let software = format!("{} {}", facts.software_name, facts.software_version);
    let own =
        [("metric", name), ("client_id", &facts.client_id), ("client_instance_id", &facts.instance_id), ("software", software.trim())];
    let _ = write!(text, "{family}{{");
    for (i, (key, value)) in own.into_iter().enumerate() {
        let _ = write!(text, "{}{key}=\"{}\"", if i == 0 { "" } else { "," }, visible::label(value));
    }
    let names: Vec<String> = attributes.iter().map(|(key, _)| label(key)).collect();
    for (i, (name, (_, value))) in names.iter().zip(attributes).enumerate() {
        // `a.b` and `a-b` become the same label name, and a scraper rejects the whole response if a label name occurs twice.
        if !names[..i].contains(name) {
            let _ = write!(text, ",attribute_{name}=\"{}\"", visible::label(value));
        }
    }
    let _ = writeln!(text, "}} {value}");
}

/// Converts a key to a label name; invalid characters become underscores.
fn label(key: &str) -> String {
    key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::otlp::tests::message;
    use super::super::otlp::{PointKind, read};
    use super::super::store::Known;
    use super::super::subscription::Asked;
    use super::*;

    #[test]
    fn no_name_of_a_label_comes_twice() {
        let mut text = String::new();
        let attributes = [("a.b", "1"), ("a-b", "2"), ("a b", "3"), ("c", "4")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        sample(&mut text, "f", &ClientFacts::default(), "m", &attributes, 1.0);
        assert!(text.ends_with("software=\"\",attribute_a_b=\"1\",attribute_c=\"4\"} 1\n"), "{text}");
    }

    #[test]
    fn pushed_metrics_are_shown_with_their_client() {
        let store = TelemetryStore::default();
        let facts = ClientFacts {
            client_id: "a\"b\\\n".to_owned(),
            instance_id: "i".to_owned(),
            software_name: "java".to_owned(),
            software_version: "4".to_owned(),
            ..ClientFacts::default()
        };
        let ask = |_: &ClientFacts| Asked { metrics: vec![], interval_ms: 1000 };
        let id = Uuid::from_u128(1);
        store.get(id, 0, 1, Known { facts, ask: &ask }).expect("the first time");
        let pushed = [message("org.x", PointKind::Gauge, 0.5), message("org.y", PointKind::Delta, 3.0)].concat();
        let (points, left_out) = read(&pushed).expect("valid");
        store.record(id, points, left_out);
        let mut text = String::new();
        append(&mut text, &store, 1, &|_, _| true, &|_| false);
        assert!(!text.contains("client_id"), "{text}");
        append(&mut text, &store, 1, &|_, _| true, &|_| true);
        let labels = r#"client_id="a\"b\\\n",client_instance_id="i",software="java 4",attribute_node="1""#;
        assert!(text.contains(&format!("coreline_client_metric{{metric=\"org.x\",{labels}}} 0.5\n")), "{text}");
        assert!(text.contains(&format!("coreline_client_metric_total{{metric=\"org.y\",{labels}}} 3\n")), "{text}");
        assert!(text.contains("coreline_client_metric_clients 1\n") && text.contains("coreline_client_metric_pushes_total 1\n"), "{text}");
    }
}
