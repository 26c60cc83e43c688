//! Transcripts: events of a group, one per line, each followed by the machine's indented actions.
//!
//! The name of each file in `testdata/group` describes what it shows. `UPDATE_TRANSCRIPTS=1` rewrites them with the machine's current
//! behaviour, so that the difference can be reviewed. Commands: see [`Runner::command`]. Generated member ids appear as m1, m2, ... in
//! order.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use coreline_metadata::claim::{Cause, Claim, Marker, Moment, Permit, Producer};
use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::describe::{describe_record, describe_response};
use crate::batch::Logged;
use crate::group::record::Record;
use crate::group::{Action, DeletedTopic, Event, GroupCoordinator, GroupEvent, Timer, Token, WriteId};
use crate::machine::{Machine, Transactional};
use crate::messages::{
    GroupRequest, GroupResponse, Heartbeat, JoinGroup, LeaveGroup, LeavingMember, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch,
    PartitionCommit, SyncGroup, TopicCommit,
};
use crate::timer::TimerSet;
use crate::{GroupConfig, Now};

#[test]
fn every_transcript_is_what_the_machine_does() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/group");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&folder).expect("the folder of transcripts").map(|e| e.expect("an entry").path()).collect();
    files.retain(|path| path.file_name().is_some_and(|name| name != super::table::FILE));
    files.sort();
    assert!(files.len() >= 20, "transcripts are missing: {} in {}", files.len(), folder.display());
    let mut wrong = Vec::new();
    for path in files {
        let expected = std::fs::read_to_string(&path).expect("a transcript");
        let actual = run(&expected);
        if actual == expected {
            continue;
        }
        if std::env::var_os("UPDATE_TRANSCRIPTS").is_some() {
            std::fs::write(&path, actual).expect("writes the transcript");
            continue;
        }
        let at =
            expected.lines().zip(actual.lines()).position(|(a, b)| a != b).unwrap_or(expected.lines().count().min(actual.lines().count()));
        let line = |text: &str| text.lines().nth(at).unwrap_or("(end)").to_owned();
        wrong.push(format!("{}:{}\n  expected {}\n  actual   {}", path.display(), at + 1, line(&expected), line(&actual)));
    }
    assert!(wrong.is_empty(), "repeat with: cargo test -p coreline-broker every_transcript\n{}", wrong.join("\n"));
}

#[test]
fn an_offset_that_is_ordered_by_its_marker_is_found() {
    let transcript = include_str!("../../../testdata/group/of_two_offsets_the_later_record_counts.txt");
    PLANTED.set(Some(Bug::PendingOffsetOrderedByMarker));
    assert_ne!(run(transcript), transcript);
    PLANTED.set(None);
}

fn run(transcript: &str) -> String {
    let mut runner = Runner::new();
    let mut out = String::new();
    for line in transcript.lines().filter(|line| !line.starts_with("    ")) {
        out.push_str(line);
        out.push('\n');
        if !line.is_empty() && !line.starts_with('#') {
            runner.out.clear();
            runner.command(line);
            runner.out.iter().for_each(|line| writeln!(out, "    {line}").expect("writes to memory"));
        }
    }
    out
}

/// The words of a command: `name=value`, and those without a name.
struct Words<'a> {
    plain: Vec<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    fn of(line: &'a str) -> Self {
        let (named, plain): (Vec<&str>, Vec<&str>) = line.split_whitespace().partition(|word| word.contains('='));
        Words { plain, named: named.into_iter().filter_map(|word| word.split_once('=')).collect() }
    }

    fn text(&self, name: &str, default: &'a str) -> &'a str {
        self.named.get(name).copied().unwrap_or(default)
    }

    fn number(&self, name: &str, default: i64) -> i64 {
        self.named.get(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
    }
}

/// A machine, its timers and its log, driven by commands.
pub(super) struct Runner {
    config: GroupConfig,
    pub(super) machine: GroupCoordinator,
    timers: TimerSet<Timer>,
    now: Now,
    /// The durable records, in order.
    log: Vec<Logged<Record>>,
    in_flight: Vec<(WriteId, Rc<Vec<Record>>)>,
    tokens: BTreeMap<Token, String>,
    next_token: u64,
    /// Generated member ids and their short names.
    aliases: Vec<(String, String)>,
    pub(super) out: Vec<String>,
}

impl Runner {
    pub(super) fn new() -> Self {
        let config = GroupConfig::default();
        let mut runner = Runner {
            machine: GroupCoordinator::new(config.clone()),
            config,
            timers: TimerSet::default(),
            now: Now { ticks_ms: 0, wall_ms: 1_000_000, doubt_ms: 0 },
            log: Vec::new(),
            in_flight: Vec::new(),
            tokens: BTreeMap::new(),
            next_token: 0,
            aliases: Vec::new(),
            out: Vec::new(),
        };
        runner.start(true);
        runner
    }

    /// Starts a new machine and loads the durable records into it.
    fn start(&mut self, load: bool) {
        self.machine = GroupCoordinator::new(self.config.clone());
        self.timers = TimerSet::default();
        self.in_flight.clear();
        self.tokens.clear();
        self.apply(Event::TopicFound { partitions: 1 });
        self.apply(Event::Elected { partition: 0, epoch: LeaderEpoch::ZERO });
        if load {
            self.load();
        }
    }

    fn load(&mut self) {
        self.log.iter().for_each(|record| record.replay(&mut self.machine, 0));
        self.apply(Event::Loaded { partition: 0 });
    }

    /// Runs one line.
    pub(super) fn command(&mut self, line: &str) {
        let words = Words::of(line);
        let label = words.plain.get(1).copied().unwrap_or("?").to_owned();
        match words.plain[0] {
            // config name=value ...: a new machine with these settings.
            "config" => self.configure(&words),
            // join LABEL [member=] [instance=] [v=] [protocols=name:blob,...] [session=] [rebalance=] [type=] [group=]
            "join" => self.join(label, &words),
            // sync LABEL member= gen= [assign=member:blob,...] [instance=] [protocol=]
            "sync" => self.sync(label, &words),
            // beat LABEL member= gen= [instance=]
            "beat" => self.beat(label, &words),
            // leave LABEL member ... (an instance id is written @name)
            "leave" => self.leave(label, &words),
            // commit LABEL [member=] [gen=] [instance=] [v=] [producer=] topic/partition:offset[:metadata] ...
            "commit" => self.commit(label, &words),
            // marker LABEL producer= commit|abort
            "marker" => self.marker(label, &words),
            // fetch LABEL [topic/partition ...]
            "fetch" => self.fetch(label, &words),
            // list LABEL [states=,] [types=,]; describe LABEL; delete LABEL; forget LABEL topic/partition ...
            "list" => self.list(label, &words),
            "describe" => self.request(label, GroupRequest::Describe(words.text("group", "g").to_owned())),
            "delete" => self.request(label, GroupRequest::Delete(words.text("group", "g").to_owned())),
            "forget" => self.forget(label, &words),
            // drop TOPIC ...: deletes topics (all have the same id here).
            "drop" => self.drop_topics(&words),
            // cancel LABEL: the client has gone away.
            "cancel" => self.cancel(&label),
            // keep MEMBER gen= for=: sends heartbeats for this time, without showing the responses.
            "keep" => self.keep(&words),
            // wait MILLISECONDS: fires the timers that expire in this time.
            "wait" => self.wait(words.plain[1].parse().expect("milliseconds")),
            // written: the oldest write is durable.
            "written" => self.conclude(None),
            // failed ERROR: the oldest write failed.
            "failed" => self.conclude(Some(error_named(words.plain[1]))),
            // restart [unloaded]: a new machine with the durable records.
            "restart" => self.start(words.plain.get(1) != Some(&"unloaded")),
            // load: loads the records that `restart unloaded` left out.
            "load" => self.load(),
            // show: prints the groups.
            "show" => self.show(),
            other => panic!("no such command: {other}"),
        }
        self.machine.check_against_images();
    }

    fn configure(&mut self, words: &Words<'_>) {
        for (name, value) in &words.named {
            let number: i64 = value.parse().expect("a number");
            match *name {
                "initial_delay" => self.config.initial_rebalance_delay_ms = number as i32,
                "max_size" => self.config.max_size = number as usize,
                "max_groups" => self.config.max_groups = number as usize,
                "max_pending_writes" => self.config.max_pending_writes = number as usize,
                "retention" => (self.config.offsets_retention_ms, self.config.keeps_idle_offsets) = (number, false),
                "check" => self.config.retention_check_interval_ms = number,
                "metadata_max" => self.config.member_metadata_max_bytes = number as usize,
                other => panic!("no such setting: {other}"),
            }
        }
        self.start(true);
        self.out.clear();
    }

    fn join(&mut self, label: String, words: &Words<'_>) {
        let version = words.number("v", 5);
        // `+a+b` is the metadata of a consumer that subscribes to a and b.
        let blob = |text: &str| text.strip_prefix('+').map_or(Bytes::copy_from_slice(text.as_bytes()), subscription);
        let protocol = |word: &str| word.split_once(':').map_or((word.to_owned(), Bytes::new()), |(name, b)| (name.to_owned(), blob(b)));
        let protocols = words.text("protocols", "range:x");
        let request = JoinGroup {
            group_id: words.text("group", "g").to_owned(),
            member_id: self.member(words),
            instance_id: words.named.get("instance").map(|text| (*text).to_owned()),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: words.number("session", 10_000) as i32,
            rebalance_timeout_ms: words.number("rebalance", 60_000) as i32,
            protocol_type: words.text("type", "consumer").to_owned(),
            protocols: protocols.split(',').filter(|word| !word.is_empty()).map(protocol).collect(),
            requires_known_member_id: version >= 4,
            supports_skip_assignment: version >= 9,
            sight: Default::default(),
        };
        self.request(label, GroupRequest::Join(request));
    }

    fn sync(&mut self, label: String, words: &Words<'_>) {
        let pair = |word: &str| {
            let (member, blob) = word.split_once(':').expect("member:blob");
            (self.full(member), Bytes::copy_from_slice(blob.as_bytes()))
        };
        let request = SyncGroup {
            group_id: words.text("group", "g").to_owned(),
            generation_id: words.number("gen", -1) as i32,
            member_id: self.member(words),
            instance_id: words.named.get("instance").map(|text| (*text).to_owned()),
            protocol_type: None,
            protocol_name: words.named.get("protocol").map(|text| (*text).to_owned()),
            assignments: words.text("assign", "").split(',').filter(|word| !word.is_empty()).map(pair).collect(),
        };
        self.request(label, GroupRequest::Sync(request));
    }

    fn beat(&mut self, label: String, words: &Words<'_>) {
        let request = Heartbeat {
            group_id: words.text("group", "g").to_owned(),
            generation_id: words.number("gen", -1) as i32,
            member_id: self.member(words),
            instance_id: words.named.get("instance").map(|text| (*text).to_owned()),
        };
        self.request(label, GroupRequest::Heartbeat(request));
    }

    fn keep(&mut self, words: &Words<'_>) {
        let until = self.now.ticks_ms + words.number("for", 0);
        let mut shown = Vec::new();
        while self.now.ticks_ms < until {
            self.out.clear();
            let request = Heartbeat {
                group_id: words.text("group", "g").to_owned(),
                generation_id: words.number("gen", -1) as i32,
                member_id: self.full(words.plain[1]),
                instance_id: None,
            };
            self.request("keep".into(), GroupRequest::Heartbeat(request));
            self.out.clear();
            self.wait(5_000.min(until - self.now.ticks_ms));
            shown.append(&mut self.out);
        }
        self.out = shown;
    }

    fn leave(&mut self, label: String, words: &Words<'_>) {
        let member = |word: &&str| match word.strip_prefix('@') {
            Some(name) => LeavingMember { member_id: String::new(), instance_id: Some(name.to_owned()) },
            None => LeavingMember { member_id: self.full(word), instance_id: None },
        };
        let members = words.plain[2..].iter().map(member).collect();
        self.request(label, GroupRequest::Leave(LeaveGroup { group_id: words.text("group", "g").to_owned(), members }));
    }

    fn commit(&mut self, label: String, words: &Words<'_>) {
        let mut topics: Vec<TopicCommit> = Vec::new();
        for word in &words.plain[2..] {
            let mut parts = word.split(':');
            let (topic, partition) = parts.next().and_then(|place| place.split_once('/')).expect("topic/partition");
            let commit = PartitionCommit {
                partition: partition.parse().expect("a partition"),
                offset: parts.next().and_then(|offset| offset.parse().ok()).map(Offset::new).expect("an offset"),
                leader_epoch: LeaderEpoch::new(words.number("epoch", -1) as i32),
                metadata: parts.next().map(|text| if text == "LONG" { "x".repeat(4_097) } else { text.to_owned() }),
                refused: ErrorCode::None,
            };
            match topics.last_mut() {
                Some(last) if last.name == topic => last.partitions.push(commit),
                _ => topics.push(TopicCommit { name: topic.to_owned(), id: TopicId([7; 16]), partitions: vec![commit] }),
            }
        }
        let request = OffsetCommit {
            group_id: words.text("group", "g").to_owned(),
            generation_id: words.number("gen", -1) as i32,
            member_id: self.member(words),
            instance_id: words.named.get("instance").map(|text| (*text).to_owned()),
            retention_ms: words.number("retention", -1),
            reports_missing_group: words.number("v", 8) >= 9,
            transaction: words
                .named
                .contains_key("producer")
                .then(|| (producer(words), Permit { moment: Moment::default(), leader_epoch: LeaderEpoch::ZERO })),
            topics,
            is_import: false,
            settles_places: false,
        };
        self.request(label, GroupRequest::Commit(request));
    }

    fn marker(&mut self, label: String, words: &Words<'_>) {
        let (producer, committed) = (producer(words), words.plain[2] == "commit");
        let marker = Marker { producer, committed, coordinator_epoch: 0, raises_epoch: false, cause: Cause::Operator };
        self.request(label, GroupRequest::EndTransaction { partition: 0, leader_epoch: LeaderEpoch::ZERO, marker });
    }

    fn fetch(&mut self, label: String, words: &Words<'_>) {
        let place = |word: &&str| {
            let (topic, partition) = word.split_once('/').expect("topic/partition");
            (topic.to_owned(), vec![partition.parse().expect("a partition")])
        };
        let topics: Vec<(String, Vec<i32>)> = words.plain[2..].iter().map(place).collect();
        let topics = Some(topics).filter(|topics| !topics.is_empty());
        self.request(
            label,
            GroupRequest::Fetch(OffsetFetch {
                group_id: words.text("group", "g").to_owned(),
                topics,
                require_stable: true,
                member_epoch: -1,
                ..OffsetFetch::default()
            }),
        );
    }

    fn list(&mut self, label: String, words: &Words<'_>) {
        let filter = |name| words.text(name, "").split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect();
        self.request(label, GroupRequest::List(ListGroups { states: filter("states"), types: filter("types") }));
    }

    fn forget(&mut self, label: String, words: &Words<'_>) {
        let place = |word: &&str| {
            let (topic, partition) = word.split_once('/').expect("topic/partition");
            (topic.to_owned(), vec![partition.parse().expect("a partition")])
        };
        let topics = words.plain[2..].iter().map(place).collect();
        self.request(label, GroupRequest::DeleteOffsets(OffsetDelete { group_id: words.text("group", "g").to_owned(), topics }));
    }

    fn drop_topics(&mut self, words: &Words<'_>) {
        let deleted = |name: &&str| DeletedTopic { name: (*name).to_owned(), id: TopicId([words.number("id", 7) as u8; 16]) };
        let topics = words.plain[1..].iter().map(deleted).collect();
        self.apply(Event::Own(GroupEvent::TopicsDeleted { partition: 0, topics }));
    }

    fn cancel(&mut self, label: &str) {
        let token = self.tokens.iter().find(|(_, name)| *name == label).map(|(token, _)| *token).expect("a parked request");
        self.tokens.remove(&token);
        self.apply(Event::Cancelled { token, key: "g".into() });
    }

    fn request(&mut self, label: String, request: GroupRequest) {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.tokens.insert(token, label);
        let mut nonce = [0; 16];
        nonce[15] = self.next_token as u8;
        self.apply(Event::Request { token, request, nonce });
    }

    fn wait(&mut self, ms: i64) {
        let until = self.now.ticks_ms + ms;
        while let Some(at_ms) = self.timers.next().filter(|at_ms| *at_ms <= until) {
            self.advance(at_ms.max(self.now.ticks_ms) - self.now.ticks_ms);
            let timer = self.timers.pop_due(self.now.ticks_ms).expect("a timer is due");
            let text = self.short(&timer.to_string());
            self.out.push(format!("{} ms: {text} is over", self.now.ticks_ms));
            self.apply(Event::Expired(timer));
        }
        self.advance(until - self.now.ticks_ms);
    }

    fn advance(&mut self, ms: i64) {
        self.now.ticks_ms += ms;
        self.now.wall_ms += ms;
    }

    fn conclude(&mut self, error: Option<ErrorCode>) {
        let (write, records) = self.in_flight.remove(0);
        match error {
            None => {
                let logged = |record: &Record| match self.machine.claim(write) {
                    Some(Claim::Offsets(producer, _)) => Logged::Of(producer.id, Transactional::Record(record.clone())),
                    _ => Logged::Record(record.clone()),
                };
                self.log.extend(records.iter().map(logged));
                if let Some(Claim::Marker(Marker { producer, committed, .. })) = self.machine.claim(write) {
                    self.log.push(Logged::Of(producer.id, Transactional::End { committed }));
                }
                self.apply(Event::Appended(write));
            }
            Some(error) => self.apply(Event::AppendFailed(write, error)),
        }
    }

    fn apply(&mut self, event: Event) {
        let actions = self.machine.apply(event, self.now);
        actions.into_iter().for_each(|action| self.act(action));
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Answer(token, response) => {
                if let GroupResponse::Join(answer) = &response {
                    self.name_member(&answer.member_id);
                }
                let label =
                    self.tokens.remove(&token).unwrap_or_else(|| panic!("{token:?} is answered twice or was cancelled: {response:?}"));
                let text = self.short(&describe_response(&response));
                self.out.push(format!("{label}: {text}"));
            }
            Action::Append { write, records, .. } => {
                for record in records.iter() {
                    let text = self.short(&describe_record(record));
                    self.out.push(format!("write {text}"));
                }
                self.in_flight.push((write, records));
            }
            Action::SetTimer { timer: timer @ Timer::Retention(_), at_ms, .. } => self.timers.set(timer, at_ms),
            Action::SetTimer { timer, at_ms, .. } => {
                if let Timer::Session { member, .. } = &timer {
                    self.name_member(member);
                }
                let text = self.short(&timer.to_string());
                self.out.push(format!("timer: {text} in {} ms", at_ms - self.now.ticks_ms));
                self.timers.set(timer, at_ms);
            }
            Action::ClearTimer { timer, .. } => self.timers.clear(&timer),
            Action::Later(event) => panic!("nothing here takes long: {event:?}"),
        }
    }

    fn show(&mut self) {
        let ids: Vec<String> = self.machine.slots[0].groups.keys().map(|id| id.to_string()).collect();
        if ids.is_empty() {
            self.out.push("no groups".into());
        }
        for id in ids {
            let group = self.machine.group(&id).expect("listed");
            let member = |member: &super::super::Member| {
                let waits = if member.awaiting_join.is_some() {
                    " joined"
                } else if member.awaiting_sync.is_some() {
                    " synced"
                } else {
                    ""
                };
                let name = member.instance_id.as_ref().map_or(String::new(), |name| format!("@{name}"));
                format!("{}{name}={}{waits}", member.id, String::from_utf8_lossy(&member.assignment))
            };
            let members: Vec<String> = group.members().values().map(member).collect();
            let leader = group.leader.as_deref().unwrap_or("-");
            let text =
                format!("{id}: {} generation {} leader {leader} members [{}]", group.state(), group.generation_id(), members.join(", "));
            let text = self.short(&text);
            self.out.push(text);
        }
    }

    fn member(&self, words: &Words<'_>) -> String {
        self.full(words.text("member", ""))
    }

    fn name_member(&mut self, id: &str) {
        if id.len() > 36 && !self.aliases.iter().any(|(full, _)| full == id) {
            let alias = format!("m{}", self.aliases.len() + 1);
            self.aliases.push((id.to_owned(), alias));
        }
    }

    fn full(&self, alias: &str) -> String {
        self.aliases.iter().find(|(_, short)| short == alias).map_or(alias.to_owned(), |(full, _)| full.clone())
    }

    fn short(&self, text: &str) -> String {
        self.aliases.iter().fold(text.to_owned(), |text, (full, short)| text.replace(full.as_str(), short))
    }
}

fn producer(words: &Words<'_>) -> Producer {
    Producer { id: words.number("producer", 0).into(), epoch: 0.into() }
}

fn error_named(name: &str) -> ErrorCode {
    *ErrorCode::ALL.iter().find(|error| error.name() == name).unwrap_or_else(|| panic!("no such error: {name}"))
}

/// The protocol metadata of a consumer with these topics.
pub(super) fn subscription(topics: &str) -> Bytes {
    let topics: Vec<&str> = topics.split('+').collect();
    let mut blob = 0i16.to_be_bytes().to_vec();
    blob.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        blob.extend((topic.len() as i16).to_be_bytes());
        blob.extend(topic.as_bytes());
    }
    Bytes::from(blob)
}
