//! MirrorMaker 2 as its manual starts it, between two brokers: topics with their settings, records and the offsets of groups arrive.
//! With `CORELINE_INTEROP_TARGET=kafka` the first one is Apache Kafka.

use coreline_testkit::PATIENCE;
use coreline_testkit::harness::{Broker, Target};
use coreline_testkit::process::Ended;

use super::calls::{COMMITTED, RECORDS};
use super::{coreline, furnish};
use crate::CORELINE;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// `command` is the recipe's of Kafka's tools; its main class is replaced.
pub(crate) fn copies(command: &[String]) -> Result<String, String> {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).map_err(|error| error.to_string())?;
    let (mut here, mut there) =
        (Broker::start_with(CORELINE, Target::from_env(), 1, &[])?, Broker::start_with(CORELINE, Target::Coreline, 2, &[])?);
    furnish(&here.bootstrap())?;
    let (properties, log) = (folder.path().join("mm2.properties"), folder.path().join("mm2.log"));
    let text = format!(
        "clusters=here,there\nhere.bootstrap.servers={}\nthere.bootstrap.servers={}\nhere->there.enabled=true\nhere->there.topics=start-.*\n\
         replication.factor=1\ncheckpoints.topic.replication.factor=1\nheartbeats.topic.replication.factor=1\noffset-syncs.topic.replication.factor=1\n\
         offset.storage.replication.factor=1\nstatus.storage.replication.factor=1\nconfig.storage.replication.factor=1\n\
         refresh.topics.interval.seconds=1\nemit.checkpoints.interval.seconds=1\nsync.group.offsets.enabled=true\nsync.group.offsets.interval.seconds=1\n",
        here.bootstrap(),
        there.bootstrap()
    );
    fs::write(&properties, text).map_err(|error| error.to_string())?;
    let out = File::create(&log).map_err(|error| error.to_string())?;
    let err = out.try_clone().map_err(|error| error.to_string())?;
    let java = command[..command.len() - 1].iter().map(|word| word.replace("defaultLogLevel=off", "defaultLogLevel=warn"));
    let java: Vec<String> = java.collect();
    let start = Instant::now();
    let child = Command::new(&java[0])
        .args(&java[1..])
        .arg("org.apache.kafka.connect.mirror.MirrorMaker")
        .arg(&properties)
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(err)
        .spawn();
    let maker = Ended(child.map_err(|error| format!("MirrorMaker: {error}"))?);
    let done = arrived(&there.bootstrap());
    drop(maker);
    let said = String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = said.lines().collect();
    done.map_err(|reason| {
        format!(
            "{reason}\n\nMirrorMaker:\n{}\n\nthe target's last lines:\n{}",
            lines[lines.len().saturating_sub(40)..].join("\n"),
            there.log_tail()
        )
    })?;
    here.stop()?;
    there.stop()?;
    Ok(format!("topics, records and group offsets in {:.0} s", start.elapsed().as_secs_f32()))
}

/// Waits for the records, the topic's settings and the group's offset.
fn arrived(there: &str) -> Result<(), String> {
    let wanted: String = (0..RECORDS).map(|i| format!("0 order {i}\n")).collect();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let records = coreline(there, &["consume", "here.start-orders", "-e", "-f", "%p %v\\n"]);
        let settings = coreline(there, &["topic", "describe", "here.start-orders", "--json"]);
        // Translated by the last record whose places on both sides are known: at most what was committed.
        let offsets = coreline(there, &["offsets", "get", "-g", "start-readers", "--json"]);
        let committed = (1..=COMMITTED)
            .any(|offset| offsets.as_ref().is_ok_and(|text| text.replace(' ', "").contains(&format!("\"offset\":{offset}"))));
        if records.as_ref() == Ok(&wanted) && settings.as_ref().is_ok_and(|text| text.contains("123456")) && committed {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("not copied within {PATIENCE:?}: records {records:?}, settings {settings:?}, offsets {offsets:?}"));
        }
        thread::sleep(Duration::from_millis(300));
    }
}
