//! What an operator types, as processes of the simulation.

use std::collections::BTreeSet;
use std::time::Duration;

use coreline_client::batches::Position;
use coreline_client::configs::{self, Resource};
use coreline_client::metadata::Topics;
use coreline_client::offsets::{Committed, EARLIEST, LATEST};
use coreline_client::poll::{Poll, Polled};
use coreline_client::records::Want;
use coreline_client::{ClientError, Cluster, To, topic_name};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_reports::failure::Failure;
use coreline_reports::rights;
use coreline_transfer::migrate;
use coreline_transfer::standby::{self, Options, Report, Status};
use coreline_wire::acl::{Acl, Operation, Permission, ResourceType};
use coreline_wire::message::import::CLIENT_ID;
use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;

use super::host::{Host, Process};
use super::site::{Site, values};

/// What a command has printed on standard output, or its error.
pub(super) type Said = Result<String, String>;

/// A command that changes roles, for the site of `--brokers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Follow,
    Switch,
    TakeOver,
    Rejoin,
    /// `rejoin --discard-this-site`.
    Discard,
    /// `rejoin --cancel`.
    Cancel,
}

/// The options of `follow`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) point_every: Duration,
    pub(super) rate: Option<u64>,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { point_every: Duration::from_millis(500), rate: None }
    }
}

fn said(result: Result<Report, Failure>) -> Said {
    result.map(|report| report.steps.join("\n")).map_err(|failure| failure.sentence().unwrap_or_default().to_owned())
}

impl Host {
    pub(super) fn begin(&self, command: Command, (from, to): (&Site, &Site), pace: Pace) -> Process<Said> {
        tracing::info!("FAULT: {command:?} from {} to {}", from.name, to.name);
        let (from, to) = (from.settings(), to.settings());
        self.start(move || {
            let (once, source_lost, max_lag) = (command != Command::Follow, command == Command::TakeOver, Duration::from_secs(1));
            let copy = migrate::Options { once, source_lost, max_lag, rate: pace.rate, ..Default::default() };
            let args =
                Options { copy, point_every: pace.point_every, without_fallback: false, discards_this_site: command == Command::Discard };
            said(match command {
                Command::Follow => standby::follow(&args, from, to).map(|()| Report { status: "", tails: Vec::new(), steps: Vec::new() }),
                Command::Switch | Command::TakeOver => standby::promote(&args, |_| Ok(from), to),
                Command::Rejoin | Command::Discard => standby::rejoin(&args, from, to),
                Command::Cancel => standby::cancel_rejoin(&args, to),
            })
        })
    }

    pub(super) async fn command(&self, command: Command, sites: (&Site, &Site)) -> Said {
        let mut process = self.begin(command, sites, Pace::default());
        let ended = clock::within(Duration::from_secs(300), process.end()).await;
        let ended = ended.unwrap_or_else(|| panic!("{command:?} does not end: {}", process.said()));
        tracing::info!("{command:?} has ended: {ended:?}");
        ended.map(|steps| process.said() + &steps)
    }

    /// `None` if the site does not answer.
    pub(super) async fn status(&self, site: &Site) -> Option<Status> {
        let to = site.settings();
        self.near().run(move || standby::status(to).ok()).await.0
    }

    /// Waits until the status of a standby passes, and a takeover would keep all from before the call.
    pub(super) async fn catch_up(&self, standby: &Site) {
        let began = time::now();
        loop {
            let (waited, status) = (time::now() - began, self.status(standby).await);
            let is_new = |status: &Status| status.role == "standby" && status.age_ms.is_some_and(|ms| ms < waited.as_millis() as i64);
            if status.as_ref().is_some_and(|status| status.held_up_by.is_none() && is_new(status)) {
                return;
            }
            assert!(waited < Duration::from_secs(90), "{} does not catch up: {status:?}", standby.name);
            clock::sleep(Duration::from_millis(250)).await;
        }
    }

    fn near(&self) -> Host {
        Host { is_near: true, ..self.clone() }
    }

    /// Uses a site as any client does.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        site: &Site,
        requests: impl FnOnce(&mut Cluster) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, String> {
        let to = site.settings();
        self.near()
            .run(move || Cluster::connect(to).and_then(|mut cluster| requests(&mut cluster)).map_err(|error| error.to_string()))
            .await
            .0
    }

    /// The values of all records of a site, or of the committed ones.
    pub(super) async fn values(&self, site: &Site, is_committed: bool) -> BTreeSet<String> {
        let to = coreline_client::Settings { client_id: CLIENT_ID.to_owned(), ..site.settings() };
        // `follow` may delete a topic meanwhile.
        let read = move || {
            (0..3).map(|_| Cluster::connect(to.clone()).and_then(|mut cluster| read_all(&mut cluster, is_committed))).find_map(Result::ok)
        };
        self.near().run(read).await.0.unwrap_or_else(|| panic!("{} cannot be read", site.name))
    }

    pub(super) async fn delete(&self, site: &Site, topic: &str) -> Result<(), String> {
        let request = DeleteTopicsRequest::default()
            .with_timeout_ms(5_000)
            .with_topics(vec![DeleteTopicState::default().with_name(Some(topic_name(topic)))]);
        self.ask(site, move |cluster| ClientError::check(cluster.call(&To::Any, |_| request)?.responses[0].error_code, None, String::new))
            .await
    }

    pub(super) async fn set(&self, site: &Site, resource: Resource, name: &str, value: &str) -> Result<(), String> {
        let change = (name.to_owned(), Some(value.to_owned()));
        self.ask(site, move |cluster| configs::alter(cluster, &resource, &[change], false)).await
    }

    pub(super) async fn deny(&self, site: &Site, user: &str) -> Result<(), String> {
        let acl = denial(user);
        self.ask(site, move |cluster| rights::create(cluster, &[acl]).map(drop)).await
    }

    pub(super) async fn commit(&self, site: &Site, groups: Vec<String>, topic: &'static str, offset: i64) -> Result<(), String> {
        let offsets = [((topic.to_owned(), 0), Committed { offset, metadata: String::new() })].into();
        self.ask(site, move |cluster| groups.iter().try_for_each(|group| cluster.commit(group, &offsets))).await
    }

    pub(super) async fn offset(&self, site: &Site, group: &str) -> Option<i64> {
        let group = group.to_owned();
        self.ask(site, move |cluster| Ok(cluster.committed(&group)?.into_values().next().map(|at| at.offset))).await.unwrap()
    }
}

pub(super) fn denial(user: &str) -> Acl {
    Acl { permission: Permission::Deny, ..Acl::allow(&format!("User:{user}"), Operation::Read, ResourceType::Topic, "plain") }
}

fn read_all(cluster: &mut Cluster, is_committed: bool) -> Result<BTreeSet<String>, ClientError> {
    let topics = cluster.metadata(Topics::All)?.topics.into_iter().filter(|topic| !topic.internal && topic.name != super::writers::INPUT);
    let partitions =
        Vec::from_iter(topics.flat_map(|topic| (0..topic.partitions.len() as i32).map(move |index| (topic.name.clone(), index))));
    let (starts, ends) = (cluster.offsets_at(&partitions, EARLIEST, false)?, cluster.offsets_at(&partitions, LATEST, is_committed)?);
    let mut all = BTreeSet::new();
    for partition in partitions {
        let mut offset = starts[&partition].offset;
        while offset < ends[&partition].offset {
            let next = if is_committed {
                let mut take = |record: &coreline_client::records::Fetched<'_>| {
                    all.insert(String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned());
                    Want::More
                };
                let polled = cluster.poll(&partition, Poll { offset, bytes: 1 << 20, wait: Duration::ZERO }, &mut take)?;
                if let Polled::Read { next, .. } = polled { next } else { offset }
            } else {
                let chunk = cluster.read_patiently(&Position::new(partition.clone(), offset))?;
                all.extend(values(chunk.batches));
                chunk.next_offset
            };
            if next <= offset {
                return Err(ClientError::Protocol { at: coreline_client::named(&partition), why: format!("nothing at offset {offset}") });
            }
            offset = next;
        }
    }
    Ok(all)
}
