//! Keeps the cluster's claim to its store: watches the marker, makes the first claim, and renews it. Runs on each node's metadata shard.
//!
//! `coreline_tier::lease` says how a copy of a running cluster is found out. A copy of a stopped one is known by its data directories, each
//! of which notes where it was when it first saw the lease. Such a node only reads the store until another one has changed the token.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_controller::tiers::TierRequest;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::{Disk, IoResult};
use coreline_tier::Flaw;
use coreline_tier::lease::{Lease, Marker, Standing, UNKNOWN_OWNER, WATCHED_PERIODS};
use coreline_tier::library::Sighting;
use coreline_tier::name::{Folder, Id};

use super::{Lane, Tiering, random_id};
use crate::metadata::MetadataImage;
use crate::metrics::Counter;
use crate::runtime::clock;
use crate::time;

/// The file in the data directory that notes its place.
const PLACE_FILE: &str = "tier-place";
const PLACE_BYTES_MAX: usize = 16 << 10;
/// Longest time between two looks at the metadata.
const TICK_MAX: Duration = Duration::from_secs(1);
/// Longest time between two looks at a marker that is not in order.
const RETRY_MAX: Duration = Duration::from_secs(2);
/// A store that takes longer for the marker is out.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Gives the newest metadata.
pub type Images = Rc<dyn Fn() -> Arc<MetadataImage>>;

/// What the data directory says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Provenance {
    /// It has not seen the lease before. It may be a new node of a copy.
    Unknown,
    Same,
    Copied,
}

struct Keeper<'a> {
    tiering: &'a Tiering,
    place: Provenance,
    token: Option<Id>,
    /// When this node has first seen that token.
    token_since: Instant,
    /// Since when every look at the marker has found it in order.
    watched_since: Option<Instant>,
    /// Looks in a row that have not. One proves nothing: the metadata here may lag behind the marker.
    failed_looks: u32,
    /// Before the first look, a new token may be an old one that this node has only now caught up with.
    has_looked: bool,
    /// Where this process has last found the cluster's marker.
    own_place: Option<String>,
    /// Since when that very place has answered without a marker.
    emptied_since: Option<Instant>,
}

/// Runs until the shard stops.
pub async fn keep<D: Disk>(tiering: Rc<Tiering>, images: Images, disk: D, dir: DataDir) {
    let period = tiering.node.lease_period;
    let mut noted = read_place(&disk, &dir).await.unwrap_or(Provenance::Unknown);
    let token = images().tiers.lease.as_ref().and_then(Lease::token);
    let mut keeper = Keeper {
        tiering: &tiering,
        place: noted,
        token,
        token_since: time::now(),
        watched_since: None,
        failed_looks: 0,
        has_looked: false,
        own_place: None,
        emptied_since: None,
    };
    let mut next_look = time::now();
    loop {
        let image = images();
        keeper.follow(&image);
        if noted != Provenance::Same && keeper.place == Provenance::Same && image.tiers.lease.is_some() {
            // After a failure the next start waits for another node or for `coreline tier claim`, as a copy does.
            let _ = write_place(&disk, &dir).await.inspect_err(|error| tracing::warn!(%error, "cannot write {PLACE_FILE}"));
            noted = Provenance::Same;
        }
        if image.tiers.is_idle() {
            tiering.node.forget_outage();
        } else if time::now() >= next_look {
            let pause = match keeper.look(&image).await {
                Ok(Look::InOrder) => period / 2,
                Ok(Look::Changing) => Duration::ZERO,
                // The marker may have had the token that has arrived meanwhile.
                Err(flaw) if flaw.to_string().ends_with(UNKNOWN_OWNER) && images().tiers.lease != image.tiers.lease => Duration::ZERO,
                Err(flaw) => keeper.note_failure(&flaw),
            };
            next_look = time::now() + pause;
        }
        if !tiering.sleep((period / 8).min(TICK_MAX / 4)).await {
            return;
        }
        if image.tiers.is_idle() {
            tiering.sleep((period / 4).min(TICK_MAX)).await;
        }
    }
}

enum Look {
    InOrder,
    /// The first claim is under way.
    Changing,
}

impl Keeper<'_> {
    fn follow(&mut self, image: &MetadataImage) {
        let lease = image.tiers.lease.as_ref();
        if self.token != lease.and_then(Lease::token) {
            self.token = lease.and_then(Lease::token);
            self.token_since = time::now();
            if self.has_looked {
                self.place = Provenance::Same;
            }
        }
        // Whatever this cluster stores from now on is its own.
        if image.tiers.is_idle() || !lease.is_some_and(Lease::is_settled) {
            self.place = Provenance::Same;
            self.tiering.node.prove_original();
        }
    }

    async fn look(&mut self, image: &MetadataImage) -> Result<Look, Flaw> {
        let (tiering, lease) = (self.tiering, image.tiers.lease.as_ref());
        let url = &tiering.node.address.url;
        let (marker, place) = self.read_marker().await?;
        self.has_looked = true;
        let age = time::now() - self.token_since;
        let period = tiering.node.lease_period;
        let is_emptied = marker.is_none() && place.is_some() && place == self.own_place && tiering.node.is_original();
        self.emptied_since = is_emptied.then(|| self.emptied_since.unwrap_or_else(time::now));
        let stays_empty = self.emptied_since.is_some_and(|since| time::now() - since >= period * WATCHED_PERIODS);
        match (Standing::of(lease, &image.cluster_id, marker.as_ref()), lease) {
            // It is neither another store nor an unmounted one, so the replicas can fill it again.
            (Standing::Foreign(_), Some(lease)) if stays_empty => {
                tiering.write_marker(image, lease, true).await?;
                tracing::warn!("{url} had lost its marker, which is written again; replicas upload again what they still have");
            }
            (Standing::Foreign(why), _) => {
                // The metadata here may lag behind the marker for a moment.
                if why != UNKNOWN_OWNER || self.failed_looks > 0 {
                    tiering.node.note_answer(false);
                    self.own_place.take_if(|_| marker.is_some());
                }
                return Err(Flaw::Outage(format!("{url} {why}")));
            }
            (_, None) => {
                _ = tiering.commit_lease(None, &Lease { store: random_id()?, founder: tiering.broker, tokens: vec![random_id()?] }).await
            }
            (Standing::Unclaimed, Some(lease)) if lease.founder == tiering.broker => tiering.write_marker(image, lease, true).await?,
            (Standing::Unclaimed, Some(lease)) if !image.is_active(lease.founder) => {
                tiering.commit_lease(lease.token(), &Lease { founder: tiering.broker, ..lease.clone() }).await;
            }
            (Standing::Unclaimed, Some(lease)) if age > ANSWER_WITHIN => {
                return Err(Flaw::Outage(format!("node {} has not written the marker to {url}", lease.founder)));
            }
            (Standing::Unclaimed, Some(_)) => {}
            (Standing::Owned { .. }, Some(lease)) if !lease.is_settled() => self.renew(image, lease).await?,
            (Standing::Owned { .. }, Some(_)) if self.place == Provenance::Copied => {
                return Err(Flaw::Outage(format!("this node's data directory is a copy or was moved, so it only reads {url}")));
            }
            (Standing::Owned { .. }, Some(_)) if self.place == Provenance::Unknown && age > period * 2 * WATCHED_PERIODS => {
                tiering.node.note_answer(false);
                return Err(Flaw::Outage(format!("no node knows that it is not a copy, so none renews the claim to {url}")));
            }
            (Standing::Owned { is_current }, Some(lease)) => {
                // Also if the renewal fails: a store that is full can still be read.
                tiering.node.note_answer(true);
                self.own_place = place;
                let watched = time::now() - *self.watched_since.get_or_insert_with(time::now);
                if self.place == Provenance::Same && watched >= period * WATCHED_PERIODS {
                    tiering.node.prove_original();
                }
                match tiering.node.is_original() {
                    true if !is_current && age >= period / 4 => tiering.write_marker(image, lease, false).await?,
                    true if is_current && age >= period => self.renew(image, lease).await?,
                    _ => {}
                }
                self.failed_looks = 0;
                tiering.node.set_outage(None);
                return Ok(Look::InOrder);
            }
        }
        Ok(Look::Changing)
    }

    /// The marker, with the place that has answered.
    async fn read_marker(&self) -> Result<(Option<Marker>, Option<String>), Flaw> {
        let node = &self.tiering.node;
        let sighting = clock::within(ANSWER_WITHIN, self.tiering.run(Lane::Marker, |library| Ok(library.sight()))).await;
        let Sighting { marker, is_silent, place } = sighting.transpose()?.unwrap_or_else(|| {
            let why = format!("{} has not answered for {} s", node.address.url, ANSWER_WITHIN.as_secs());
            Sighting { marker: Err(Flaw::Outage(why)), is_silent: true, place: None }
        });
        if marker.is_err() {
            self.tiering.metrics.inc(Counter::TierErrors);
            match is_silent {
                false => node.note_answer(false),
                true if self.failed_looks > 0 => node.note_silence(),
                true => {}
            }
        }
        Ok((marker?, place))
    }

    async fn renew(&self, image: &MetadataImage, lease: &Lease) -> Result<(), Flaw> {
        let renewed = lease.renewed(random_id()?);
        if self.tiering.commit_lease(lease.token(), &renewed).await {
            self.tiering.write_marker(image, &renewed, false).await?;
        }
        Ok(())
    }

    /// Returns the pause before the next look.
    fn note_failure(&mut self, flaw: &Flaw) -> Duration {
        self.watched_since = None;
        self.failed_looks += 1;
        if self.failed_looks > 1 && !self.tiering.is_stopping() {
            self.tiering.node.set_outage(Some(crate::sandbox::explain(&flaw.to_string())));
        }
        (self.tiering.node.lease_period / 4).min(RETRY_MAX)
    }
}

impl Tiering {
    /// Makes this cluster the owner of the store, on an operator's word that no other one uses it.
    ///
    /// # Errors
    /// If the store is out, or lacks what the metadata say is in it.
    pub async fn claim(&self, image: &Arc<MetadataImage>) -> Result<(), Flaw> {
        self.take_over(image, false).await
    }

    /// The same for a store that has lost the packs. The replicas upload again what they still have.
    ///
    /// # Errors
    /// If the store is out.
    pub async fn claim_empty(&self, image: &Arc<MetadataImage>) -> Result<(), Flaw> {
        self.take_over(image, true).await
    }

    async fn take_over(&self, image: &Arc<MetadataImage>, may_be_empty: bool) -> Result<(), Flaw> {
        let tiers = Arc::clone(&image.tiers);
        let store = self.run(Lane::Read, move |library| {
            let found = library.marker().or_else(|flaw| if let Flaw::Damage { .. } = flaw { Ok(None) } else { Err(flaw) })?;
            let found = found.map(|marker| marker.store);
            let entries = tiers.topics.values().flat_map(|tier| tier.entries.iter().map(|(partition, entry)| (tier.id, *partition, entry)));
            let mut packs = entries.filter_map(|(tier, partition, entry)| Some((Folder { tier, partition }, entry.packs?.newest.pack)));
            // An empty directory must not take the place of one that is not mounted.
            if let Some((folder, pack)) = packs.next().filter(|_| !may_be_empty && found != tiers.lease.as_ref().map(|lease| lease.store)) {
                let listed = library.list(&folder.to_string())?;
                if !listed.contains_key(&folder.object(pack.name)) {
                    let why = "is missing, so this is not the remote storage with the cluster's records. If that one is lost for good, add --empty";
                    return Err(library.damage(&folder.object(pack.name), why));
                }
            }
            Ok(found)
        });
        let store = store.await?.map_or_else(random_id, Ok)?;
        let lease = Lease { store, founder: self.broker, tokens: vec![random_id()?, random_id()?] };
        if !self.commit_lease(image.tiers.lease.as_ref().and_then(Lease::token), &lease).await {
            return Err(Flaw::Outage("the controller has not taken the claim; try again".to_owned()));
        }
        self.write_marker(image, &lease, false).await?;
        self.node.prove_original();
        self.node.set_outage(None);
        tracing::warn!("this cluster now owns {}, by command", self.node.address.url);
        Ok(())
    }

    async fn commit_lease(&self, after: Option<Id>, lease: &Lease) -> bool {
        self.ask(TierRequest::Lease { after, lease: lease.clone() }).await.is_some_and(|granted| granted == [true])
    }

    async fn write_marker(&self, image: &MetadataImage, lease: &Lease, is_new: bool) -> Result<(), Flaw> {
        let marker = lease.marker(&image.cluster_id);
        self.run(Lane::Marker, move |library| library.write_marker(&marker, is_new)).await
    }
}

async fn read_place<D: Disk>(disk: &D, dir: &DataDir) -> IoResult<Provenance> {
    let path = dir.root().join(PLACE_FILE);
    let Some(noted) = disk.read_file(&path, PLACE_BYTES_MAX).await? else { return Ok(Provenance::Unknown) };
    Ok(if disk.place_of(&path).await?.as_bytes() == noted { Provenance::Same } else { Provenance::Copied })
}

async fn write_place<D: Disk>(disk: &D, dir: &DataDir) -> IoResult<()> {
    let path = dir.root().join(PLACE_FILE);
    let new = path.with_extension("new");
    // The place is that of the file itself, which has to exist first.
    disk.write_file_unsynced(&new, b"").await?;
    disk.write_file(&new, disk.place_of(&new).await?.as_bytes()).await?;
    disk.rename(&new, &path).await?;
    disk.sync_dir(dir.root()).await
}
