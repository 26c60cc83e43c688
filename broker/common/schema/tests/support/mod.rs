//! What both test programs share: short forms of the calls, the seeds, and the choices for pairs of schemas.
#![allow(dead_code, reason = "each program uses a part")]

use coreline_schema::{Direction, Message, Parsers, Payload, Reference, Schema, Style};
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;

/// The kinds of the reasons why `reader` cannot read what `writer` wrote.
pub(crate) fn kinds(reader: &Schema, writer: &Schema) -> Vec<String> {
    let found = Parsers::new().incompatibilities(reader, std::slice::from_ref(writer), Direction::Backward).unwrap();
    found.into_iter().map(|one| one.kind).collect()
}

pub(crate) fn with(mut schema: Schema, references: &[(&str, &str)]) -> Schema {
    schema.references = references.iter().map(|(name, text)| Reference { name: name.to_string(), text: text.to_string() }).collect();
    schema
}

pub(crate) fn refusal(schema: &Schema) -> String {
    Parsers::new().check(schema).expect_err(&schema.text).to_string()
}

pub(crate) fn encode(schema: &Schema, json: &str) -> Result<Payload, String> {
    Parsers::new().encode(schema, &Message::First, &[json.to_string()]).unwrap().remove(0)
}

pub(crate) fn decode(schema: &Schema, bytes: &[u8], style: Style) -> Result<String, String> {
    Parsers::new().decode(schema, &[Payload { message: Message::First, bytes: bytes.to_vec() }], style).unwrap().remove(0)
}

pub(crate) fn only_seed() -> Option<u64> {
    coreline_testkit::seeds::number("CORELINE_SEED")
}

/// Runs a property for each seed. A failure prints the command that repeats it.
pub(crate) fn for_seeds(default: u64, mut property: impl FnMut(u64)) {
    for seed in seeds(default) {
        if let Err(panic) = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| property(seed))) {
            let name = std::thread::current().name().unwrap_or_default().to_owned();
            eprintln!("repeat it with CORELINE_SEED={seed} cargo test -p coreline-schema --test {} {name}", env!("CARGO_CRATE_NAME"));
            std::panic::resume_unwind(panic);
        }
    }
}

/// Whether at least one seed in so many has reached a case.
pub(crate) fn is_often(count: u64, default_seeds: u64, one_in: u64) -> bool {
    only_seed().is_some() || count * one_in >= seeds(default_seeds).count() as u64
}

/// Choices for two schemas that are much alike: a choice depends on its place, and few places differ between the two.
pub(crate) struct Choices {
    pub(crate) seed: u64,
    pub(crate) variant: u64,
    /// One place in so many differs.
    pub(crate) rarity: u64,
}

impl Choices {
    pub(crate) fn pair(seed: u64, rarity: u64) -> [Choices; 2] {
        [1, 2].map(|variant| Choices { seed, variant, rarity })
    }

    pub(crate) fn below(&self, place: &str, bound: u64) -> u64 {
        let key = place.bytes().fold(self.seed, |key, byte| Random::new(key ^ u64::from(byte)).next());
        let mut own = Random::new(key ^ self.variant);
        if own.below(self.rarity * 2) == 0 { own.below(bound) } else { Random::new(key).below(bound) }
    }

    pub(crate) fn one_in(&self, place: &str, count: u64) -> bool {
        self.below(place, count) == 0
    }

    pub(crate) fn among<T: Clone>(&self, place: &str, items: &[T]) -> T {
        items[self.below(place, items.len() as u64) as usize].clone()
    }
}
