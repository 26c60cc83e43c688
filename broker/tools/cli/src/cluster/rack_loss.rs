//! `coreline cluster health --without-rack`: prints what the loss of a rack would do.

use coreline_health::rack_loss::{Harm, Outlook, Stop, TAG};
use coreline_reports::cluster::own_field;

use crate::client::To;
use crate::failure::Failure;
use crate::out::{Out, Row, list};
use crate::remote::Session;
use crate::topic::show::count;

impl Row for Harm {
    const HEAD: &'static [&'static str] = &["TOPIC", "WRITES", "RECORDS", "PARTITIONS"];
    fn cells(&self) -> Vec<String> {
        let range = |run: &[i32]| if let [first, .., last] = run { format!("{first}-{last}") } else { list(run) };
        cells![
            self.topic.clone().unwrap_or_else(|| "(hidden)".to_owned()),
            self.fate.stop.map_or("go on", Stop::words),
            if self.fate.could_lose { "could be lost" } else { "kept" },
            Vec::from_iter(self.partitions.chunk_by(|one, next| one + 1 == *next).map(range)).join(",")
        ]
    }
}

/// An error unless the quorum and all partitions go on, and lose nothing.
pub(super) fn without_rack(session: &mut Session, rack: &str) -> Result<(), Failure> {
    let what = format!("rack '{rack}'");
    let outlook = session.cluster.retry(|cluster| own_field::ask::<Outlook>(cluster, &To::Any, TAG, rack.as_bytes(), &what))?;
    let outlook = outlook.ok_or_else(|| Failure::Failed("this broker cannot tell: it is not Coreline, or needs an upgrade".into()))?;
    session.out.value_or(&outlook, |out| print(out, &outlook))?;
    if outlook.has_quorum && outlook.harms.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}

fn print(out: &mut Out, outlook: &Outlook) -> Result<(), Failure> {
    let Outlook { rack, nodes, voters, voters_left, .. } = outlook;
    let quorum = if outlook.has_quorum { "goes on" } else { "stops" };
    let (stopping, losing) = (outlook.count(|fate| fate.stop.is_some()), outlook.count(|fate| fate.could_lose));
    out.line(&format!("without rack {rack} (nodes {}):", list(nodes)))?;
    out.line(&format!("the quorum {quorum}, with {} of {}", voters_left.len(), count(voters.len(), "voter")))?;
    out.line(&format!("of {}, {stopping} stop and {losing} could lose acknowledged records", count(outlook.partitions, "partition")))?;
    out.table(&outlook.harms)?;
    if outlook.exposed > 0 {
        let exposed = count(outlook.exposed, "partition");
        out.line(&format!("note: {exposed} would acknowledge records in this rack alone if the other replicas fell out of sync first"))?;
        out.line("  next: min.insync.racks=2 stops writes instead")?;
    }
    if outlook.led > 0 {
        out.line(&format!("note: this rack leads {}, whose newest records with acks=1 could be lost", count(outlook.led, "partition")))?;
    }
    Ok(())
}
