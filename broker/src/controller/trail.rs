//! `Trail`: what the requests of clients change in one entry of the metadata log, for the audit log.
//!
//! The lines are made from the records, on the node of the controller: a client cannot avoid them by closing its connection.

use std::collections::BTreeMap;

use coreline_dataplane::security::audit::{self, Change};
use coreline_dataplane::security::authorizer::Caller;
use coreline_metadata::config::registry;
use coreline_metadata::deleted::legacy::{self, STAND_IN};
use coreline_metadata::deleted::{self, DeletionRecord};
use coreline_metadata::import::ImportRecord;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::schemas::SchemaRecord;
use coreline_metadata::security::{self, SecurityRecord};
use coreline_metadata::{ConfigResourceKind, MetadataImage, placed};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;

use super::api::{ApiError, ControllerError, ControllerRequest};

/// See the module documentation.
#[derive(Default)]
pub(super) struct Trail(Vec<(Caller, Vec<Change>)>);

impl Trail {
    /// The error for a client's request while the audit log has no room. Clients retry; nodes and the operator are not held up.
    pub(super) fn refusal(request: &ControllerRequest) -> Option<ApiError> {
        let must_wait = audited(request).is_some_and(|caller| !caller.principal.is_operator() && !audit::has_room());
        must_wait.then(|| ApiError::new(ErrorCode::RequestTimedOut, "Nothing was changed, because the audit log cannot be written."))
    }

    /// Adds the records of a request. `image` is the one before them.
    pub(super) fn add(&mut self, request: &ControllerRequest, image: &MetadataImage, records: &[MetadataRecord]) {
        self.0.extend(audited(request).map(|caller| (caller.clone(), changes(image, records))));
    }

    /// Writes the lines, once the entry is committed or has failed.
    pub(super) fn write(self, committed: &Result<(), ControllerError>) {
        let outcome = match committed {
            Ok(()) => "done",
            Err(ControllerError::NotController) => return,
            Err(_) => "unknown",
        };
        for (caller, changes) in &self.0 {
            changes.iter().for_each(|change| audit::changed(caller, change, outcome));
        }
    }
}

/// The sender of a request whose changes belong into the audit log.
fn audited(request: &ControllerRequest) -> Option<&Caller> {
    match request {
        ControllerRequest::OnBehalf { caller, .. } if audit::is_kept() => Some(caller),
        _ => None,
    }
}

/// What records change. `image` is the one before them.
fn changes(image: &MetadataImage, records: &[MetadataRecord]) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut add = |action, name: &dyn ToString, detail: String| changes.push(Change { action, name: name.to_string(), detail });
    let mut partitions: BTreeMap<(TopicId, &'static str), usize> = BTreeMap::new();
    let mut count = |topic, action| *partitions.entry((topic, action)).or_default() += 1;
    let mut created = BTreeMap::new();
    // The new name, within the records of a renaming.
    let mut new_name = None;
    for record in records {
        match record {
            MetadataRecord::Topic { name, id } if *id == STAND_IN.0 => new_name = Some(name),
            MetadataRecord::RemoveTopic { id } if *id == STAND_IN.0 => new_name = None,
            MetadataRecord::Config { kind: ConfigResourceKind::Topic, .. } if new_name.is_some() => {}
            MetadataRecord::Config { kind, resource, .. } if legacy::is_note(*kind, resource) => {}
            MetadataRecord::Import(ImportRecord::Exchange(id, STAND_IN)) => match image.topic(*id).zip(new_name) {
                Some((topic, name)) if topic.is_deleted() => add("undelete-topic", name, format!("id {id}")),
                Some((topic, _)) => add("delete-topic", &topic.name, format!("id {id}")),
                None => {}
            },
            MetadataRecord::Deletion(DeletionRecord::Delete { id, .. }) => {
                add("delete-topic", &image.topic_name(*id).map_or("", |name| name), format!("id {id}"));
            }
            MetadataRecord::Deletion(DeletionRecord::Return { id, name, .. }) => add("undelete-topic", name, format!("id {id}")),
            MetadataRecord::Deletion(_) => {}
            MetadataRecord::RemoveTopic { id } if image.deleted_topic(TopicId(*id)).is_some() => {
                let name = image.topic_name(TopicId(*id)).map_or("", |name| deleted::former_name(name));
                add("purge-topic", &name, format!("id {}", TopicId(*id)));
            }
            MetadataRecord::Topic { name, id } => {
                created.insert(TopicId(*id), name.as_str());
                add("create-topic", name, format!("id {}", TopicId(*id)));
            }
            MetadataRecord::Import(record) => {
                let name = |id: &TopicId| image.topic_name(*id).map(|name| &**name).or(created.get(id).copied()).unwrap_or_default();
                match record {
                    ImportRecord::Close(id, now) if image.closure(*id).is_none_or(|was| was.run != now.run) => {
                        add("close-topic", &name(id), format!("run {}, {}", now.run, now.source));
                    }
                    ImportRecord::Open(id) => add("open-topic", &name(id), format!("id {id}")),
                    ImportRecord::Exchange(old, successor) => add("shrink-topic", &name(old), format!("id {old} becomes {successor}")),
                    ImportRecord::OwnProducersFrom(first) => add("move-producer-ids", first, String::new()),
                    ImportRecord::Cut(id, cuts) => add("cut-topic", &name(id), format!("{} partitions", cuts.len())),
                    ImportRecord::Site(site) if site.origin != image.imports.site.origin => {
                        add("promote-site", &image.cluster_id, format!("promotion {}", site.promotions()));
                    }
                    ImportRecord::Site(_) | ImportRecord::Close(..) | ImportRecord::Run(_) | ImportRecord::Reborn(..) => {}
                    ImportRecord::Locked(_) | ImportRecord::Settle(..) | ImportRecord::Fork(..) | ImportRecord::Gap(..) => {}
                }
            }
            MetadataRecord::RemoveTopic { id } => {
                add("delete-topic", &image.topic_name(TopicId(*id)).map_or("", |name| name), format!("id {}", TopicId(*id)));
            }
            MetadataRecord::Partition { topic, .. } => count(TopicId(*topic), "add-partitions"),
            MetadataRecord::PartitionChange { topic, .. } => count(TopicId(*topic), "change-partitions"),
            MetadataRecord::PartitionState { partition, .. } | MetadataRecord::SlackPartition { partition, .. } => {
                count(partition.topic, "change-partitions")
            }
            // It follows from the request's other changes.
            MetadataRecord::Config { kind, resource, .. } if placed::is_note(*kind, resource) || security::is_note(*kind, resource) => {}
            MetadataRecord::Config { kind, resource, key, value } => {
                let is_secret = registry::broker_key(key).is_some_and(|key| key.is_sensitive());
                let name = format!("{kind:?} {resource}");
                match value {
                    Some(value) => add("set-config", &name.trim_end(), format!("{key}={}", if is_secret { "(hidden)" } else { value })),
                    None => add("unset-config", &name.trim_end(), key.clone()),
                }
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                let part = |(kind, name): &(_, Option<String>)| format!("{kind:?} {}", name.as_deref().unwrap_or("(default)"));
                let name = entity.iter().map(part).collect::<Vec<_>>().join(", ");
                match value {
                    Some(bits) => add("set-quota", &name, format!("{key}={}", f64::from_bits(*bits))),
                    None => add("unset-quota", &name, key.clone()),
                }
            }
            MetadataRecord::FeatureLevel { name, level } => add("set-feature", name, level.to_string()),
            MetadataRecord::UnregisterBroker { id, .. } => add("unregister-broker", id, String::new()),
            MetadataRecord::Security(record) => match record {
                SecurityRecord::AddAcl(acl) => add("add-acl", &acl.principal, acl.to_string()),
                SecurityRecord::RemoveAcl(acl) => add("remove-acl", &acl.principal, acl.to_string()),
                SecurityRecord::Credential { user, mechanism, .. } => add("set-credential", user, format!("{mechanism:?}")),
                SecurityRecord::RemoveCredential { user, mechanism } => add("remove-credential", user, format!("{mechanism:?}")),
                SecurityRecord::Token(token) => add("set-token", &token.id, format!("owner {}", token.owner)),
                SecurityRecord::RemoveToken { id } => add("remove-token", id, String::new()),
                SecurityRecord::ClusterSecret(_) | SecurityRecord::Bootstrapped => {}
            },
            MetadataRecord::Schema(record) => match record {
                SchemaRecord::Version { subject, number, entry } => {
                    let action = if entry.is_deleted { "delete-schema" } else { "register-schema" };
                    add(action, subject, format!("version {number}, id {}", entry.id));
                }
                SchemaRecord::RemoveVersion { subject, number } => add("purge-schema", subject, format!("version {number}")),
                SchemaRecord::Settings(settings) => {
                    add("set-schema-config", &settings.subject.as_deref().unwrap_or("(global)"), schema_settings(settings));
                }
                // With a registration it follows from the version.
                SchemaRecord::NextId { id, .. } if !records.iter().any(is_new_schema) => add("move-schema-ids", id, String::new()),
                SchemaRecord::NextId { .. } | SchemaRecord::Schema { .. } | SchemaRecord::Adopted | SchemaRecord::Retired { .. } => {}
            },
            // Nodes write the others, or they follow from those above.
            _ => {}
        }
    }
    // The partitions of a new topic are part of its creation.
    for ((topic, action), count) in partitions {
        image.topic_name(topic).into_iter().for_each(|name| add(action, name, format!("{count} partition(s)")));
    }
    changes
}

fn is_new_schema(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::Schema(SchemaRecord::Schema { .. }))
}

/// What is set from now on. Metadata can be long and confidential, so only its presence shows.
fn schema_settings(settings: &coreline_registry::Settings) -> String {
    let config = &settings.config;
    let fields = [
        settings.mode.map(|mode| format!("mode={mode}")),
        config.compatibility.map(|level| format!("compatibility={level}")),
        config.normalize.map(|normalize| format!("normalize={normalize}")),
        config.alias.as_ref().map(|alias| format!("alias={alias}")),
        config.compatibility_group.as_ref().map(|group| format!("compatibilityGroup={group}")),
        config.default_metadata.as_ref().map(|_| "defaultMetadata".to_owned()),
        config.override_metadata.as_ref().map(|_| "overrideMetadata".to_owned()),
    ];
    fields.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
