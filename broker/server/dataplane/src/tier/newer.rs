//! Finds and removes the packs that a store has beyond the metadata, for `coreline tier claim`.

use std::sync::Arc;

use coreline_tier::Flaw;
use coreline_tier::name::Id;
use coreline_tier::newer::Newer;
use coreline_wire::ids::{Offset, PartitionIndex};

use super::{Lane, Tiering};
use crate::metadata::MetadataImage;

impl Tiering {
    /// Those of the chosen topics.
    ///
    /// # Errors
    /// If the store is out.
    pub async fn newer(&self, image: &MetadataImage, is_chosen: impl Fn(&str) -> bool) -> Result<Vec<Newer>, Flaw> {
        let mut all = Vec::new();
        for (topic, tier, end_of) in self.doubtful(image).filter(|(topic, ..)| is_chosen(topic)) {
            all.extend(self.run(Lane::Read, move |library| library.newer(&topic, tier, end_of)).await?);
        }
        Ok(all)
    }

    /// Removes them, on an operator's word. A restore would otherwise take them for the newest of the cluster's history.
    ///
    /// # Errors
    /// If the store is out.
    pub async fn discard_newer(&self, image: &MetadataImage, is_chosen: impl Fn(&str) -> bool) -> Result<(), Flaw> {
        for (topic, tier, end_of) in self.doubtful(image).filter(|(topic, ..)| is_chosen(topic)) {
            let removal = self.run(Lane::Read, move |library| {
                // The furthest goes last, so that the next claim is refused again after an interruption.
                let beyond = library.packs_beyond(tier, end_of)?;
                beyond.iter().try_for_each(|(folder, names)| names.iter().try_for_each(|name| library.remove(&folder.object(*name))))
            });
            removal.await?;
            tracing::warn!(%topic, "the remote segments beyond the tier ends are removed, by command");
        }
        Ok(())
    }

    /// The tiered topics with their tier ends. None if the store is this cluster's already: newer packs are its uploads then.
    fn doubtful<'a>(
        &self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = (String, Id, impl Fn(PartitionIndex) -> Offset + Send + use<>)> + use<'a> {
        let is_own = self.node.may_upload();
        image.tiers.topics.iter().filter(move |_| !is_own).filter_map(|(id, tier)| {
            let known = Arc::clone(tier);
            let end_of = move |partition| known.entries.get(&partition).map_or(Offset::ZERO, |entry| entry.end);
            Some((image.topic(*id)?.name.to_string(), tier.id, end_of))
        })
    }
}
