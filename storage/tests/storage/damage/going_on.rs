//! Work that goes on by itself: the scrubber after a restart, and a store after a shortage of descriptors.

use coreline_storage::cleaner::scrub::ScrubTerms;

use super::*;

#[test]
fn the_scrubber_goes_on_after_each_restart_and_rests_until_its_interval_has_passed() {
    const WEEK: i64 = 7 * 86_400_000;
    let mut disk = SimDisk::new(1);
    disk.mkdir(ROOT);
    // A run that reads about so many bytes; with `None` it fills the logs, and a pass tells their size.
    let mut run = |most: Option<u64>, now_ms: i64| {
        let seen = block_on(async {
            let store = open(&disk).await.unwrap();
            let work = async {
                for partition in 0..2 {
                    let log = store.open_log(tp(partition), log_config(partition)).await.unwrap();
                    fill(&store, &log, 0..if most.is_none() { 200 } else { 0 }).await;
                }
                checkpointed(&store, &disk).await;
                let bytes_per_second = || if most.is_some_and(|most| store.stats().cleaned.scrubbed_bytes >= most) { 0 } else { 1 << 20 };
                let terms = || ScrubTerms { bytes_per_second: bytes_per_second(), interval_ms: most.map_or(0, |_| WEEK), now_ms };
                store.measure_scrub(ScrubTerms { bytes_per_second: 64 << 10, ..terms() }).await;
                assert!(store.stats().cleaned.scrub_pass_seconds >= 16, "more than a MiB");
                store.scrub_due(&terms).await.unwrap();
                store.shutdown().await.unwrap();
                store.stats().cleaned.scrubbed_bytes
            };
            beside(&store, work).await
        });
        disk = disk.kill(1, CrashMode::KeepAll);
        seen
    };
    let all = run(None, WEEK);
    let parts = Vec::from_iter((0..8).map(|_| run(Some(all / 5), 2 * WEEK)));
    assert!(parts[0] < all / 2 && parts[7] == 0 && parts.iter().sum::<u64>() == all, "{parts:?} of {all}");
    assert_eq!((run(Some(u64::MAX), 3 * WEEK - 1), run(Some(u64::MAX), 3 * WEEK)), (0, all));
}

#[test]
fn a_store_outlasts_a_shortage_of_descriptors() {
    block_on(async {
        let disk = SimDisk::new(1);
        disk.mkdir(ROOT);
        let store = open(&disk).await.unwrap();
        beside(&store, async {
            let log = store.open_log(tp(0), log_config(0)).await.unwrap();
            for round in 0..3 {
                let began = disk.now();
                disk.lack_descriptors(Duration::from_secs(2));
                fill(&store, &log, 70 * round..70 * (round + 1)).await;
                checkpointed(&store, &disk).await;
                assert!(disk.now() - began >= Duration::from_secs(2), "no file was opened");
            }
            assert_eq!(whole(&log).await.len(), (0..210).map(|number| batch(number).size_bytes()).sum::<usize>());
        })
        .await;
    });
}
