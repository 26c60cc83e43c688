//! Profiles: TOML files that select knobs and their values. Four are built in; users can write their own.
//!
//! ```toml
//! name = "mine"
//! about = "its purpose"
//! [set]                  # opt-in knobs, and other values for automatic ones
//! cpu_resume_latency = 10  # a number, a word, or true for the knob's default
//! huge_pages = false       # leave an automatic knob alone
//! [unit]                 # for `persist`
//! nofile = 1048576
//! ```

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use crate::knob::{self, Class, Knob};
use crate::text_file;
use crate::value::Value;

/// The built-in profiles: name and text.
pub const BUILT_IN: &[(&str, &str)] = &[
    ("laptop", include_str!("../profile/laptop.toml")),
    ("bench-host", include_str!("../profile/bench-host.toml")),
    ("production-latency", include_str!("../profile/production-latency.toml")),
    ("production-throughput", include_str!("../profile/production-throughput.toml")),
];

/// Largest file that is read as a profile, bytes.
const FILE_BYTES_MAX: usize = 64 * 1024;

/// Why a profile cannot be used.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0}")]
pub struct ProfileError(String);

/// `profile` is empty for the command line.
fn refusal(profile: &str, why: impl std::fmt::Display) -> ProfileError {
    ProfileError(if profile.is_empty() { why.to_string() } else { format!("profile {profile}: {why}") })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    name: String,
    about: String,
    #[serde(default)]
    set: BTreeMap<String, toml::Value>,
    #[serde(default)]
    unit: Unit,
}

/// Limits for the broker's unit.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Unit {
    /// LimitNOFILE.
    pub nofile: u64,
    /// LimitMEMLOCK, bytes or `infinity`.
    pub memlock: String,
    /// Whether the unit may swap.
    pub swap: bool,
}

impl Default for Unit {
    fn default() -> Unit {
        Unit { nofile: 1_048_576, memlock: "infinity".to_owned(), swap: false }
    }
}

/// Selected knobs and their values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// Its name.
    pub name: String,
    /// Its purpose.
    pub about: String,
    /// The value for each selected knob.
    pub wishes: BTreeMap<&'static str, Value>,
    /// Limits for the unit.
    pub unit: Unit,
}

impl Profile {
    /// Only the knobs of class auto.
    pub fn automatic() -> Profile {
        Profile { name: "automatic".to_owned(), about: "the automatic knobs".to_owned(), wishes: automatic(), unit: Unit::default() }
    }

    /// A built-in profile, or the file of that path.
    pub fn load(name: &str) -> Result<Profile, ProfileError> {
        if let Some((name, text)) = BUILT_IN.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            return Profile::parse(name, text);
        }
        let path = Path::new(name);
        let is_toml = path.extension().is_some_and(|e| e.eq_ignore_ascii_case("toml"));
        if !name.contains('/') && !is_toml && !path.exists() {
            let names: Vec<&str> = BUILT_IN.iter().map(|(name, _)| *name).collect();
            return Err(ProfileError(format!("unknown profile {name:?}: use {}, or the path of a .toml file", names.join(", "))));
        }
        if std::fs::metadata(path).is_ok_and(|meta| !meta.is_file() && !meta.is_dir()) {
            // Reading a pipe could block forever.
            return Err(refusal(name, "not a regular file"));
        }
        let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| refusal(name, error))?;
        Profile::parse(name, &text)
    }

    /// Reads the TOML form.
    pub fn parse(source: &str, text: &str) -> Result<Profile, ProfileError> {
        let file: File = toml::from_str(text).map_err(|e| refusal(source, e.to_string().replace('\n', " ").trim()))?;
        let mut wishes = automatic();
        for (id, value) in &file.set {
            let knob = known(source, id)?;
            if knob.class >= Class::Check {
                let why = "a profile can only set knobs of class auto and opt-in";
                return Err(refusal(source, format!("knob {id} is of class {}: {why}", knob.class)));
            }
            let text = match value {
                toml::Value::Boolean(false) => {
                    wishes.remove(knob.id);
                    continue;
                }
                toml::Value::Boolean(true) => "true".to_owned(),
                toml::Value::Integer(n) => n.to_string(),
                toml::Value::String(s) => s.clone(),
                other => return Err(refusal(source, format!("knob {id} takes a number, a word, true or false, not {other}"))),
            };
            let wish = knob.param.accept(&text).map_err(|why| refusal(source, format!("knob {id} {why}")))?;
            wishes.insert(knob.id, wish);
        }
        Ok(Profile { name: file.name, about: file.about, wishes, unit: file.unit })
    }

    /// Adds a knob from the command line: `ID` or `ID=VALUE`. This also works for knobs of class check that have something to write.
    pub fn add(&mut self, argument: &str) -> Result<(), ProfileError> {
        let (id, text) = argument.split_once('=').unwrap_or((argument, "true"));
        let knob = known("", id)?;
        let refuse = |why| Err(ProfileError(format!("knob {id} is of class {}: {why}", knob.class)));
        if knob.class == Class::Never {
            return refuse("it is never written; see `coreline-tune explain`");
        }
        if knob.writes.is_empty() {
            return refuse("there is nothing to write; `coreline-tune explain` shows what to do by hand");
        }
        let wish = knob.param.accept(text).map_err(|why| ProfileError(format!("knob {id} {why}")))?;
        self.wishes.insert(knob.id, wish);
        Ok(())
    }

    /// Excludes a knob.
    pub fn remove(&mut self, id: &str) -> Result<(), ProfileError> {
        let knob = known("", id)?;
        self.wishes.remove(knob.id);
        Ok(())
    }
}

/// A knob by name, or the error that names it.
pub fn known(profile: &str, id: &str) -> Result<&'static Knob, ProfileError> {
    knob::find(id).ok_or_else(|| {
        let nearest = knob::nearest(id).map(|known| format!(" (did you mean {known:?}?)"));
        refusal(profile, format!("unknown knob {id:?}{}; `coreline-tune explain` lists all", nearest.unwrap_or_default()))
    })
}

fn automatic() -> BTreeMap<&'static str, Value> {
    knob::ALL.iter().filter(|k| k.class == Class::Auto).map(|k| (k.id, k.param.default_value())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_profiles_are_sound() {
        for (name, _) in BUILT_IN {
            let profile = Profile::load(name).unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(profile.name, *name);
            assert!(!profile.about.is_empty() && !profile.wishes.is_empty());
        }
    }

    #[test]
    fn mistakes_are_named() {
        let parse =
            |set: &str| Profile::parse("p.toml", &format!("name = \"p\"\nabout = \"a\"\n[set]\n{set}\n")).map_err(|e| e.to_string());
        assert!(parse("busy_pol = 50").is_err_and(|e| e.contains("busy_pol") && e.contains("\"busy_poll\"") && e.contains("p.toml")));
        assert!(parse("busy_poll = 5000").is_err_and(|e| e.contains("busy_poll") && e.contains("1 to 1000")));
        assert!(parse("busy_poll = 1.5").is_err_and(|e| e.contains("1.5")));
        assert!(parse("disk_write_cache = true").is_err_and(|e| e.contains("never")));
        assert!(parse("vm_dirty = true").is_err_and(|e| e.contains("check")));
        assert!(parse("= 3").is_err_and(|e| e.contains("line 4")));
        assert!(Profile::load("productoin").is_err_and(|e| e.to_string().contains("production-latency")));
        assert!(Profile::load("/no/such.toml").is_err_and(|e| e.to_string().contains("/no/such.toml")));
        let set = parse("huge_pages = false\naccept_backlog = 8192").expect("sound");
        assert_eq!((set.wishes.get("huge_pages"), set.wishes.get("accept_backlog")), (None, Some(&Value::Number(8192))));
    }

    #[test]
    fn a_person_may_name_what_a_profile_may_not() {
        let mut profile = Profile::automatic();
        assert_eq!(profile.add("vm_dirty=67108864"), Ok(()));
        assert_eq!(profile.wishes.get("vm_dirty"), Some(&Value::Number(67_108_864)));
        assert!(profile.add("disk_write_cache").is_err_and(|e| e.to_string().contains("never")));
        assert!(profile.add("memlock").is_err_and(|e| e.to_string().contains("by hand")));
        assert!(profile.add("nothing").is_err());
        assert_eq!(profile.remove("huge_pages"), Ok(()));
        assert!(!profile.wishes.contains_key("huge_pages"));
    }
}
