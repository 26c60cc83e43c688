//! Decides what a copy of one registry changes in another, and what of it cannot be copied.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::schemas::{Dump, references_first};
use coreline_registry::{Mode, Schema, SchemaId, Settings, SubjectVersion, VersionKey};
use coreline_reports::schema::contents::{Contents, Problem};

/// What a copy changes in the target, and what stands in its way.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Plan {
    /// Whether the target is empty or in IMPORT mode. It then becomes like the source; a registry that is in use is only added to.
    pub is_takeover: bool,
    /// The versions that the target lacks or has otherwise, each after those that it references.
    pub versions: Vec<SubjectVersion>,
    /// The settings to replace, with the modes that they have at the end.
    pub settings: Vec<Settings>,
    /// The highest id that the source's records may carry.
    pub highest_id: SchemaId,
    /// What blocks the end until it is skipped.
    pub problems: Vec<Problem>,
    /// The problems that the operator has chosen to go on without.
    pub skipped: Vec<Problem>,
    /// How a registry in use differs from the source and stays so.
    pub kept: Vec<String>,
}

impl Plan {
    /// The global mode is left to the caller.
    pub(crate) fn new(source: &Contents, target: &Dump, is_skipped: &dyn Fn(&str) -> bool) -> Plan {
        let mut plan = Plan {
            is_takeover: target.status.highest_id == 0 || target.status.mode == Mode::Import,
            highest_id: source.versions.iter().map(|version| version.id).fold(source.highest_id, SchemaId::max),
            ..Plan::default()
        };
        source.problems.iter().for_each(|problem| plan.refuse(problem.clone(), is_skipped));
        let present: BTreeMap<VersionKey, &SubjectVersion> = target.versions.iter().map(|version| (version.key(), version)).collect();
        let mut due = Vec::new();
        for version in plan.usable_versions(source, is_skipped) {
            let mut wanted = version.clone();
            let known = present.get(&version.key());
            if let Some(known) = known.filter(|known| !plan.is_takeover && known.id == version.id && known.is_deleted != version.is_deleted)
            {
                let state = if known.is_deleted { "is soft-deleted here" } else { "is soft-deleted only in the source" };
                plan.kept.push(format!("{} {state}", version_name(&version.subject, version.version)));
                wanted.is_deleted = known.is_deleted;
            }
            if !known.is_some_and(|known| is_copy(known, &wanted)) {
                due.push(wanted);
            }
        }
        plan.versions = references_first(due);
        plan.add_settings(source, target);
        plan
    }

    pub(crate) fn refuse(&mut self, problem: Problem, is_skipped: &dyn Fn(&str) -> bool) {
        let list = if is_skipped(&problem.name) { &mut self.skipped } else { &mut self.problems };
        if list.last() != Some(&problem) {
            list.push(problem);
        }
    }

    fn usable_versions<'a>(&mut self, source: &'a Contents, is_skipped: &dyn Fn(&str) -> bool) -> Vec<&'a SubjectVersion> {
        let mut by_id: BTreeMap<SchemaId, Vec<&SubjectVersion>> = BTreeMap::new();
        for version in &source.versions {
            let name = version_name(&version.subject, version.version);
            if let Some(context) = context_of(&version.subject) {
                let why = "contexts are not supported: each has ids of its own".to_owned();
                self.refuse(Problem { name: format!("context:{context}"), why }, is_skipped);
            } else if is_skipped(&name) {
                self.skipped.push(Problem { name, why: format!("it has id {}", version.id) });
            } else {
                by_id.entry(version.id).or_default().push(version);
            }
        }
        let mut usable = Vec::new();
        for (id, versions) in by_id {
            if versions.iter().all(|version| means_the_same(version, versions[0])) {
                usable.extend(versions);
                continue;
            }
            // Once stored, an id keeps its meaning. So none is stored until the operator has chosen.
            let names = Vec::from_iter(versions.iter().take(10).map(|version| version_name(&version.subject, version.version))).join(", ");
            let why = format!("it has different schemas in {names}; skip the versions with the wrong one, or the id to leave out all");
            self.refuse(Problem { name: format!("id:{id}"), why }, is_skipped);
        }
        usable
    }

    fn add_settings(&mut self, source: &Contents, target: &Dump) {
        let by_subject = |all: &[Settings]| all.iter().map(|one| (one.subject.clone(), one.clone())).collect::<BTreeMap<_, _>>();
        let (wanted, present) = (by_subject(&source.settings), by_subject(&target.settings));
        let served: BTreeSet<&str> = target.versions.iter().map(|version| version.subject.as_str()).collect();
        let copied: BTreeSet<&str> = source.versions.iter().map(|version| version.subject.as_str()).collect();
        // A setting that the source has dropped since an earlier run goes too, but not that of a subject that the source never had.
        let dropped = present.keys().filter(|subject| self.is_takeover && subject.as_deref().is_some_and(|name| copied.contains(name)));
        for subject in wanted.keys().chain(dropped).collect::<BTreeSet<_>>() {
            let unset = Settings { subject: subject.clone(), ..Settings::default() };
            let known = present.get(subject).unwrap_or(&unset);
            let mut settings = wanted.get(subject).unwrap_or(&unset).clone();
            if subject.is_none() {
                settings.mode = known.mode;
            }
            let is_default =
                subject.is_none() && known.config.is_empty() && settings.config == coreline_registry::Config::level(Default::default());
            if settings == *known || is_default || subject.as_deref().and_then(context_of).is_some() {
                continue;
            }
            if self.is_takeover || *known == unset && subject.as_deref().is_some_and(|name| !served.contains(name)) {
                self.settings.push(settings);
            } else {
                let owner = subject.as_ref().map_or("the registry".into(), |name| format!("'{name}'"));
                self.kept.push(format!("{owner} has other settings here"));
            }
        }
    }
}

pub(crate) fn version_name(subject: &str, version: i32) -> String {
    format!("version:{subject}:{version}")
}

/// Confluent's registry writes a subject of a context as `:.CONTEXT:SUBJECT`.
pub(super) fn context_of(subject: &str) -> Option<&str> {
    let rest = subject.strip_prefix(':').filter(|rest| rest.starts_with('.'))?;
    rest.split(':').next()
}

fn is_copy(known: &SubjectVersion, wanted: &SubjectVersion) -> bool {
    // A source of release 4f4e90a has a text as it is stored, and this registry serves it repaired.
    let is_repaired = |text: String| known.schema == Schema { text, ..wanted.schema.clone() };
    known.id == wanted.id
        && known.is_deleted == wanted.is_deleted
        && (known.schema == wanted.schema || coreline_schema::repaired(&wanted.schema.text).is_some_and(is_repaired))
        && wanted.guid.is_none_or(|guid| known.guid == Some(guid))
}

/// Some registries keep each subject's own spelling of a schema that they gave one id.
fn means_the_same(a: &SubjectVersion, b: &SubjectVersion) -> bool {
    let (a, b) = (&a.schema, &b.schema);
    let as_json = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    let is_same_text = a.text == b.text
        || match (as_json(&a.text), as_json(&b.text)) {
            (None, None) => a.text.split_whitespace().eq(b.text.split_whitespace()),
            (a, b) => a == b,
        };
    is_same_text && (a.schema_type, &a.references, &a.metadata, &a.rule_set) == (b.schema_type, &b.references, &b.metadata, &b.rule_set)
}

#[cfg(test)]
mod tests {
    use coreline_registry::{Compatibility, Config, SchemaType, Status};

    use super::*;

    fn version(subject: &str, id: SchemaId, text: &str) -> SubjectVersion {
        SubjectVersion { subject: subject.into(), version: 1, id, schema: Schema::new(SchemaType::Avro, text), ..SubjectVersion::default() }
    }

    fn level(subject: &str, level: Compatibility) -> Settings {
        Settings { subject: Some(subject.into()), config: Config::level(level), mode: None }
    }

    #[test]
    fn an_id_with_two_meanings_waits_for_a_choice() {
        let versions = [("a", 1, "\"int\""), ("b", 1, "\"long\""), ("c", 2, "[1, 2]"), ("d", 2, "[1,2]"), (":.eu:a", 3, "\"int\"")];
        let source = Contents { versions: versions.map(|(subject, id, text)| version(subject, id, text)).into(), ..Contents::default() };
        let outcome = |skipped: &[&str]| {
            let plan = Plan::new(&source, &Dump::default(), &|name| skipped.contains(&name));
            (
                String::from_iter(plan.versions.into_iter().map(|one| one.subject)),
                Vec::from_iter(plan.problems.into_iter().map(|one| one.name)),
            )
        };
        assert_eq!(outcome(&[]), ("cd".into(), vec!["context:.eu".into(), "id:1".into()]));
        assert_eq!(outcome(&["context:.eu", "version:a:1"]), ("bcd".into(), vec![]));
        assert_eq!(outcome(&["context:.eu", "id:1"]), ("cd".into(), vec![]));
    }

    #[test]
    fn a_registry_in_use_keeps_its_deletions_and_settings() {
        let source = Contents {
            versions: vec![version("a", 1, "\"int\""), version("b", 2, "\"long\"")],
            settings: vec![level("a", Compatibility::None), level("b", Compatibility::None)],
            ..Contents::default()
        };
        let target = |mode| Dump {
            versions: vec![SubjectVersion { is_deleted: true, ..version("a", 1, "\"int\"") }],
            settings: vec![level("a", Compatibility::Full)],
            status: Status { highest_id: 1, mode, ..Status::default() },
        };
        let in_use = Plan::new(&source, &target(Mode::ReadWrite), &|_| false);
        assert_eq!((&in_use.versions[..], &in_use.settings[..], in_use.kept.len()), (&source.versions[1..], &source.settings[1..], 2));
        let resumed = Plan::new(&source, &target(Mode::Import), &|_| false);
        assert_eq!((resumed.versions, resumed.settings), (source.versions, source.settings));
    }
}
