//! Copies of data directories from before a topic was deleted and its id used again.

use futures_lite::future::poll_once;

use super::by_hand::*;
use super::*;

/// The position of the metadata log at which the id has returned.
const LIFE: u64 = 40;

fn options(is_known: bool) -> Options {
    let lives = Lives::from([(tp(0).topic, LIFE)]);
    Options { known_lives: if is_known { lives.clone() } else { Lives::new() }, lives, ..Options::default() }
}

fn start_in_life(disks: &[SimDisk], is_known: bool) -> Node {
    block_on(Node::start_with(disks, 1, 1, options(is_known))).unwrap()
}

/// Deletes the partition, and gives its next life two records on the last disk. Returns the disks after a power cut, and a copy of the
/// first from just before the deletion.
fn live_again(disks: &[SimDisk]) -> (Vec<SimDisk>, SimDisk) {
    let node = start(disks);
    let stores = node.of(0);
    let copy = block_on(node.run(async {
        produce(node.log(0)).await;
        let copy = disks[0].crash(1, CrashMode::KeepAll);
        stores.delete_log(tp(0)).await.unwrap();
        stores.void_remains(&[tp(0).topic]).await.unwrap();
        stores.stamp(LIFE).await.unwrap();
        stores.prefer(tp(0), disks.len() - 1);
        let log = stores.renew_log(tp(0), LogConfig::default()).await.unwrap();
        produce(&log).await;
        produce(&log).await;
        copy
    }));
    (after_power_cut(disks), copy)
}

#[test]
fn the_longer_log_of_a_deleted_topic_loses_to_that_of_its_next_life() {
    // The copy is of the same run as the other disk, so the list of directories does not show its age.
    let (mut disks, copy) = live_again(&filled(2, End::Stop));
    disks[0] = copy;
    for end in [2, 3] {
        let node = start_in_life(&disks, true);
        assert_eq!((node.homes(), node.ends(), &node.doubted), (vec![1], vec![Some(end)], &Vec::new()));
        block_on(node.run(check_and_append(node.log(0))));
        disks = after_power_cut(&disks);
        assert!(has_lost(&disks[0]) && !has_lost(&disks[1]));
    }
}

#[test]
fn an_old_copy_begins_anew_once_whenever_the_power_fails() {
    for is_known in [false, true] {
        let disks = filled(1, End::Kill);
        disks[0].set_delay(1);
        let mut starting = Box::pin(Node::start_with(&disks, 1, 1, options(is_known)));
        let (mut seen, mut images) = (0, Vec::new());
        let node = loop {
            if let Some(node) = block_on(poll_once(&mut starting)) {
                break node.unwrap();
            }
            let events = disks[0].stats().events;
            if events >= seen + 2 {
                seen = events;
                images.push(disks[0].crash(events, CrashMode::Mixed));
            }
        };
        assert_eq!((node.ends(), node.doubted), (vec![Some(0)], vec![tp(0)]));
        assert!(images.len() > 10, "{}", images.len());
        for image in images {
            let disks = [image];
            let node = start_in_life(&disks, true);
            assert_eq!((node.ends(), has_lost(&disks[0])), (vec![Some(0)], true));
            add(&node, 2);
            let node = start_in_life(&after_power_cut(&disks), true);
            assert_eq!((node.ends(), node.doubted), (vec![Some(2)], Vec::new()));
        }
    }
}

#[test]
fn the_present_life_is_served_from_a_directory_that_is_added_with_its_folder() {
    let (mut disks, _) = live_again(&filled(1, End::Stop));
    disks.push(new_disk(1));
    move_folder(&disks, 0, 1);
    for _ in 0..2 {
        let node = start_in_life(&disks, true);
        assert_eq!((node.homes(), node.ends()), (vec![1], vec![Some(2)]));
        disks = after_power_cut(&disks);
    }
}

#[test]
fn a_damaged_stamp_proves_nothing_and_is_written_again() {
    let (disks, _) = live_again(&filled(1, End::Stop));
    let file = DataDir::new(path(0)).lives();
    let sound = disks[0].peek(&file).unwrap();
    disks[0].damage(&file, 32, 1);
    assert_eq!(start_in_life(&disks, true).ends(), [Some(2)]);
    assert_eq!(disks[0].peek(&file), Some(sound));
}

#[test]
fn a_directory_that_an_earlier_release_has_formatted_has_no_stamp_and_keeps_its_logs() {
    let (disks, _) = live_again(&filled(1, End::Stop));
    let file = DataDir::new(path(0)).lives();
    let sound = disks[0].peek(&file).unwrap();
    block_on(disks[0].remove_file(&file)).unwrap();
    assert_eq!(start_in_life(&disks, true).ends(), [Some(2)]);
    assert_eq!((disks[0].peek(&file), has_lost(&disks[0])), (Some(sound), false));
}
