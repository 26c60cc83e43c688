//! Decides AlterClientQuotas with Kafka's checks and messages. A refused entity does not affect the others.
//!
//! Diverges: an entity of type ip must be an address (Kafka also resolves host names), and the value NaN is refused.
//! So is a new quota that would match nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use coreline_metadata::MetadataImage;
use coreline_metadata::client_quota::{QuotaEntity, QuotaEntityType, QuotaKey, QuotaValues};
use coreline_metadata::record::MetadataRecord;
use coreline_wire::acl::{has_stray_edge, user_flaw};
use coreline_wire::error_code::ErrorCode;

use super::decision::Decision;
use crate::api::{AlteredQuotas, ApiError, QuotaAlteration};

/// Returns one result per distinct entity, in the order of first occurrence.
pub fn alter_client_quotas(image: &MetadataImage, alterations: &[QuotaAlteration], validate_only: bool) -> Decision<Vec<AlteredQuotas>> {
    let mut records = Vec::new();
    let mut answer: Vec<AlteredQuotas> = Vec::new();
    let mut places = BTreeMap::<_, usize>::new();
    for alteration in alterations {
        let entity = distinct(&alteration.entity);
        let twice = |ops: &[(String, Option<f64>)]| {
            let mut seen = BTreeSet::new();
            ops.iter().any(|(key, _)| !seen.insert(key))
        };
        let place = places.get(&entity).copied();
        let result = if place.is_some() || twice(&alteration.ops) {
            let named: Vec<_> = entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null"))).collect();
            Err(refused(format!("The request repeats ({}) or one of its quotas", named.join(", "))))
        } else {
            alter_entity(image, &entity, &alteration.ops).map(|its| records.extend(its))
        };
        match place {
            Some(place) => answer[place].1 = result,
            None => {
                places.insert(entity.clone(), answer.len());
                answer.push((entity, result));
            }
        }
    }
    if validate_only {
        records.clear();
    }
    Decision { records, answer }
}

/// The parts of the requested entity, sorted. If a type occurs twice, its last part counts.
fn distinct(parts: &[(String, Option<String>)]) -> Vec<(String, Option<String>)> {
    let mut entity: Vec<(String, Option<String>)> = Vec::new();
    for part in parts {
        entity.retain(|(kind, _)| *kind != part.0);
        entity.push(part.clone());
    }
    entity.sort_unstable();
    entity
}

fn alter_entity(
    image: &MetadataImage,
    parts: &[(String, Option<String>)],
    ops: &[(String, Option<f64>)],
) -> Result<Vec<MetadataRecord>, ApiError> {
    let mut typed = Vec::new();
    for (kind, name) in parts {
        let Some(kind) = QuotaEntityType::from_name(kind) else {
            return Err(refused(format!("Quotas are by user, client-id or ip, not by '{kind}'")));
        };
        if name.as_deref() == Some("") {
            return Err(refused(format!("The {} of a quota needs a name", kind.name())));
        }
        typed.push((kind, name.as_deref()));
    }
    let entity = QuotaEntity::of(typed);
    let keys = keys_of(&entity)?;
    if ops.iter().any(|(_, value)| value.is_some()) {
        entity.parts().try_for_each(|(kind, name)| name.map_or(Ok(()), |name| check_name(image, kind, name)))?;
    }
    let none = QuotaValues::new();
    let current = image.client_quotas().get(&entity).unwrap_or(&none);
    let mut records = Vec::new();
    for (key, value) in ops {
        if let Some(value) = value {
            check_value(keys, key, *value)?;
        }
        if current.get(key.as_str()) != value.as_ref() {
            records.push(MetadataRecord::ClientQuota {
                entity: entity.parts().map(|(kind, name)| (kind, name.map(str::to_owned))).collect(),
                key: key.clone(),
                value: value.map(f64::to_bits),
            });
        }
    }
    Ok(records)
}

/// The quota keys that are valid for this entity.
fn keys_of(entity: &QuotaEntity) -> Result<&'static [QuotaKey], ApiError> {
    match (entity.parts().len(), entity.part(QuotaEntityType::Ip)) {
        (0, _) => Err(refused("A quota needs a user, a client-id or an ip")),
        (1, Some(Some(address))) if address.parse::<IpAddr>().is_err() => {
            Err(refused(format!("A quota by ip takes an address, not '{address}'")))
        }
        (1, Some(_)) => Ok(&[QuotaKey::ConnectionCreationRate]),
        (_, Some(_)) => Err(refused("A quota by ip cannot also be by user or client-id")),
        (_, None) => {
            Ok(&[QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate, QuotaKey::RequestPercentage, QuotaKey::ControllerMutationRate])
        }
    }
}

/// Refuses a name that no client has. A quota that an earlier release has stored under one can still be removed.
fn check_name(image: &MetadataImage, kind: QuotaEntityType, name: &str) -> Result<(), ApiError> {
    let is_for_all = ["*", "<default>", "(default)"].contains(&name) || name.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    let why = match kind {
        QuotaEntityType::User if image.security.users.get(name).is_some() => None,
        _ if is_for_all => Some("is no wildcard: the quota for all is that of the default entity"),
        QuotaEntityType::User => user_flaw(name),
        _ if name.ends_with('*') => Some("is one name, and * in it is no wildcard"),
        _ => has_stray_edge(name).then_some("begins or ends with a space or an invisible character"),
    };
    why.map_or(Ok(()), |why| Err(refused(format!("This quota would limit nobody: the {} {name:?} {why}", kind.name()))))
}

fn check_value(keys: &[QuotaKey], name: &str, value: f64) -> Result<(), ApiError> {
    let Some(key) = QuotaKey::from_name(name).filter(|key| keys.contains(key)) else {
        return Err(refused(format!("This kind of entity has no quota {name}")));
    };
    let whole = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => Some((i64::MAX as f64, "64 bits")),
        QuotaKey::ConnectionCreationRate => Some((f64::from(i32::MAX), "32 bits")),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
    };
    if let Some((most, kind)) = whole {
        if value > most {
            return Err(refused(format!("{name} does not fit into {kind}")));
        }
        // Kafka tolerates the same rounding error.
        if (value - value.round()).abs() > 1e-6 {
            return Err(refused(format!("{name} takes a whole number")));
        }
    }
    if value > 0.0 { Ok(()) } else { Err(refused(format!("{name} takes a number above 0"))) }
}

fn refused(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use crate::{ControllerRequest, ControllerResponse};

    type Entity = &'static [(&'static str, Option<&'static str>)];
    type Ops = &'static [(&'static str, Option<f64>)];

    fn alteration(entity: Entity, ops: Ops) -> QuotaAlteration {
        QuotaAlteration {
            entity: entity.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned))).collect(),
            ops: ops.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect(),
        }
    }

    fn alter(world: &mut World, entries: Vec<QuotaAlteration>, validate_only: bool) -> Vec<Option<String>> {
        match world.submit(&ControllerRequest::AlterClientQuotas { entries, validate_only }) {
            ControllerResponse::AlterClientQuotas(results) => results
                .into_iter()
                .map(|(_, result)| {
                    result.err().map(|error| {
                        assert_eq!(error.code, ErrorCode::InvalidRequest);
                        error.message.unwrap_or_default()
                    })
                })
                .collect(),
            other => panic!("{other:?}"),
        }
    }

    fn shown(world: &World) -> Vec<String> {
        world.image.client_quotas().iter().map(|(entity, values)| format!("{entity}: {values:?}")).collect()
    }

    const USER: Entity = &[("user", Some("a"))];

    #[test]
    fn refusals_are_those_recorded_from_kafka() {
        let mut world = World::new();
        let cases: [(Entity, Ops, &str); 19] = [
            (&[], &[("producer_byte_rate", Some(1.0))], "A quota needs a user, a client-id or an ip"),
            (USER, &[("producer_byte_rate", Some(1000.5))], "producer_byte_rate takes a whole number"),
            (USER, &[("connection_creation_rate", Some(5.0))], "This kind of entity has no quota connection_creation_rate"),
            (USER, &[("bogus", Some(5.0))], "This kind of entity has no quota bogus"),
            (USER, &[("consumer_byte_rate", Some(8.0)), ("bogus", Some(5.0))], "This kind of entity has no quota bogus"),
            (USER, &[("SCRAM-SHA-256", Some(5.0))], "This kind of entity has no quota SCRAM-SHA-256"),
            (&[("user", Some(""))], &[("producer_byte_rate", Some(1.0))], "The user of a quota needs a name"),
            (&[("bogus", Some("x"))], &[("producer_byte_rate", Some(1.0))], "Quotas are by user, client-id or ip, not by 'bogus'"),
            (&[("", Some("x"))], &[("producer_byte_rate", Some(1.0))], "Quotas are by user, client-id or ip, not by ''"),
            (
                &[("user", Some("a")), ("ip", Some("127.0.0.1"))],
                &[("producer_byte_rate", Some(1.0))],
                "A quota by ip cannot also be by user or client-id",
            ),
            (&[("ip", Some("127.0.0.9"))], &[("connection_creation_rate", Some(10.5))], "connection_creation_rate takes a whole number"),
            (&[("ip", Some("127.0.0.9"))], &[("producer_byte_rate", Some(10.0))], "This kind of entity has no quota producer_byte_rate"),
            (&[("ip", Some("not an ip"))], &[("connection_creation_rate", Some(1.0))], "A quota by ip takes an address, not 'not an ip'"),
            (USER, &[("producer_byte_rate", Some(0.0))], "producer_byte_rate takes a number above 0"),
            (USER, &[("request_percentage", Some(-1.0))], "request_percentage takes a number above 0"),
            (USER, &[("producer_byte_rate", Some(1e30))], "producer_byte_rate does not fit into 64 bits"),
            (&[("ip", None)], &[("connection_creation_rate", Some(-5.0))], "connection_creation_rate takes a number above 0"),
            (
                USER,
                &[("producer_byte_rate", Some(1.0)), ("producer_byte_rate", Some(2.0))],
                "The request repeats (user=a) or one of its quotas",
            ),
            (USER, &[("request_percentage", Some(f64::NAN))], "request_percentage takes a number above 0"),
        ];
        for (entity, ops, message) in cases {
            assert_eq!(alter(&mut world, vec![alteration(entity, ops)], false), [Some(message.to_owned())], "{entity:?} {ops:?}");
        }
        assert!(world.image.client_quotas().is_empty(), "{:?}", shown(&world));
    }

    #[test]
    fn quotas_are_set_changed_and_removed_per_key() {
        let mut world = World::new();
        let set = alteration(USER, &[("producer_byte_rate", Some(1000.0)), ("request_percentage", Some(12.5))]);
        assert_eq!(alter(&mut world, vec![set.clone()], true), [None]);
        assert!(world.image.client_quotas().is_empty(), "validate only");
        assert_eq!(alter(&mut world, vec![set.clone()], false), [None]);
        let again = alter_client_quotas(&world.image, &[set], false);
        assert!(again.records.is_empty(), "an unchanged quota needs no record: {again:?}");
        assert_eq!(alter(&mut world, vec![alteration(USER, &[("request_percentage", None), ("bogus", None)])], false), [None]);
        assert_eq!(shown(&world), ["user=a: {\"producer_byte_rate\": 1000.0}"]);
        let pair = alteration(&[("client-id", None), ("user", None)], &[("controller_mutation_rate", Some(0.5))]);
        let ip = alteration(&[("ip", Some("::1"))], &[("connection_creation_rate", Some(7.0))]);
        assert_eq!(alter(&mut world, vec![pair, ip, alteration(USER, &[("producer_byte_rate", None)])], false), [None, None, None]);
        assert_eq!(
            shown(&world),
            ["user=null, client-id=null: {\"controller_mutation_rate\": 0.5}", "ip=::1: {\"connection_creation_rate\": 7.0}"]
        );
    }

    #[test]
    fn an_entity_named_twice_is_refused_after_its_first_mention_took_effect() {
        let mut world = World::new();
        let dup = |value| QuotaAlteration { ops: vec![("producer_byte_rate".to_owned(), Some(value))], ..alteration(USER, &[]) };
        let other = alteration(&[("user", Some("b"))], &[]);
        let messages = alter(&mut world, vec![dup(1.0), other, dup(2.0)], false);
        assert_eq!(messages, [Some("The request repeats (user=a) or one of its quotas".to_owned()), None]);
        assert_eq!(shown(&world), ["user=a: {\"producer_byte_rate\": 1.0}"]);
    }
}
