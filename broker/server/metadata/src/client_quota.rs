//! Client quotas in the metadata: their entities and keys.
//!
//! An entity is a user, a client id, both, or an address, each with a name or as the default for entities without their own quota. Written
//! by `metadata/src/replay.rs`, read by the quota handlers and `quota/`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::MetadataImage;

/// Type of a part of an entity, as in Kafka.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize, strum::EnumString, strum::IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum QuotaEntityType {
    /// A principal's name.
    User,
    /// The client id of a request's header.
    ClientId,
    /// The address of a connection.
    Ip,
}

impl QuotaEntityType {
    /// All types, in display order.
    pub const ALL: [QuotaEntityType; 3] = [QuotaEntityType::User, QuotaEntityType::ClientId, QuotaEntityType::Ip];

    /// The name in the protocol.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The type with this name in the protocol.
    pub fn from_name(name: &str) -> Option<QuotaEntityType> {
        name.parse().ok()
    }
}

/// One part of an entity: a name, or `None` for the default.
pub type QuotaName = Option<Arc<str>>;

/// The entity of a quota: a name or the default per type, each type at most once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct QuotaEntity(BTreeMap<QuotaEntityType, QuotaName>);

impl QuotaEntity {
    /// An entity with these parts. If a type occurs twice, the last one counts, as in Kafka.
    pub fn of<'a>(parts: impl IntoIterator<Item = (QuotaEntityType, Option<&'a str>)>) -> QuotaEntity {
        QuotaEntity(parts.into_iter().map(|(kind, name)| (kind, name.map(Arc::from))).collect())
    }

    /// The parts by type.
    pub fn parts(&self) -> impl ExactSizeIterator<Item = (QuotaEntityType, Option<&str>)> {
        self.0.iter().map(|(kind, name)| (*kind, name.as_deref()))
    }

    /// The part of a type: `None` if the entity has no such part, `Some(None)` for its default.
    pub fn part(&self, kind: QuotaEntityType) -> Option<Option<&str>> {
        self.0.get(&kind).map(|name| name.as_deref())
    }

    /// True if the entity has no part of this type.
    pub fn lacks(&self, kind: QuotaEntityType) -> bool {
        !self.0.contains_key(&kind)
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (kind, name)) in self.parts().enumerate() {
            write!(f, "{}{}={}", if i == 0 { "" } else { ", " }, kind.name(), name.unwrap_or("null"))?;
        }
        Ok(())
    }
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[repr(u8)]
pub enum QuotaKey {
    /// Bytes per second of produce requests.
    ProducerByteRate,
    /// Bytes per second of fetch responses.
    ConsumerByteRate,
    /// Percentage of one shard's time.
    RequestPercentage,
    /// Partitions created and deleted per second.
    ControllerMutationRate,
    /// New connections per second.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All of them.
    pub const ALL: [QuotaKey; 5] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The key with this name.
    pub fn from_name(name: &str) -> Option<QuotaKey> {
        name.parse().ok()
    }
}

/// The quotas of one entity by key.
pub type QuotaValues = BTreeMap<Arc<str>, f64>;

/// All quotas by entity; an entity without quotas is not kept.
pub type ClientQuotas = BTreeMap<QuotaEntity, QuotaValues>;

/// Replays a quota record: sets or removes one key of an entity.
pub(super) fn replay(image: &mut MetadataImage, entity: &[(QuotaEntityType, Option<String>)], key: &str, value: Option<u64>) {
    let entity = QuotaEntity::of(entity.iter().map(|(kind, name)| (*kind, name.as_deref())));
    let quotas = Arc::make_mut(&mut image.client_quotas);
    let Some(bits) = value else {
        if let Some(values) = quotas.get_mut(&entity) {
            values.remove(key);
            if values.is_empty() {
                quotas.remove(&entity);
            }
        }
        return;
    };
    quotas.entry(entity).or_default().insert(Arc::from(key), f64::from_bits(bits));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_is_the_same_in_any_order_and_the_last_part_of_a_type_counts() {
        use QuotaEntityType::{ClientId, User};
        let one = QuotaEntity::of([(User, Some("a")), (ClientId, None)]);
        assert_eq!(one, QuotaEntity::of([(ClientId, None), (User, Some("b")), (User, Some("a"))]));
        assert_eq!((one.part(User), one.part(ClientId), one.lacks(QuotaEntityType::Ip)), (Some(Some("a")), Some(None), true));
        assert_eq!(one.to_string(), "user=a, client-id=null");
        for kind in QuotaEntityType::ALL {
            assert_eq!(QuotaEntityType::from_name(kind.name()), Some(kind));
        }
        for key in QuotaKey::ALL {
            assert_eq!(QuotaKey::from_name(key.name()), Some(key));
        }
    }
}
