//! `Neighbour`: a second load on a topic of its own, beside the one that is measured. Its keys, and the scenario that it amounts to.

use coreline_wire::record::Compression;

use super::reader::Reader;
use super::{
    Acks, Background, Filler, Generator, KeyDistribution, Load, Partitioner, Producers, Scenario, Shape, Stream, Topic, VALUE_BYTES_MIN,
};

const RATE: &str = "neighbour.rate";
/// As in the scenario `throughput`.
const LINGER_MS: f64 = 5.0;

/// Producers that write to another topic at a fixed rate, from the warm-up to the end of the measured phase.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Neighbour {
    /// Records per second.
    pub rate: f64,
    /// Partitions of its topic.
    pub partitions: u32,
    /// Its producers.
    pub producers: u32,
    /// Bytes of each value.
    pub value_bytes: u32,
    /// Most bytes of a batch.
    pub batch_bytes: u32,
    /// Smallest acknowledged share of its rate for a valid run.
    pub share_min: f64,
}

pub(super) fn read(r: &mut Reader) -> Result<Option<Neighbour>, String> {
    // A rate in bytes needs the size of a record.
    let value_bytes = r.u32("neighbour.value_bytes", 1_024, VALUE_BYTES_MIN as i64..=16 << 20, "bytes of each value of the neighbour")?;
    let rate = r.rate_or_none(RATE, value_bytes, "records per second, or bytes as in `100MB/s`, to a topic of its own; 0: no neighbour")?;
    let partitions = r.u32("neighbour.partitions", 8, 1..=10_000, "partitions of that topic")?;
    let producers = r.u32("neighbour.producers", 2, 1..=100, "its producers")?;
    let batch_bytes = r.u32("neighbour.batch_bytes", 65_536, 128..=32 << 20, "its largest batch, bytes")?;
    // A pause of 30 ms at the end of a run of 3 s already leaves 1 % unanswered.
    let share_min = r.float("neighbour.share_min", 0.95, 0.0..=1.0, "smallest acknowledged share of its rate for a valid run")?;
    let has_rate = r.given().any(|key| key == RATE);
    if let Some(key) = r.given().find(|key| !has_rate && key.starts_with("neighbour.") && r.knows(key)) {
        return Err(r.complain(key, format!("needs {RATE}")));
    }
    Ok(rate.map(|rate| Neighbour { rate, partitions, producers, value_bytes, batch_bytes, share_min }))
}

impl Neighbour {
    /// The megabytes of values per second that it is to write.
    pub(crate) fn mb_per_s(&self) -> f64 {
        self.rate * f64::from(self.value_bytes) / 1e6
    }

    /// Whether so many acknowledged records are too few for a phase of that length. The last ones linger beyond it on any server.
    pub(crate) fn falls_short(&self, acked: u64, seconds: f64) -> bool {
        (acked as f64) < (self.share_min * self.rate * (seconds - LINGER_MS / 1e3)).floor()
    }

    /// Its load as a scenario. It has the topic settings and the `acks` of the measured one, and so the same promise.
    pub(crate) fn scenario(&self, measured: &Scenario) -> Scenario {
        let beside = measured.stream();
        let producers = Producers {
            count: self.producers,
            // Without answers its rate would be unknown.
            acks: if beside.producers.acks == Acks::None { Acks::Leader } else { beside.producers.acks },
            per_topic: false,
            value_bytes: self.value_bytes,
            pool: None,
            key_distribution: KeyDistribution::Uniform,
            batches: None,
            compressed_share: None,
            transactions: None,
            key_bytes: 0,
            partitioner: Partitioner::Sticky,
            batch_bytes: self.batch_bytes,
            linger_ms: LINGER_MS,
            compression: Compression::None,
            filler: Filler::Random,
            in_flight: 5,
            idempotent: false,
            retries: true,
            buffer_bytes: 32 << 20,
            ..beside.producers.clone()
        };
        let stream = Stream {
            name: String::new(),
            topic: Topic { count: 1, partitions: self.partitions, existing: Vec::new(), counts: Vec::new(), ..beside.topic.clone() },
            load: Load { rate: Some(self.rate), shape: Shape::Constant },
            producers,
            consumers: Vec::new(),
        };
        Scenario {
            streams: vec![stream],
            background: Background::default(),
            neighbour: None,
            preload: None,
            backlog: None,
            // Its thread must give way to those that measure time.
            generator: Generator { spin_us: 0, realtime: 0, ..measured.generator.clone() },
            ..measured.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Overrides, load};

    fn read(name: &str, set: &[&str]) -> Result<Scenario, String> {
        let overrides = Overrides { set: set.iter().map(ToString::to_string).collect(), ..Overrides::default() };
        load(name, &overrides).map_err(|error| error.to_string())
    }

    #[test]
    fn its_rate_is_in_records_or_in_its_own_bytes_and_the_heading_names_it() {
        let rate = |set: &[&str]| read("neighbour", set).unwrap().neighbour.map(|neighbour| neighbour.rate);
        assert_eq!(rate(&["neighbour.value_bytes=100"]), Some(1e6));
        assert_eq!(rate(&["neighbour.rate=5k"]), Some(5e3));
        assert_eq!(rate(&["neighbour.rate=0"]), None);
        assert_eq!(read("latency", &[]).unwrap().neighbour, None);
        let title = read("latency", &["neighbour.rate=20MB/s"]).unwrap().title;
        assert!(title.ends_with(", beside 20 MB/s to another topic"), "{title}");
    }

    #[test]
    fn keys_that_would_have_no_effect_are_refused() {
        for (name, set, wanted) in [
            ("latency", "neighbour.partitions=3", "neighbour.partitions on the command line: needs neighbour.rate"),
            ("latency", "neighbour.rat=3", "did you mean `neighbour.rate`?"),
            ("latency", "neighbour.rate=max", "neighbour.rate on the command line: "),
            ("latency", "neighbour.rate=-1", "-1 is out of range"),
            ("java-1k", "neighbour.rate=5", "has no effect here"),
            ("bulk-load", "neighbour.rate=5", "has no effect here"),
            ("start-up", "neighbour.rate=5", "does not go with start_up"),
        ] {
            let error = read(name, &[set]).expect_err(set);
            assert!(error.contains(wanted), "{name} {set}: {error}");
        }
    }

    #[test]
    fn it_falls_short_below_its_share_but_not_by_the_records_that_linger() {
        let neighbour = read("neighbour", &["neighbour.rate=1000"]).unwrap().neighbour.unwrap();
        assert!(neighbour.falls_short(9_400, 10.0) && !neighbour.falls_short(9_500, 10.0));
        let strict = Neighbour { share_min: 1.0, ..neighbour };
        assert!(strict.falls_short(990, 1.0) && !strict.falls_short(995, 1.0));
    }

    #[test]
    fn it_has_the_promise_of_the_measured_load_but_not_its_priority() {
        let set = ["topic.config.durability.class=replicated", "generator.realtime=50", "producers.acks=all"];
        let measured = read("neighbour", &set).unwrap();
        let own = measured.neighbour.unwrap().scenario(&measured);
        assert_eq!((&own.stream().topic.config, own.stream().producers.acks), (&measured.stream().topic.config, Acks::All));
        assert_eq!((own.generator.realtime, own.generator.spin_us), (0, 0));
    }
}
