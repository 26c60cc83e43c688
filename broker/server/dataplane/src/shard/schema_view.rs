//! The schemas and rights of this node, for the threads of the HTTP port: a hit by id or GUID needs no request to a shard.
//!
//! It answers only what DescribeSchemas would answer at once and without a line in the audit log. The metadata shard renews it before a
//! change is acknowledged. Caller: `start/console.rs`.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use coreline_registry::{Query, SubjectVersion};
use coreline_wire::api::ApiKey;

use super::Shard;
use crate::controller::schemas::{check_feature, read, served, subject};
use crate::metadata::access::Who;
use crate::metadata::client_quota::QuotaKey;
use crate::metadata::schemas::SchemaImage;
use crate::runtime::ShardId;
use crate::security::authorizer::Authorizer;
use crate::security::gate::Gate;

/// `None` while every lookup has to be a request.
static VIEW: Mutex<Option<View>> = Mutex::new(None);
static CHANGES: AtomicU64 = AtomicU64::new(0);

#[derive(Clone)]
struct View {
    schemas: Arc<SchemaImage>,
    authorizer: Authorizer,
}

/// Called by each shard when its metadata or its settings have changed.
pub(super) fn follow(shard: &Shard) {
    if shard.config.http_address().is_none() {
        return;
    }
    if shard.id == ShardId::METADATA {
        let image = shard.image();
        // Only a shard can charge the time of a request.
        let limits_requests = image.client_quotas().values().any(|quotas| quotas.contains_key(QuotaKey::RequestPercentage.name()));
        let view = View { schemas: Arc::clone(&image.schemas), authorizer: Authorizer::clone(&shard.authorizer.borrow()) };
        let view = Some(view).filter(|_| check_feature(&image).is_ok() && !limits_requests);
        *VIEW.lock().unwrap_or_else(PoisonError::into_inner) = view;
    }
    CHANGES.fetch_add(1, Ordering::SeqCst);
}

/// A number that grows whenever a shard may have stopped accepting a login.
pub fn changes() -> u64 {
    CHANGES.load(Ordering::SeqCst)
}

/// The answer to a query by id or GUID, if this node has the schema and the client may see it.
pub fn look_up(who: Who<'_>, mut query: Query) -> Option<SubjectVersion> {
    let View { schemas, authorizer } = VIEW.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
    let gate = Gate::of(Rc::new(authorizer), who.principal, who.address, who.listener, ApiKey::DescribeSchemas.code()).quiet();
    subject::tidy_query(&mut query).ok()?;
    if !gate.admits() || subject::authorize_query(&gate, &query).is_err() {
        return None;
    }
    let sees = |name: &str| subject::may_describe(&gate, name);
    let (id, preferred, format) = match query {
        Query::ById { id, subject, format } => (id, subject, format),
        Query::ByGuid { guid, format } => (*read::ids_of_guid(&schemas, guid, &sees).ok()?.first()?, None, format),
        _ => return None,
    };
    let found = read::by_id(&schemas, id, preferred.as_deref(), &sees).ok()?;
    // Another form of the text needs the parser.
    (!format.changes(found.schema.schema_type)).then(|| served::version(found, &coreline_schema::repaired))
}
