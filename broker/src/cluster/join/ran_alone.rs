//! A data directory that has run alone and is now started with `--join`.
//!
//! One that holds nothing, as after the installation of the package, is emptied and joins like a new one. One that holds something stays
//! its own cluster, which the others join. Two of those cannot become one, so the second is refused.

use coreline_dataplane::error::Fatal;
use coreline_dataplane::peer::{PeerError, Purpose};
use coreline_metadata::config::authorization::{MODE_KEY, Mode};
use coreline_metadata::config::{Config, keeping};
use coreline_metadata::{MetadataImage, cordon};
use coreline_storage::data_dir::DataDir;
use coreline_storage::error::StorageResult;
use coreline_storage::io::Disk;

use super::register::OLD_LOG;
use crate::cluster::Node;
use crate::join::join_all;

/// True if the metadata have nothing that a client or an operator has made, and that a new cluster would not have too.
pub(super) fn holds_nothing(image: &MetadataImage, config: &Config) -> bool {
    let mode_returns = config.has_logins() || Mode::given(config).is_some();
    // The node reports its cordoned directories and its file again.
    let returns = |key: &str| mode_returns && key == MODE_KEY || [cordon::REPORT_KEY, keeping::REPORT_KEY].contains(&key);
    let settings = image.configs().filter(|(resource, _)| !resource.is_note());
    let has_settings = settings.flat_map(|(_, settings)| settings.keys()).any(|key| !returns(key));
    !image.is_cluster() && image.is_unused() && !has_settings
}

/// Makes a directory without partitions a new one. The metadata log goes first and at once, the identity last, so the next start can
/// finish the work.
pub(in crate::cluster) async fn empty<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<()> {
    let aside = dir.root().join(OLD_LOG);
    disk.remove_dir_all(&aside).await?;
    dir.create_dirs(disk).await?;
    if !disk.list_dir(&dir.quorum()).await?.is_empty() {
        disk.rename(&dir.quorum(), &aside).await?;
        disk.sync_dir(dir.root()).await?;
    }
    for journal in dir.list_journals(disk).await? {
        disk.remove_shared_memory(&dir.journal(journal)).await?;
    }
    for folder in [aside, dir.journals(), dir.checkpoints()] {
        disk.remove_dir_all(&folder).await?;
    }
    dir.take_clean_shutdown(disk).await?;
    disk.remove_file(&dir.lives()).await?;
    for name in ["meta.a", "meta.b"] {
        disk.remove_file(&dir.root().join(name)).await?;
    }
    Ok(disk.sync_dir(dir.root()).await?)
}

/// True if the node that was dialled belongs to another cluster. Every release says so only in these words.
pub(in crate::cluster) fn is_of_other_cluster(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused(why) if why.contains(" belongs to cluster "))
}

impl<D: Disk> Node<D> {
    /// Fails if a node of `--join` belongs to another cluster. The own port is open by now, so of two nodes that start together at least
    /// one sees the other.
    pub(super) async fn refuse_second_cluster(&self) -> Result<(), Fatal> {
        let ask = async |address: String| {
            self.dial(&address, Purpose::Control).await.is_err_and(|error| is_of_other_cluster(&error)).then_some(address)
        };
        let Some(other) = join_all(self.config.join_addresses().into_iter().map(ask)).await.into_iter().flatten().next() else {
            return Ok(());
        };
        Err(Fatal::new(format!(
            "{other} of --join belongs to another cluster than {}, and two clusters cannot be merged. To join it, start this node with a \
             new --data-dir, and keep the old one for its topics ({}), users and settings. To go on with those, take {other} out of --join",
            self.config.log_dirs,
            self.image().topic_count()
        )))
    }
}

#[cfg(test)]
mod tests {
    use coreline_dataplane::peer::Hello;
    use coreline_metadata::ConfigResource;

    use super::*;
    use crate::controller::testing::World;

    #[test]
    fn a_topic_a_setting_or_a_cluster_keeps_the_directory() {
        let mut with_setting = World::with_topics(&[]);
        assert!(holds_nothing(&with_setting.image, &Config::default()));
        with_setting.set(ConfigResource::broker_default(), "log.retention.ms", Some("1")).expect("set");
        for world in [with_setting, World::with_topics(&["t"]), World::cluster(1)] {
            assert!(!holds_nothing(&world.image, &Config::default()));
        }
    }

    #[test]
    fn the_refusal_of_another_cluster_is_recognised() {
        let of =
            |cluster: &str, run: u8| Hello { cluster_id: cluster.into(), directory: [0; 16], ..Hello::new("n:1".into(), [run; 16], 1) };
        let refusals = ["a", "b"].map(|cluster| PeerError::Refused(of("a", 1).accepts(&of(cluster, 2)).expect_err("refused")));
        assert_eq!(refusals.each_ref().map(is_of_other_cluster), [false, true]);
    }
}
