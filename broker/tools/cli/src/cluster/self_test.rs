//! `coreline cluster self-test`: has the nodes measure their disks and links, one after the other, and prints the report.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use coreline_health::latency::show_us;
use coreline_health::self_test::{ClassRow, DiskRow, LinkRow, Outcome, Report, STEP_WITHIN, Step, TAG, TestedNode, show_rate};
use coreline_reports::cluster::own_field;
use coreline_wire::ErrorCode;

use super::state;
use crate::client::{ClientError, Cluster, To};
use crate::failure::Failure;
use crate::out::{Out, Row};
use crate::remote::Session;
use crate::topic::show::count;

/// A part that stands out is measured so many more times, and its best figures count. Other work may have been in its way.
const REPEATS: usize = 2;

#[derive(Args, Debug)]
pub(crate) struct SelfTestArgs {
    /// Test only these nodes, and the links between them [default: all].
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    nodes: Vec<i32>,
    /// Do not ask before loading a cluster that has traffic.
    #[arg(long)]
    yes: bool,
}

impl Row for DiskRow {
    const HEAD: &'static [&'static str] = &["NODE", "DISK", "FLUSH", "FLUSH-P99", "RATE"];
    fn cells(&self) -> Vec<String> {
        let own = self.figures;
        cells![self.node, self.path, show_us(own.flush_us), show_us(own.flush_p99_us), show_rate(own.bytes_per_s)]
    }
}

impl Row for LinkRow {
    const HEAD: &'static [&'static str] = &["FROM", "TO", "ROUND-TRIP", "RATE", "FULL-PACKETS", "CLOCK"];
    fn cells(&self) -> Vec<String> {
        let (own, clock) = (&self.figures, format!("{:+} ms", self.figures.clock_ahead_ms));
        let packets = if own.bytes_per_s.is_some() { "pass" } else { "vanish" };
        cells![self.from, self.to, show_us(own.round_trip_us), own.bytes_per_s.map(show_rate), packets, clock]
    }
}

impl Row for ClassRow {
    const HEAD: &'static [&'static str] = &["CLASS", "ACKS=1", "ACKS=ALL", "RATE", "IN-SMALL-BATCHES"];
    fn cells(&self) -> Vec<String> {
        let wait = |us: u64| if us == 0 { "no wait".to_owned() } else { show_us(us) };
        let [large, small] = [self.bytes_per_s, self.small_batches_bytes_per_s].map(show_rate);
        cells![self.class, wait(self.acks_1_us), wait(self.acks_all_us), large, small]
    }
}

/// An error if anything stands out, or could not be measured.
pub(super) fn self_test(session: &mut Session, args: &SelfTestArgs) -> Result<(), Failure> {
    let mut test = Test { cluster: &mut session.cluster, report: Report::default(), done: 0, steps: 0 };
    let disks = test.find_parts(&args.nodes)?;
    let ids = Vec::from_iter(test.report.nodes.iter().map(|node| node.id));
    let links = Vec::from_iter(ids.iter().flat_map(|from| ids.iter().filter(move |to| *to != from).map(move |to| (*from, *to))));
    if !args.yes {
        ask_if_busy(test.cluster)?;
    }
    test.cluster.set_timeout(test.cluster.timeout().max(STEP_WITHIN + Duration::from_secs(5)));
    test.steps = disks.len() + links.len();
    eprintln!("testing {} and {}, about 2 s each; Ctrl-C ends the test", count(disks.len(), "disk"), count(links.len(), "link"));
    test.measure_disks(disks);
    test.measure_links(links);
    let mut report = test.report;
    report.conclude();
    session.out.value_or(&report, |out| print(out, &report))?;
    if report.problems.is_empty() && report.unknown.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}

fn ask_if_busy(cluster: &mut Cluster) -> Result<(), Failure> {
    let traffic = match state::traffic(cluster) {
        Ok(Some(0)) => return Ok(()),
        Ok(Some(bytes_per_s)) => format!("clients write and read {}", show_rate(bytes_per_s)),
        Ok(None) | Err(_) => "it is not known whether the cluster has traffic".to_owned(),
    };
    let warning = format!("{traffic}, and the test loads each disk and link in turn, which delays clients");
    if !std::io::stdin().is_terminal() {
        return Err(Failure::Failed(format!("{warning}; add --yes to run it anyway")));
    }
    eprint!("{warning}. Go on? [y/N] ");
    let mut line = String::new();
    let agrees = std::io::stdin().read_line(&mut line).is_ok() && matches!(line.trim(), "y" | "Y" | "yes");
    if agrees { Ok(()) } else { Err(Failure::Failed("nothing was tested".to_owned())) }
}

/// A data directory: its node, its index there, and its path.
type Directory = (i32, usize, String);

struct Test<'a> {
    cluster: &'a mut Cluster,
    report: Report,
    /// For the progress.
    done: usize,
    steps: usize,
}

impl Test<'_> {
    /// Notes the nodes that can take part, and returns their disks. It loads nothing yet.
    fn find_parts(&mut self, chosen: &[i32]) -> Result<Vec<Directory>, Failure> {
        let state = state::read(self.cluster)?;
        chosen.iter().try_for_each(|id| state::named_node(&state, *id).map(drop))?;
        let mut disks = Vec::new();
        for node in state.nodes.iter().filter(|node| chosen.is_empty() || chosen.contains(&node.id)) {
            let id = node.id;
            let why = match (!node.fenced).then(|| self.cluster.briefly(|cluster| ask(cluster, id, Step::List))) {
                Some(Ok(Some(Outcome::List(answering, paths)))) if answering == id => {
                    self.report.nodes.push(TestedNode { id, rack: node.rack.clone(), holds_partitions: !node.cordoned });
                    disks.extend(paths.into_iter().enumerate().map(|(index, path)| (id, index, path)));
                    continue;
                }
                Some(Err(error @ ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed, .. })) => return Err(error.into()),
                Some(Err(error)) => error.to_string(),
                Some(Ok(Some(_))) => "another node answers at its address".to_owned(),
                Some(Ok(None)) => "it is not Coreline, or needs an upgrade".to_owned(),
                None => "it is down or starting".to_owned(),
            };
            self.report.unknown.push(format!("node {id} was not tested: {why}"));
        }
        if self.report.nodes.is_empty() { Err(Failure::Failed(self.report.unknown.join("; "))) } else { Ok(disks) }
    }

    fn measure_disks(&mut self, disks: Vec<Directory>) {
        let mut indexes = Vec::new();
        for (node, index, path) in disks {
            if let Some(Outcome::Disk(figures)) = self.step(node, Step::Disk(index), &format!("the disk {path} of node {node}")) {
                self.report.disks.push(DiskRow { node, path, figures });
                indexes.push(index);
            }
        }
        for (at, index) in (0..REPEATS).flat_map(|_| indexes.iter().copied().enumerate()) {
            let disk = self.report.disks[at].clone();
            if self.report.fault_of_disk(&disk).is_some()
                && let Some(Outcome::Disk(again)) = self.repeat(disk.node, Step::Disk(index), &format!("the disk of node {}", disk.node))
            {
                self.report.disks[at].figures = disk.figures.best(again);
            }
        }
    }

    fn measure_links(&mut self, links: Vec<(i32, i32)>) {
        let name = |from: i32, to: i32| format!("the link from node {from} to node {to}");
        for (from, to) in links {
            if let Some(Outcome::Link(figures)) = self.step(from, Step::Link(to), &name(from, to)) {
                self.report.links.push(LinkRow { from, to, figures });
            }
        }
        let measured = self.report.links.len();
        for at in (0..REPEATS).flat_map(|_| 0..measured) {
            let link = self.report.links[at].clone();
            if self.report.fault_of_link(&link).is_some()
                && let Some(Outcome::Link(again)) = self.repeat(link.from, Step::Link(link.to), &name(link.from, link.to))
            {
                self.report.links[at].figures = link.figures.best(again);
            }
        }
    }

    /// The figures of a part. If there are none, the report says why.
    fn step(&mut self, node: i32, step: Step, part: &str) -> Option<Outcome> {
        self.done += 1;
        eprintln!("{} of {}: {}", self.done, self.steps, crate::out::harmless(part));
        match ask(self.cluster, node, step) {
            Ok(Some(Outcome::Broken(why))) => self.report.problems.push(format!("{part} does not work: {why}")),
            Ok(Some(Outcome::Skipped(why))) => self.report.unknown.push(format!("{part} was not tested: {why}")),
            Ok(None) => self.report.unknown.push(format!("{part} was not tested: the node needs an upgrade")),
            Err(error) => self.report.unknown.push(format!("{part} was not tested: {error}")),
            Ok(figures) => return figures,
        }
        None
    }

    fn repeat(&mut self, node: i32, step: Step, part: &str) -> Option<Outcome> {
        eprintln!("again: {part}");
        ask(self.cluster, node, step).ok()?
    }
}

fn ask(cluster: &mut Cluster, node: i32, step: Step) -> Result<Option<Outcome>, ClientError> {
    own_field::ask(cluster, &To::Node(node), TAG, &serde_json::to_vec(&step).expect("it has only a number"), "the self-test")
}

fn print(out: &mut Out, report: &Report) -> Result<(), Failure> {
    out.table(&report.disks)?;
    out.next_table(&report.links)?;
    if !report.classes.is_empty() {
        out.line("")?;
        out.line("the best that the slowest disk and link allow, with up to three replicas and even load:")?;
        out.table(&report.classes)?;
    }
    out.line("")?;
    report.problems.iter().try_for_each(|problem| out.line(&format!("problem: {problem}")))?;
    report.unknown.iter().try_for_each(|unknown| out.line(&format!("not known: {unknown}")))?;
    if report.problems.is_empty() && report.unknown.is_empty() { out.line("nothing stands out") } else { Ok(()) }
}
