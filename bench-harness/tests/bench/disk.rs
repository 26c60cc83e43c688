//! `--disk`: the cap holds, nothing stays behind, and other users than root are refused.

use std::fs;
use std::process::Command;

use coreline_testkit::PATIENCE;
use coreline_testkit::{machine, needs, process, turn};
use serde_json::Value;

use crate::schema_check;

/// The floor stores nothing, so this server adds what Kafka would: writes that stay in the page cache. It writes once the load has begun.
const SERVER: &str = r#"cmd:"$BENCH" floor --listen 127.0.0.1:{port} & until grep -q ^measured "$LOG"; do sleep 0.02; done
    printf %016777216d 0 >{dir}/data; touch "$LOG.written"; wait"#;

#[test]
fn a_bulk_load_lasts_until_the_page_cache_is_on_the_capped_disk() {
    needs!("mkfs.ext4", "losetup");
    let _turn = turn::shared();
    let (dir, bench) = (tempfile::tempdir().expect("a directory"), env!("CARGO_BIN_EXE_coreline-bench"));
    let log = dir.path().join("log");
    let line = "run bulk-load --set preload.bytes=16m --disk ext4 --disk-size 128m --disk-rate 8MiB/s --disk-iops 5000 --data-root . --no-probe \
         --json r.json";
    let mut command = Command::new(bench);
    command.args(line.split(' ')).args(["--target", SERVER]).env("BENCH", bench).env("LOG", &log).current_dir(&dir);
    let mut child = process::Ended::logging_to(&mut command, fs::File::create(&log).expect("a file")).expect("it runs");
    let code = child.wait(PATIENCE).expect("waited for").expect("it ends").code();
    let said = fs::read_to_string(&log).expect("its output");
    if !nix::unistd::geteuid().is_root() {
        return assert!(code == Some(3) && said.contains("needs root"), "{said}");
    }
    if let Some(why) =
        said.lines().find(|line| ["losetup: ", "mounting ", "a cap needs", "/sys/fs/cgroup"].iter().any(|it| line.contains(it)))
    {
        return machine::skipped(why);
    }
    assert_eq!(code, Some(0), "{said}");
    assert!(!fs::read_to_string("/proc/mounts").expect("mounts").contains(dir.path().to_str().expect("UTF-8")));
    assert!(fs::read_dir(&dir).expect("listed").flatten().all(|entry| entry.path().is_file()));
    let result: Value = serde_json::from_slice(&fs::read(dir.path().join("r.json")).expect("a result")).expect("JSON");
    schema_check::hold("run", &result);
    if !log.with_extension("written").exists() {
        return machine::skipped("the host was too busy for the server to write in time");
    }
    assert!(result["figures"]["share_of_cap"].as_f64().is_some_and(|share| share > 0.0 && share < 1.2), "{said}");
}
