//! `QuotaRow`: the client quotas of a cluster, by user, client id and IP address.

use kafka_protocol::messages::DescribeClientQuotasRequest;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use serde::Serialize;

use crate::client::{ClientError, Cluster, To, text};

#[derive(Serialize)]
#[allow(missing_docs)]
pub struct QuotaRow {
    /// Null for the default; absent if it is not part of the entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<Option<String>>,
    pub quota: String,
    pub value: f64,
}

/// The quotas of the entities that have all these parts, sorted. A part is a type and a name, which is `None` for the default.
pub fn describe(cluster: &mut Cluster, parts: &[(&str, Option<String>)]) -> Result<Vec<QuotaRow>, ClientError> {
    let make = |_| {
        let component = |(kind, name): &(&str, Option<String>)| {
            ComponentData::default()
                .with_entity_type(text(kind))
                .with_match_type(i8::from(name.is_none()))
                .with_match(name.as_deref().map(text))
        };
        DescribeClientQuotasRequest::default().with_components(parts.iter().map(component).collect())
    };
    let mut rows = cluster.ask(&To::Any, make, |answer| {
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || "client quotas".into())?;
        let mut rows = Vec::new();
        for entry in answer.entries.unwrap_or_default() {
            let part = |kind: &str| {
                let found = entry.entity.iter().find(|e| *e.entity_type == *kind)?;
                Some(found.entity_name.as_ref().map(|n| n.to_string()))
            };
            rows.extend(entry.values.iter().map(|value| QuotaRow {
                user: part("user"),
                client_id: part("client-id"),
                ip: part("ip"),
                quota: value.key.to_string(),
                value: value.value,
            }));
        }
        Ok(rows)
    })?;
    rows.sort_by(|a, b| (&a.user, &a.client_id, &a.ip, &a.quota).cmp(&(&b.user, &b.client_id, &b.ip, &b.quota)));
    Ok(rows)
}
