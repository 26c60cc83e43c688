//! Packs, names, entries, catalogs, searches and leases, each against a plain model or a table.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, BatchHeader};

use crate::Flaw;
use crate::aborts::Aborts;
use crate::catalog::{Catalog, Pack};
use crate::description::Description;
use crate::entry::{Change, Entry};
use crate::lease::{Lease, Marker, Standing};
use crate::library::Library;
use crate::memory::{Fate, Memory};
use crate::name::{Folder, Id, PackName};
use crate::pack::{self, Aborted, Context, Label};
use crate::proof::Depth;
use crate::report::LedPartition;
use crate::search::{Found, Retention};

const FOLDER: Folder = Folder { tier: Id([7; 16]), partition: 3 };
const PRODUCERS: &[u8] = b"producers";

/// A linear congruential generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as i64 % bound
    }
}

/// A partition's tier, with all that was ever written to it.
struct Chain {
    store: Arc<Memory>,
    entry: Entry,
    packs: Vec<Pack>,
    timestamps: BTreeMap<i64, i64>,
    dice: Dice,
}

impl Chain {
    fn of(packs: usize, seed: u64) -> Chain {
        let mut chain =
            Chain { store: Arc::default(), entry: Entry::default(), packs: Vec::new(), timestamps: BTreeMap::new(), dice: Dice(seed) };
        (0..packs).for_each(|_| chain.grow());
        chain
    }

    /// One that remembers no index.
    fn library(&self) -> Library {
        Library::new(self.store.clone())
    }

    /// One to three extents of one batch each, whose timestamps rise only roughly.
    fn grow(&mut self) {
        let (library, mut end, mut pieces) = (self.library(), self.entry.end.get(), Vec::new());
        for _ in 0..=self.dice.below(3) {
            let mut batch = BatchBuilder::new().base_offset(end).leader_epoch(1);
            for _ in 0..=self.dice.below(3) {
                let timestamp_ms = end + self.dice.below(40);
                batch.push(timestamp_ms, None, Some(b"value"), &[]);
                self.timestamps.insert(end, timestamp_ms);
                end += 1;
            }
            pieces.push(batch.build().unwrap());
        }
        let (name, from) = (name(end, self.packs.len() as u64), self.entry.end);
        let position = self.entry.packs.map_or(0, |packs| packs.newest.pack.position + u64::from(packs.newest.pack.bytes));
        let log_start = self.entry.log_start;
        let earlier =
            self.entry.packs.map_or_else(Catalog::default, |packs| library.catalog_after(FOLDER, &packs.newest, log_start).unwrap());
        let context = Context { earlier, log_start, ..Context::default() };
        let (object, _, pack) = pack::encode(Label { folder: FOLDER, name, from, position, written_ms: 0 }, context, &pieces, PRODUCERS);
        library.write_pack(FOLDER, &pack, &object).unwrap();
        self.change(&Change::Add { after: self.entry.newest(), pack, epochs: Vec::new(), has_open_transactions: false });
        self.packs.push(pack);
    }

    /// Also removes what a sweep would.
    fn change(&mut self, change: &Change) {
        self.entry = self.entry.after(change).unwrap();
        let is_kept = |object: &str| Folder::of_object(object).unwrap().1.end > self.entry.log_start;
        self.store.with_objects(|objects| objects.retain(|object, _| is_kept(object)));
    }

    fn live_packs(&self) -> Vec<Pack> {
        self.packs.iter().copied().filter(|pack| pack.end() > self.entry.log_start).collect()
    }

    fn take(&self, pack: &Pack) -> Vec<u8> {
        self.store.with_objects(|objects| objects.remove(&FOLDER.object(pack.name))).unwrap()
    }

    fn put(&self, pack: &Pack, bytes: Vec<u8>) {
        self.store.with_objects(|objects| objects.insert(FOLDER.object(pack.name), bytes));
    }

    /// All parts of a pack, in their order.
    fn read(&self, pack: &Pack) -> Result<Vec<Bytes>, Flaw> {
        let library = self.library();
        let index = library.index(FOLDER, pack)?;
        index.extents.iter().map(|extent| extent.part).chain([index.producers]).map(|part| library.part(FOLDER, pack, part)).collect()
    }

    fn first_lack(&self) -> Option<Flaw> {
        let lacks = self.library().survey(FOLDER, &self.entry, self.entry.log_start..self.entry.end, Depth::Listing).unwrap();
        lacks.into_iter().next().map(|lack| lack.flaw)
    }

    fn assert_all_packs_are_found(&self) {
        let (library, newest) = (self.library(), self.entry.packs.unwrap().newest);
        let listed = crate::chain::Chain::of(&library, FOLDER, &self.entry).unwrap();
        assert_eq!((listed.packs, listed.unreadable), (self.live_packs(), Vec::new()));
        for pack in self.live_packs() {
            for offset in [pack.from.max(self.entry.log_start), pack.end().previous()] {
                assert_eq!(library.pack_with(FOLDER, &newest, offset), Ok(pack), "offset {offset}");
            }
        }
    }
}

fn name(end: i64, random: u64) -> PackName {
    PackName { end: Offset::new(end), epoch: LeaderEpoch::new(1), random }
}

#[test]
fn a_pack_gives_back_its_batches_and_any_flipped_or_cut_byte_is_damage() {
    let chain = Chain::of(2, 5);
    let (pack, parts) = (chain.packs[1], chain.read(&chain.packs[1]).unwrap());
    let (producers, extents) = parts.split_last().unwrap();
    let batches = extents.iter().flat_map(|extent| pack::batches(extent));
    let offsets: Vec<i64> = batches.flat_map(|(header, _)| header.base_offset..header.next_offset()).collect();
    assert_eq!((offsets, &producers[..]), (Vec::from_iter(pack.from.get()..pack.end().get()), PRODUCERS));
    let whole = chain.take(&pack);
    let flipped = (0..whole.len()).map(|at| [&whole[..at], &[whole[at] ^ (1 << (at % 8))], &whole[at + 1..]].concat());
    let cut = (0..whole.len()).map(|at| whole[..at].to_vec());
    for (case, bytes) in flipped.chain(cut).chain([chain.take(&chain.packs[0])]).enumerate() {
        chain.put(&pack, bytes);
        let read = chain.read(&pack);
        assert!(matches!(&read, Err(Flaw::Damage { object, .. }) if object.ends_with(&pack.name.to_string())), "case {case}: {read:?}");
    }
    chain.put(&pack, whole);
    chain.store.decide_with(|_| Fate::Refused);
    assert!(matches!(chain.read(&pack), Err(Flaw::Outage(_))));
}

#[test]
fn names_sort_by_their_end_and_nothing_else_passes_for_one() {
    let object = FOLDER.object(name(99, 0xab));
    assert_eq!(object, "tiers/07070707070707070707070707070707/3/00000000000000000099-1-00000000000000ab");
    assert!(object < FOLDER.object(name(100, 0)));
    assert_eq!(Folder::of_object(&object), Some((FOLDER, name(99, 0xab))));
    assert_eq!(Folder::of_object_or_part(&format!("{object}.17.part")), Some((FOLDER, name(99, 0xab))));
    let others = [format!("{object}.bak"), format!("{object}/x"), format!("x/{object}"), object.replace("/3/", "/03/"), object[1..].into()];
    others.iter().for_each(|other| assert_eq!(Folder::of_object_or_part(other), None, "{other}"));
}

#[test]
fn an_entry_takes_only_the_pack_after_its_newest_and_never_goes_back() {
    for seed in 0..50 {
        let (mut dice, mut seen) = (Dice(seed), vec![Entry::default()]);
        let (mut start, mut packs) = (0, Vec::<Pack>::new());
        for step in 0..60 {
            let (now, end) = (&seen[seen.len() - 1], packs.last().map_or(start, |pack| pack.end().get()));
            // The leader may decide by an older entry.
            let known = &seen[seen.len().saturating_sub(1 + dice.below(5) as usize / 2)];
            let next = if dice.below(3) == 0 {
                let log_start = start - 2 + dice.below(end - start + 5);
                start = start.max(log_start);
                packs.retain(|pack| pack.end().get() > start);
                now.after(&Change::Trim { log_start: Offset::new(log_start), first: None }).unwrap()
            } else {
                let name = name(known.end.get() + dice.below(6), step);
                let pack = Pack { name, from: known.end, position: 0, bytes: 1, index_bytes: 1, newest_ms: 0, written_ms: 0 };
                let fits = known.newest() == packs.last().map(|pack| pack.name) && name.end.get() > end;
                let next = now.after(&Change::Add { after: known.newest(), pack, epochs: Vec::new(), has_open_transactions: false });
                assert_eq!(next.is_some(), fits, "seed {seed}: {pack:?} after {now:?}");
                packs.extend(fits.then_some(pack));
                next.unwrap_or_else(|| now.clone())
            };
            let expected = (start, packs.last().map_or(start, |pack| pack.end().get()), packs.last().map(|pack| pack.name));
            assert_eq!((next.log_start.get(), next.end.get(), next.newest()), expected, "seed {seed}");
            assert_eq!(next.after(&Change::Swept(Offset::MAX)).unwrap().swept_to, next.log_start);
            seen.push(next);
        }
    }
}

#[test]
fn an_adoption_only_adds_and_brings_no_deleted_record_back() {
    let (mut early, late) = (Chain::of(3, 1), Chain::of(9, 1));
    early.change(&Change::Trim { log_start: Offset::new(2), first: None });
    let (found, _) = late.library().entry_at(FOLDER, late.packs[8].name).unwrap();
    let adopt = |after, found: &Entry| Change::Adopt { after, found: Box::new(found.clone()) };
    let adopted = early.entry.after(&adopt(early.entry.newest(), &found)).unwrap();
    assert_eq!((adopted.log_start.get(), adopted.packs.unwrap().newest), (2, late.entry.packs.unwrap().newest));
    assert_eq!(early.entry.after(&adopt(None, &found)), None);
    assert_eq!(late.entry.after(&adopt(late.entry.newest(), &early.entry)), None);
}

#[test]
fn offsets_and_times_are_found_in_many_groups_above_any_log_start() {
    for seed in 0..8 {
        let mut chain = Chain::of(20, seed);
        for _ in 0..3 {
            chain.assert_all_packs_are_found();
            let (library, entry) = (chain.library(), &chain.entry);
            let live = || chain.timestamps.range(entry.log_start.get()..).map(|(offset, timestamp_ms)| (*offset, *timestamp_ms));
            let plain = |found: Option<Found>| found.map(|found| (found.offset.get(), found.timestamp_ms));
            for since_ms in 0..entry.end.get() + 41 {
                let found = library.first_at_or_after(FOLDER, entry, since_ms).unwrap();
                assert_eq!(plain(found), live().find(|(_, timestamp_ms)| *timestamp_ms >= since_ms), "seed {seed}, time {since_ms}");
            }
            for start in entry.log_start.get()..entry.end.get() {
                let trimmed = entry.after(&Change::Trim { log_start: Offset::new(start), first: None }).unwrap();
                let largest = live().filter(|(offset, _)| *offset >= start).min_by_key(|(offset, timestamp_ms)| (-timestamp_ms, *offset));
                assert_eq!(plain(library.largest(FOLDER, &trimmed).unwrap()), largest, "seed {seed}, start {start}");
            }
            let log_start = entry.log_start + chain.dice.below(entry.end - entry.log_start);
            chain.change(&Change::Trim { log_start, first: None });
            (0..7).for_each(|_| chain.grow());
        }
    }
}

#[test]
fn any_offset_is_at_most_two_indexes_from_its_pack() {
    let chain = Chain::of(40, 2);
    for pack in &chain.packs {
        let before = chain.store.requests();
        assert_eq!(chain.library().pack_with(FOLDER, &chain.entry.packs.unwrap().newest, pack.from), Ok(*pack));
        assert!(chain.store.requests() - before <= 2);
    }
}

#[test]
fn one_missing_pack_hides_no_other_also_when_it_comes_back() {
    for count in 1..14 {
        for missing in 0..count {
            let mut chain = Chain::of(count, 3);
            let pack = chain.packs[missing];
            let bytes = chain.take(&pack);
            chain.assert_all_packs_are_found();
            let named = chain.library().damage(&FOLDER.object(pack.name), "is missing");
            assert_eq!(chain.first_lack(), Some(named));
            (0..5).for_each(|_| chain.grow());
            chain.assert_all_packs_are_found();
            chain.put(&pack, bytes);
            chain.assert_all_packs_are_found();
            assert_eq!(chain.first_lack(), None);
        }
    }
}

#[test]
fn uploads_go_on_after_any_number_of_missing_packs_and_all_are_found_when_those_come_back() {
    for count in 2..14 {
        for missing in 2..=count.min(5) {
            let mut chain = Chain::of(count, 3);
            let taken = Vec::from_iter(chain.packs[count - missing..].iter().map(|pack| (*pack, chain.take(pack))));
            (0..6).for_each(|_| chain.grow());
            let (library, newest) = (chain.library(), chain.entry.packs.unwrap().newest);
            for (at, pack) in chain.packs.iter().enumerate() {
                match library.pack_with(FOLDER, &newest, pack.from) {
                    // Two hide no other.
                    Err(Flaw::Damage { .. }) => assert!(missing > 2 && at < count, "pack {at} of {count}, without {missing}"),
                    found => assert_eq!(found, Ok(*pack)),
                }
            }
            taken.into_iter().for_each(|(pack, bytes)| chain.put(&pack, bytes));
            chain.assert_all_packs_are_found();
            let largest = chain.library().largest(FOLDER, &chain.entry).unwrap();
            assert_eq!(largest.map(|found| found.timestamp_ms), chain.timestamps.values().copied().max());
        }
    }
}

#[test]
fn a_listing_up_to_an_offset_has_exactly_the_packs_that_end_there_or_before() {
    let chain = Chain::of(12, 4);
    for end in (0..=chain.entry.end.get()).map(Offset::new).chain([Offset::MAX]) {
        let (wanted, later): (Vec<&Pack>, Vec<&Pack>) = chain.packs.iter().partition(|pack| pack.end() <= end);
        let wanted = Vec::from_iter(wanted.iter().map(|pack| FOLDER.object(pack.name)));
        assert!(wanted.iter().all(|object| format!("{object}.1.part") < FOLDER.name_after(end)));
        assert!(later.iter().all(|pack| FOLDER.object(pack.name) > FOLDER.name_after(end)));
        assert_eq!(chain.library().list_up_to(FOLDER, end), Ok(wanted));
    }
}

#[test]
fn a_log_agrees_with_the_tier_up_to_the_end_of_their_last_common_epoch() {
    let typed = |list: &[(i32, i64)]| Vec::from_iter(list.iter().map(|(epoch, offset)| (LeaderEpoch::new(*epoch), Offset::new(*offset))));
    let entry = Entry { log_start: Offset::new(5), end: Offset::new(50), epochs: typed(&[(1, 0), (4, 20)]), ..Entry::default() };
    for (why, epochs_with_ends, expected) in [
        ("behind", &[(4, 30), (1, 20)][..], 30),
        ("ahead", &[(4, 70)], 50),
        ("longer in an old epoch", &[(1, 60)], 20),
        ("an epoch that the tier lacks", &[(2, 40), (1, 15)], 15),
        ("nothing in common", &[(3, 40)], 5),
    ] {
        assert_eq!(entry.agrees_up_to(&typed(epochs_with_ends)).get(), expected, "{why}");
    }
}

#[test]
fn retention_drops_whole_packs_from_the_front_and_then_costs_nothing() {
    for seed in 0..60 {
        let mut chain = Chain::of(14, seed);
        let log_start = Offset::new(chain.dice.below(12));
        chain.change(&Change::Trim { log_start, first: None });
        let kept_since_ms = (seed % 3 != 2).then(|| chain.dice.below(120));
        let kept_bytes = (seed % 3 != 1).then(|| chain.dice.below(3_000) as u64);
        let (retention, mut kept) = (Retention { kept_since_ms, kept_bytes, ages_from_upload: false }, chain.live_packs());
        let bytes = |packs: &[Pack]| packs.iter().map(|pack| u64::from(pack.bytes)).sum::<u64>();
        while let [first, rest @ ..] = &kept[..]
            && (Some(first.newest_ms) < kept_since_ms || kept_bytes.is_some_and(|limit| bytes(rest) >= limit))
        {
            kept.remove(0);
        }
        assert!(retention.is_due(&chain.entry) || kept == chain.live_packs(), "seed {seed}");
        let change = chain.library().expire(FOLDER, &chain.entry, retention).unwrap();
        chain.change(&change);
        assert_eq!((chain.live_packs(), chain.entry.bytes()), (kept.clone(), bytes(&kept)), "seed {seed}: {retention:?}");
        assert!(!retention.is_due(&chain.entry), "seed {seed}");
    }
}

#[test]
fn a_store_is_owned_only_with_a_known_token() {
    let id = |byte| Id([byte; 16]);
    let first = Lease { store: id(100), founder: BrokerId::new(1), tokens: vec![id(0)] };
    let (second, third) = (first.renewed(id(1)), first.renewed(id(1)).renewed(id(2)));
    let late = (3..40).fold(third.clone(), |lease, token| lease.renewed(id(token)));
    let marker = second.marker("ours");
    assert_eq!((Marker::decode(&marker.encode()), Marker::decode(b"store=1")), (Some(marker.clone()), None));
    assert_eq!(Standing::of(None, "ours", None), Standing::Unclaimed);
    assert_eq!(Standing::of(Some(&first), "ours", None), Standing::Unclaimed);
    assert_eq!(Standing::of(Some(&second), "ours", Some(&marker)), Standing::Owned { is_current: true });
    assert_eq!(Standing::of(Some(&third), "ours", Some(&marker)), Standing::Owned { is_current: false });
    for (lease, marker, words) in [
        (Some(&second), None, "not mounted"),
        (Some(&second), Some(second.marker("theirs")), "belongs to cluster theirs"),
        (Some(&second), Some(Marker { store: id(101), ..marker.clone() }), "not the remote storage"),
        (Some(&second), Some(third.marker("ours")), "is a copy"),
        (Some(&late), Some(marker.clone()), "is a copy"),
        (None, Some(marker), "is a copy"),
    ] {
        let standing = Standing::of(lease, "ours", marker.as_ref());
        assert!(matches!(&standing, Standing::Foreign(why) if why.contains(words)), "{words}: {standing:?}");
    }
}

impl Chain {
    /// Writes a pack again from those of its extents that a replica has.
    fn mend(&self, pack: &Pack, own: &[Bytes], context: Context) -> Result<(), Flaw> {
        let library = self.library();
        let remains = library.remains(FOLDER, pack, own.to_vec())?;
        library.mend(FOLDER, pack, &remains, (context, PRODUCERS), self.entry.log_start)
    }

    fn lacks(&self, depth: Depth) -> Vec<Option<Pack>> {
        let lacks = self.library().survey(FOLDER, &self.entry, self.entry.log_start..self.entry.end, depth).unwrap();
        lacks.into_iter().map(|lack| lack.pack).collect()
    }
}

#[test]
fn a_pack_is_written_again_from_all_or_some_of_its_batches() {
    let mut chain = Chain::of(12, 1);
    let pack = *chain.packs[1..].iter().find(|pack| chain.read(pack).unwrap().len() == 4).unwrap();
    let (index, parts, sound) = (chain.library().index(FOLDER, &pack).unwrap(), chain.read(&pack).unwrap(), chain.take(&pack));
    let (context, own, tail) = (|| index.context.clone(), &parts[..3], index.extents[1].from..pack.end());
    let batches = |chain: &Chain| chain.read(&pack).map(|parts| parts.concat());

    // Settings that have grown give way, those of retention last.
    let settings = [("a".repeat(200), "1".to_owned()), ("retention.ms".to_owned(), "-1".to_owned())];
    chain.mend(&pack, own, Context { settings: settings.to_vec(), ..context() }).unwrap();
    assert_eq!(batches(&chain), Ok(parts.concat()));
    assert_eq!(chain.library().index(FOLDER, &pack).unwrap().context.settings, settings[1..]);
    chain.assert_all_packs_are_found();

    // The store still has what the replica lacks.
    chain.put(&pack, sound[..sound.len() - PRODUCERS.len() - 1].to_vec());
    assert_eq!(chain.lacks(Depth::Listing), [Some(pack)]);
    chain.mend(&pack, &own[2..], context()).unwrap();
    assert_eq!(batches(&chain), Ok(parts.concat()));

    chain.put(&pack, [b"junk", &sound[4..]].concat());
    assert!(chain.mend(&pack, &own[1..], context()).unwrap_err().to_string().contains("may have records that this replica lacks"));
    chain.take(&pack);
    assert!(chain.mend(&pack, &[own[0].clone(), own[2].clone()], context()).unwrap_err().to_string().contains("other batches"));

    // Neither has the first batch.
    chain.mend(&pack, &own[1..], context()).unwrap();
    assert_eq!(chain.library().check_bytes(FOLDER, &pack, tail.clone()), Ok(()));
    assert!(chain.library().check_bytes(FOLDER, &pack, pack.from..tail.start).is_err());
    assert_eq!([chain.lacks(Depth::Listing), chain.lacks(Depth::Bytes)], [[Some(pack)]; 2]);
    let partial = chain.take(&pack);
    chain.put(&pack, partial.clone());
    chain.mend(&pack, &own[..1], context()).unwrap();
    assert_eq!(batches(&chain), Ok(parts.concat()), "another replica has had the rest");

    chain.put(&pack, partial);
    chain.change(&Change::Trim { log_start: tail.start, first: None });
    assert_eq!([chain.lacks(Depth::Listing), chain.lacks(Depth::Bytes)], [[]; 2]);
}

#[test]
fn packs_behind_a_stand_in_are_found_by_the_listing() {
    let chain = Chain::of(11, 2);
    let (newest, hidden) = (chain.packs[10], &chain.packs[7..10]);
    let own = chain.read(&newest).unwrap();
    let taken = Vec::from_iter(chain.packs[7..].iter().map(|pack| chain.take(pack)));
    assert!(chain.lacks(Depth::Listing).contains(&None));
    let earlier = Catalog::unknown(Offset::ZERO..newest.from, newest.position, newest.newest_ms);
    chain.mend(&newest, &own[..own.len() - 1], Context { earlier, ..Context::default() }).unwrap();
    let lacks = chain.library().survey(FOLDER, &chain.entry, Offset::ZERO..chain.entry.end, Depth::Bytes).unwrap();
    assert_eq!(Vec::from_iter(lacks.into_iter().map(|lack| lack.offsets)), Vec::from_iter(std::iter::once(hidden[0].from..newest.from)));
    hidden.iter().zip(taken).for_each(|(pack, bytes)| chain.put(pack, bytes));
    chain.assert_all_packs_are_found();
}

#[test]
fn an_answer_lists_each_aborted_transaction_once_whatever_its_packs_say() {
    // Each pack has its list as first and last offsets, and its batches: `d` with records, `m` a marker.
    let listed = |packs: &[(&[(i64, i64)], &str)]| {
        let (mut aborts, mut offset) = (Aborts::default(), 0);
        for (list, batches) in packs {
            let of_pair =
                |&(first, last): &(i64, i64)| Aborted { last_offset: last.into(), first_offset: first.into(), producer_id: 7.into() };
            let context = Context { aborted: list.iter().map(of_pair).collect(), ..Context::default() };
            let label = Label { folder: FOLDER, name: name(0, 0), from: Offset::ZERO, position: 0, written_ms: 0 };
            aborts.turn_to(&pack::encode(label, context, &[], &[]).1, offset.into()..Offset::MAX);
            for kind in batches.chars() {
                let marker = EndTransactionMarker { committed: false, coordinator_epoch: 0 }.batch(7, 0, 0);
                let mut bytes = marker.to_vec();
                // The bit for control batches.
                bytes[22] &= if kind == 'd' { !0x20 } else { 0xff };
                aborts.add(&BatchHeader { base_offset: offset, ..BatchHeader::parse(&bytes).unwrap() });
                offset += 1;
            }
        }
        Vec::from_iter(aborts.into_list().iter().map(|one| (one.first_offset.get(), one.last_offset.get())))
    };
    assert_eq!(listed(&[(&[(0, 4)], "dd"), (&[(2, 4)], "ddmdm")]), [(0, 4)], "a log that began inside");
    assert_eq!(listed(&[(&[(0, 2)], "dd"), (&[], "mdm")]), [(0, 2)], "a log that began at the marker");
    assert_eq!(listed(&[(&[(0, 4)], "dd"), (&[(3, 4)], "mdm")]), [(0, 2), (3, 4)], "a marker that was written again earlier");
    assert_eq!(listed(&[(&[(0, 4)], "dd"), (&[], "mdm")]), [(0, 2)], "the same before a committed transaction");
    assert_eq!(listed(&[(&[(-5, 0), (3, 9)], "mdmd")]), [(-5, 0), (3, 9)], "an answer from a marker into a transaction");
}

#[test]
fn newer_packs_count_as_lost_unless_the_leader_adopts_them() {
    let chain = Chain::of(5, 1);
    let ends = Vec::from_iter(chain.packs.iter().map(|pack| pack.end().get()));
    let would_be_lost = |tier_end: i64, log: Option<std::ops::Range<i64>>| {
        let newer = chain.library().newer("t", FOLDER.tier, |_| Offset::new(tier_end)).unwrap();
        assert!(newer.iter().all(|one| (one.partition, one.tier_end, one.end) == (FOLDER.partition, tier_end, ends[4])), "{newer:?}");
        let leader = log.map(|log| LedPartition { local_start: log.start, high_watermark: log.end, ..LedPartition::default() });
        newer.iter().any(|one| one.would_be_lost(leader.as_ref()))
    };
    assert!(!would_be_lost(ends[4], None), "none is newer");
    assert!(would_be_lost(ends[3], Some(0..ends[4])), "the log may have other records in place of one pack");
    assert!(!would_be_lost(ends[1], Some(ends[2]..ends[4])), "only the metadata are older");
    assert!(would_be_lost(ends[3], Some(0..ends[4] - 1)), "the log is older too");
    assert!(would_be_lost(ends[1], Some(0..ends[4] + 9)), "an older log may have taken other records since");
    assert!(would_be_lost(0, None), "the partition was added later");
}

#[test]
fn a_description_is_replaced_and_its_damage_is_found() {
    let chain = Chain::of(0, 1);
    let settings = vec![("retention.ms".to_owned(), "-1".to_owned())];
    let of = |partitions| Description {
        name: Some("t".into()),
        is_deleted: true,
        partitions,
        settings: settings.clone(),
        written_ms: 5,
        ends: [(1, 70)].into(),
    };
    (2..=3).for_each(|partitions| chain.library().describe(FOLDER.tier, &of(partitions)).unwrap());
    assert_eq!(chain.library().descriptions(), Ok([(FOLDER.tier, Ok(of(3)))].into()));
    let object = format!("topics/{}", FOLDER.tier);
    let mut bytes = chain.library().read(&object, 0, chain.library().list("topics").unwrap()[&object] as u32).unwrap();
    bytes.iter_mut().filter(|byte| **byte == b'3').take(1).for_each(|byte| *byte = b'4');
    chain.library().objects.write(&object, &bytes, false).unwrap();
    assert!(matches!(chain.library().descriptions().unwrap()[&FOLDER.tier], Err(Flaw::Damage { .. })));
}
