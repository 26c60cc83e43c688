//! The registry's rules, request by request, with a toy format.

use coreline_metadata::record::{decode_batch, encode_batch};
use coreline_metadata::schemas::digest;
use coreline_registry::{
    Compatibility, Config, Deleted, Guid, Imported, Listing, Mode, Proposal, Reference, Schema, SchemaType, SubjectVersion, TextFormat,
    Version,
};

use super::check::{Keys, Parsed, Parser, Plan, Source};
use super::*;
use crate::testing::World;
use crate::{ControllerRequest, ControllerResponse};

/// A schema is a list of fields, such as `a, b?`. A reader needs its fields without a `?`. Spaces are layout, and order is not.
pub(super) struct Fields;

impl Parser for Fields {
    fn parse(&self, schema: &Source<'_>) -> Outcome<Parsed> {
        if schema.text.contains('!') {
            return Err(Code::InvalidSchema.because("it shouts"));
        }
        let mut fields: Vec<&str> = schema.text.split(',').map(str::trim).collect();
        let text = fields.join(",");
        fields.sort_unstable();
        let normalized_text = fields.join(",");
        let print = |text: &str| [digest(&text); 2].concat().try_into().unwrap();
        let (fingerprint, normalized_fingerprint) = (print(&text), print(&normalized_text));
        Ok(Parsed { text, normalized_text, fingerprint, normalized_fingerprint, record_names: Vec::new(), not_normalizable: None })
    }

    fn keys(&self, schema: &Source<'_>) -> Outcome<Keys> {
        let Parsed { fingerprint, normalized_fingerprint, .. } = self.parse(schema)?;
        let referenced = digest(&schema.references);
        let [parsed, normalized] = [fingerprint, normalized_fingerprint].map(|own| [digest(&own), referenced].concat().try_into().unwrap());
        Ok(Keys { parsed, normalized, loose: normalized, ..Keys::default() })
    }

    fn repaired(&self, _: &str) -> Option<String> {
        None
    }

    fn compare(&self, new: &Source<'_>, older: &Source<'_>, level: Compatibility) -> Outcome<Vec<String>> {
        let fits = (!level.is_backward() || reads(new.text, older.text)) && (!level.is_forward() || reads(older.text, new.text));
        Ok(if fits { Vec::new() } else { vec!["a field is missing".to_owned()] })
    }

    fn print(&self, schema: &Source<'_>, _: TextFormat) -> Outcome<String> {
        Ok(schema.references.iter().map(|(_, text)| *text).chain([schema.text]).collect::<Vec<_>>().join(";"))
    }
}

pub(super) fn reads(reader: &str, writer: &str) -> bool {
    reader.split(',').all(|field| field.ends_with('?') || writer.split(',').any(|written| written.trim_end_matches('?') == field))
}

pub(super) fn proposal(subject: &str, text: &str) -> Proposal {
    Proposal::new(subject, Schema::new(SchemaType::Avro, text))
}

pub(super) fn referencing(mut proposal: Proposal, subject: &str, version: i32) -> Proposal {
    proposal.schema.references.push(Reference { name: subject.to_owned(), subject: subject.to_owned(), version });
    proposal
}

/// A controller with one node that is always current.
#[derive(Default)]
pub(super) struct Registry(pub(super) World);

impl Registry {
    pub(super) fn image(&self) -> &SchemaImage {
        &self.0.image.schemas
    }

    pub(super) fn send(&mut self, request: SchemaRequest) -> SchemaResponse {
        let ControllerResponse::Schemas(response) = self.0.submit(&ControllerRequest::Schemas(request)) else { panic!("another answer") };
        response
    }

    fn decided(&mut self, request: SchemaRequest) -> Result<Changed, Code> {
        let SchemaResponse::Decided(outcome) = self.send(request) else { panic!("stale") };
        outcome.map_err(|error| error.code)
    }

    pub(super) fn change(&mut self, mut change: Change) -> Result<Changed, Code> {
        subject::tidy_change(&mut change).map_err(|error| error.code)?;
        self.decided(SchemaRequest::Change(change))
    }

    /// The id and the number.
    fn propose(&mut self, proposal: &Proposal) -> Result<(i32, i32), Code> {
        let version = match check::registration(self.image(), &Fields, proposal, 5).map_err(|error| error.code)? {
            Plan::Known(version) => version,
            Plan::New(new) => match self.decided(SchemaRequest::Register(new))? {
                Changed::Version(version) => version,
                other => panic!("{other:?}"),
            },
        };
        Ok((version.id, version.version))
    }

    fn add(&mut self, subject: &str, text: &str) -> Result<(i32, i32), Code> {
        self.propose(&proposal(subject, text))
    }

    fn lookup(&self, proposal: &Proposal, deleted: Deleted) -> Result<i32, Code> {
        check::lookup(self.image(), &Fields, proposal, deleted).map(|found| found.version).map_err(|error| error.code)
    }

    pub(super) fn delete(&mut self, subject: &str, version: Option<Version>, permanent: bool) -> Result<Vec<i32>, Code> {
        let subject = subject.to_owned();
        let change = match version {
            Some(version) => Change::DeleteVersion { subject, version, permanent },
            None => Change::DeleteSubject { subject, permanent },
        };
        let Changed::Deleted(numbers) = self.change(change)? else { panic!("another answer") };
        Ok(numbers)
    }

    pub(super) fn configure(&mut self, subject: Option<&str>, config: Config) -> Result<Changed, Code> {
        self.change(Change::SetConfig { subject: subject.map(str::to_owned), config })
    }

    fn set_mode(&mut self, subject: Option<&str>, mode: Mode, force: bool) -> Result<Changed, Code> {
        self.change(Change::SetMode { subject: subject.map(str::to_owned), mode, force })
    }

    pub(super) fn import(&mut self, version: SubjectVersion, validate_only: bool) -> Result<Imported, Code> {
        let checked = check::import(self.image(), &Fields, vec![version], validate_only).unwrap().remove(0);
        let (version, unparsed) = checked.map_err(|error| error.code)?;
        let Changed::Imported(mut outcomes) = self.decided(SchemaRequest::Import { versions: vec![version], validate_only })? else {
            panic!("another answer")
        };
        Ok(Imported { unparsed, ..outcomes.remove(0).map_err(|error| error.code)? })
    }

    fn versions(&self, subject: &str, deleted: Deleted) -> Result<Vec<i32>, Code> {
        read::versions(self.image(), subject, deleted).map_err(|error| error.code)
    }

    fn schema(&self, subject: &str, number: i32) -> Schema {
        self.image().describe(subject, number).unwrap().schema
    }

    /// The image as a snapshot brings it back.
    pub(super) fn reloaded(&self) -> SchemaImage {
        let records: Vec<_> = self.image().records().into_iter().map(MetadataRecord::Schema).collect();
        let mut image = SchemaImage::default();
        for record in decode_batch(&encode_batch(&records)).unwrap() {
            let MetadataRecord::Schema(record) = record else { panic!("{record:?}") };
            image.replay(&record);
        }
        image
    }
}

pub(super) fn foreign(subject: &str, version: i32, id: i32, text: &str) -> SubjectVersion {
    SubjectVersion { subject: subject.to_owned(), version, id, schema: Schema::new(SchemaType::Avro, text), ..SubjectVersion::default() }
}

fn with_metadata(mut proposal: Proposal, json: &str) -> Proposal {
    proposal.schema.metadata = Some(json.to_owned());
    proposal
}

const FIRST: Option<Version> = Some(Version::Number(1));

#[test]
fn one_schema_has_one_id_in_all_subjects_and_normalising_is_asked_for() {
    let mut registry = Registry::default();
    assert_eq!(registry.add("s", "a, b"), Ok((1, 1)));
    assert_eq!(registry.add("s", "a,b "), Ok((1, 1)));
    assert_eq!(registry.add("t", "a,b"), Ok((1, 1)));
    assert_eq!(registry.lookup(&proposal("s", "b,a"), Deleted::Hidden), Ok(1));
    assert_eq!(registry.propose(&Proposal { normalize: true, ..proposal("u", "b,a") }), Ok((1, 1)));
    assert_eq!(registry.add("s", "b,a"), Ok((2, 2)));
    assert_eq!(registry.lookup(&proposal("s", "a, b"), Deleted::Hidden), Ok(1), "the text as parsed goes first");
    assert_eq!(registry.lookup(&proposal("s", "c"), Deleted::Hidden), Err(Code::SchemaNotFound));
    assert_eq!(registry.lookup(&proposal("none", "c"), Deleted::Hidden), Err(Code::SubjectNotFound));
    assert_eq!([registry.add("s", "!"), registry.add("s", "")], [Err(Code::InvalidSchema); 2]);
}

#[test]
fn each_level_compares_with_its_versions_in_its_directions() {
    use Compatibility::*;
    // After `a` and `b`: reads only the latest; reads both; is read by the latest only; is read by both; is the latest with a new option.
    let candidates = ["b,x?", "x?", "b,c", "a,b", "a?,b"];
    let table = [
        (None, [true, true, true, true, true]),
        (Backward, [true, true, false, false, true]),
        (BackwardTransitive, [false, true, false, false, false]),
        (Forward, [true, false, true, true, true]),
        (ForwardTransitive, [false, false, false, true, true]),
        (Full, [true, false, false, false, true]),
        (FullTransitive, [false, false, false, false, false]),
    ];
    for (level, verdicts) in table {
        for (text, fits) in candidates.into_iter().zip(verdicts) {
            let mut registry = Registry::default();
            registry.configure(Option::None, Config::level(None)).unwrap();
            registry.add("s", "a").and_then(|_| registry.add("s", "b")).unwrap();
            registry.configure(Some("s"), Config::level(level)).unwrap();
            let reasons = check::test(registry.image(), &Fields, &proposal("s", text), Option::None).unwrap();
            assert_eq!(reasons.is_empty(), fits, "{level} {text}");
            assert_eq!(registry.add("s", text), if fits { Ok((3, 3)) } else { Err(Code::Incompatible) }, "{level} {text}");
        }
    }
}

#[test]
fn a_test_against_a_missing_version_fails_unless_it_is_the_latest() {
    let registry = Registry::default();
    let test = |against| check::test(registry.image(), &Fields, &proposal("s", "a"), against).map_err(|error| error.code);
    assert_eq!([test(None), test(Some(Version::Latest)), test(FIRST)], [Ok(vec![]), Ok(vec![]), Err(Code::VersionNotFound)]);
}

#[test]
fn a_hard_delete_follows_a_soft_one_and_retires_the_id() {
    let mut registry = Registry::default();
    registry.add("s", "a,b").and_then(|_| registry.add("s", "a")).unwrap();
    registry.configure(Some("s"), Config::level(Compatibility::None)).unwrap();
    assert_eq!(registry.delete("s", FIRST, true), Err(Code::VersionNotSoftDeleted));
    assert_eq!(registry.delete("s", None, true), Err(Code::SubjectNotSoftDeleted));
    assert_eq!(registry.delete("s", Some(Version::Number(3)), false), Err(Code::VersionNotFound));
    assert_eq!(registry.delete("s", Some(Version::Latest), false), Ok(vec![2]));
    assert_eq!(registry.delete("s", Some(Version::Number(2)), false), Err(Code::VersionSoftDeleted));
    let listed = [Deleted::Hidden, Deleted::Included, Deleted::Only].map(|deleted| registry.versions("s", deleted).unwrap());
    assert_eq!(listed, [vec![1], vec![1, 2], vec![2]]);
    assert!(read::by_id(registry.image(), 2, None, &|_| true).unwrap().is_deleted);
    assert_eq!(registry.lookup(&proposal("s", "a"), Deleted::Hidden), Err(Code::SchemaNotFound));
    assert_eq!(registry.lookup(&proposal("s", "a"), Deleted::Included), Ok(2));

    assert_eq!(registry.delete("s", None, false), Ok(vec![1]));
    assert_eq!(registry.delete("s", None, false), Err(Code::SubjectSoftDeleted));
    assert_eq!(registry.versions("s", Deleted::Hidden), Err(Code::SubjectNotFound));
    assert_eq!(read::config(registry.image(), Some("s"), false).unwrap_err().code, Code::ConfigNotSet);
    assert_eq!(registry.delete("s", None, true), Ok(vec![1, 2]));
    assert_eq!(registry.delete("s", None, true), Err(Code::SubjectNotFound));
    assert_eq!(read::by_id(registry.image(), 2, None, &|_| true).unwrap_err().code, Code::SchemaNotFound);
    assert_eq!(registry.add("s", "a"), Ok((3, 1)));
    assert_eq!(registry.import(foreign("t", 1, 1, "other"), false), Err(Code::NotPermitted));
    assert!(registry.import(foreign("t", 1, 1, "a, b"), false).is_ok(), "it may come back with its meaning");
}

#[test]
fn a_soft_deleted_schema_comes_back_with_its_id_and_a_new_number() {
    let mut registry = Registry::default();
    registry.add("s", "a,b").and_then(|_| registry.add("s", "a")).unwrap();
    registry.delete("s", None, false).unwrap();
    assert_eq!(registry.add("s", "a,b"), Ok((1, 3)));
    assert_eq!(registry.versions("s", Deleted::Included), Ok(vec![2, 3]));
}

#[test]
fn a_reference_needs_its_version_and_holds_it() {
    let mut registry = Registry::default();
    let user = referencing(proposal("user", "u"), "base", -1);
    assert_eq!(registry.propose(&user), Err(Code::InvalidSchema));
    registry.add("base", "b").unwrap();
    assert_eq!(registry.propose(&user), Ok((2, 1)));
    assert_eq!(registry.schema("user", 1).references[0].version, 1);
    assert_eq!(registry.add("plain", "u"), Ok((3, 1)), "references are part of the identity");
    registry.propose(&referencing(proposal("top", "t"), "user", 1)).unwrap();
    let top = registry.image().describe("top", 1).unwrap();
    assert_eq!(check::printed(registry.image(), &Fields, top, TextFormat::Resolved).unwrap().schema.text, "u;b;t");
    assert_eq!(read::referenced_by(registry.image(), "base", Version::Latest, &|_| true), Ok(vec![2]));

    assert_eq!([registry.delete("user", None, false), registry.delete("user", FIRST, false)], [const { Err(Code::ReferenceExists) }; 2]);
    registry.delete("top", None, false).and_then(|_| registry.delete("user", None, false)).unwrap();
    assert_eq!(read::referenced_by(registry.image(), "base", Version::Latest, &|_| true), Ok(vec![]));
    assert_eq!(registry.propose(&referencing(proposal("late", "l"), "user", 1)), Err(Code::InvalidSchema));
    assert_eq!(registry.delete("user", None, true), Err(Code::ReferenceExists));
    registry.delete("top", None, true).and_then(|_| registry.delete("user", None, true)).unwrap();
}

#[test]
fn versions_that_reference_each_other_are_deleted_together() {
    let mut registry = Registry::default();
    registry.add("s", "a").unwrap();
    let second = referencing(proposal("s", "a,b?"), "s", 1);
    registry.propose(&second).unwrap();
    assert_eq!(registry.delete("s", FIRST, false), Err(Code::ReferenceExists));
    registry.propose(&Proposal { subject: "t".into(), ..second }).unwrap();
    assert_eq!(registry.delete("s", None, false), Err(Code::ReferenceExists), "another subject has the id of the second");
    registry.delete("t", None, false).and_then(|_| registry.delete("t", None, true)).unwrap();
    assert_eq!([registry.delete("s", None, false), registry.delete("s", None, true)], [Ok(vec![1, 2]), Ok(vec![1, 2])]);
}

#[test]
fn modes_decide_who_chooses_ids() {
    let mut registry = Registry::default();
    let chosen = |id, version, text| Proposal { id: Some(id), version: Some(version), ..proposal("s", text) };
    registry.add("s", "a").unwrap();
    assert_eq!(registry.propose(&chosen(7, 5, "z")), Err(Code::NotPermitted));
    assert_eq!(registry.propose(&Proposal { version: Some(5), ..proposal("s", "a,b?") }), Err(Code::InvalidSchema));
    assert_eq!(registry.set_mode(None, Mode::Import, false), Err(Code::NotPermitted));
    registry.set_mode(Some("s"), Mode::Import, true).unwrap();
    assert_eq!(registry.add("s", "a,b?"), Err(Code::NotPermitted));
    assert_eq!([registry.propose(&chosen(7, 5, "z")), registry.propose(&chosen(7, 5, "z"))], [Ok((7, 5)); 2]);
    assert_eq!([registry.propose(&chosen(7, 6, "y")), registry.propose(&chosen(8, 5, "y"))], [Err(Code::NotPermitted); 2]);
    assert_eq!(registry.add("t", "y"), Ok((8, 1)));

    registry.set_mode(None, Mode::ReadOnly, false).unwrap();
    assert_eq!([registry.add("t", "y"), registry.add("t", "y,x?")], [Ok((8, 1)), Err(Code::NotPermitted)]);
    assert_eq!(registry.delete("t", None, false), Err(Code::NotPermitted));
    assert_eq!(registry.configure(Some("t"), Config::level(Compatibility::Full)), Err(Code::NotPermitted));
    registry.set_mode(Some("t"), Mode::ReadWrite, false).unwrap();
    assert_eq!(registry.add("t", "y,x?"), Ok((9, 2)));
    registry.set_mode(None, Mode::ReadOnlyOverride, false).unwrap();
    assert_eq!(registry.add("t", "y,w?"), Err(Code::NotPermitted));
    assert_eq!(registry.change(Change::DeleteMode { subject: Some("t".into()) }), Ok(Changed::Mode(Mode::ReadWrite)));
    assert_eq!(registry.change(Change::DeleteMode { subject: Some("t".into()) }), Err(Code::SubjectNotFound));
    assert_eq!(read::mode(registry.image(), Some("t"), false).unwrap_err().code, Code::ModeNotSet);
}

#[test]
fn metadata_and_rules_are_part_of_the_identity_and_are_inherited() {
    let mut registry = Registry::default();
    registry.add("s", "a").unwrap();
    let mut contract = with_metadata(proposal("s", ""), r#"{"tags":null,"properties":{"z":"1","owner":"kim"}}"#);
    contract.schema.rule_set = Some(r#"{"migrationRules":[],"domainRules":[{"name":"hide","type":"ENCRYPT","expr":null}]}"#.into());
    assert_eq!(registry.propose(&contract), Ok((2, 2)));
    let second = registry.schema("s", 2);
    assert_eq!(second.text, "a");
    assert_eq!(second.metadata.as_deref(), Some(r#"{"properties":{"owner":"kim","z":"1"}}"#));
    assert_eq!(second.rule_set.as_deref(), Some(r#"{"domainRules":[{"disabled":false,"name":"hide","type":"ENCRYPT"}]}"#));
    assert_ne!(registry.image().schema(1).unwrap().guid, registry.image().schema(2).unwrap().guid);

    assert_eq!(check::exact_version(registry.image(), &proposal("s", "a")), None);
    assert_eq!([registry.add("s", "a"), registry.add("s", "a,b?")], [Ok((2, 2)), Ok((3, 3))], "a plain serializer keeps the rules");
    assert_eq!(registry.schema("s", 3).rule_set, second.rule_set);
    assert_eq!(registry.propose(&with_metadata(proposal("s", "a,b?"), "{}")), Ok((4, 4)));
    let owned = read::with_metadata(registry.image(), "s", &[("owner".into(), "kim".into())], Deleted::Hidden);
    assert_eq!(owned.unwrap().version, 3);

    contract.schema.rule_set = Some(r#"{"domainRules":[{"name":"x"},{"name":"x"}]}"#.into());
    assert_eq!(registry.propose(&contract), Err(Code::InvalidRuleSet));
}

#[test]
fn settings_add_metadata_and_split_a_subject_into_groups() {
    let mut registry = Registry::default();
    let config = Config {
        compatibility_group: Some("major".into()),
        default_metadata: Some(r#"{"properties":{"major":"1","team":"a"}}"#.into()),
        override_metadata: Some(r#"{"properties":{"team":"b"}}"#.into()),
        ..Config::default()
    };
    registry.configure(Some("s"), config).unwrap();
    registry.add("s", "a").unwrap();
    assert_eq!(registry.schema("s", 1).metadata.as_deref(), Some(r#"{"properties":{"major":"1","team":"b"}}"#));
    assert_eq!(registry.lookup(&proposal("s", "a"), Deleted::Hidden), Ok(1));
    assert_eq!(registry.add("s", "b"), Err(Code::Incompatible));
    assert_eq!(registry.propose(&with_metadata(proposal("s", "b"), r#"{"properties":{"major":2}}"#)), Ok((2, 2)));
}

#[test]
fn the_version_property_counts_along_and_guards_against_a_lost_update() {
    let mut registry = Registry::default();
    let at = |version: i32, text| with_metadata(proposal("s", text), &format!(r#"{{"properties":{{"confluent:version":"{version}"}}}}"#));
    assert_eq!([registry.propose(&at(0, "a")), registry.propose(&at(0, "a")), registry.add("s", "a")], [Ok((1, 1)); 3]);
    assert_eq!(registry.propose(&at(3, "a,b?")), Err(Code::InvalidSchema));
    assert_eq!(registry.add("s", "a,b?"), Ok((2, 2)));
    assert_eq!(registry.schema("s", 2).metadata, at(2, "").schema.metadata);
    assert_eq!(registry.propose(&at(3, "a,b?")), Ok((3, 3)));
}

#[test]
fn an_import_keeps_everything_and_ends_with_a_jump() {
    let mut registry = Registry::default();
    let old = SubjectVersion { guid: Some(Guid([7; 16])), is_deleted: true, registered_ms: 9, ..foreign("s", 4, 40, "old!") };
    assert!(registry.import(old.clone(), true).unwrap().is_changed && registry.image().is_unused());
    assert_eq!(registry.import(old.clone(), false), Ok(Imported { is_changed: true, unparsed: Some("it shouts".into()) }));
    assert!(!registry.import(old.clone(), false).unwrap().is_changed);
    assert_eq!(registry.image().describe("s", 4), Some(old.clone()));
    assert_eq!(registry.lookup(&proposal("s", "old!"), Deleted::Included), Ok(4));
    for clash in [
        foreign("t", 1, 40, "new"),
        foreign("s", 4, 41, "new"),
        SubjectVersion { guid: old.guid, ..foreign("t", 1, 41, "new") },
        SubjectVersion { guid: Some(Guid([8; 16])), ..old },
    ] {
        assert_eq!(registry.import(clash, false), Err(Code::NotPermitted));
    }
    assert_eq!(registry.import(foreign(":.other:s", 1, 41, "a"), false), Err(Code::InvalidSubject));
    assert!(!registry.image().is_adopted());
    for _ in 0..2 {
        assert_eq!(registry.change(Change::EndImport { highest_id: 50, mode: None }), Ok(Changed::NextId(100_050)));
    }
    assert!(registry.image().is_adopted());
    assert_eq!(registry.add("t", "a"), Ok((100_050, 1)));
}

#[test]
fn a_clone_of_the_cluster_leaves_out_the_ids_of_its_original() {
    let mut registry = Registry::default();
    registry.add("s", "a").unwrap();
    registry.0.apply(&[MetadataRecord::ClusterId { id: "another".to_owned() }]);
    assert_eq!([registry.add("t", "b"), registry.add("u", "c")], [Ok((100_002, 1)), Ok((100_003, 1))]);
}

#[test]
fn a_full_registry_refuses_only_what_takes_more_room() {
    let mut registry = Registry::default();
    registry.add("s", "a").unwrap();
    registry.0.limits.schema_bytes_max = registry.image().used_bytes() + 40;
    assert_eq!(registry.add("t", "b"), Err(Code::NotPermitted));
    assert_eq!(registry.image().next_id(&registry.0.image.cluster_id), 2, "a refusal uses no id");
    let room = std::mem::take(&mut registry.0.limits.schema_bytes_max);
    registry.delete("s", None, false).and_then(|_| registry.delete("s", None, true)).unwrap();
    registry.0.limits.schema_bytes_max = room;
    assert_eq!(registry.add("t", "b"), Ok((2, 1)));
}

#[test]
fn pages_list_every_version_once() {
    let mut registry = Registry::default();
    let long = "x".repeat(100_000);
    for id in 0..12 {
        registry.import(foreign(["b", "a", "ab"][id as usize % 3], 1 + id / 3, id, &format!("{long}{id}")), false).unwrap();
    }
    let ids = |listing: Listing| {
        let mut all: Vec<SubjectVersion> = Vec::new();
        loop {
            let (mut pager, after) = (read::Pager::default(), all.last().map(SubjectVersion::key));
            for name in read::sorted_names(registry.image(), &listing.prefix, after.as_ref().map_or("", |after| &after.subject)) {
                pager.add(registry.image(), &name, &listing, after.as_ref());
            }
            assert!(pager.page.versions.len() <= 3);
            all.extend(pager.page.versions);
            if !pager.page.has_more {
                return all.iter().map(|version| version.id).collect::<Vec<_>>();
            }
        }
    };
    assert_eq!(ids(Listing::default()), [1, 4, 7, 10, 2, 5, 8, 11, 0, 3, 6, 9]);
    assert_eq!(ids(Listing { prefix: "a".into(), latest_only: true, ..Listing::default() }), [10, 11]);
}

#[test]
fn nothing_is_written_until_every_node_can_read_it() {
    let mut registry = Registry(World::cluster(3));
    registry.0.apply(&[MetadataRecord::FeatureLevel { name: FEATURE.to_owned(), level: 0 }]);
    assert_eq!(registry.add("s", "a"), Err(Code::Unavailable));
    assert_eq!(after_loss(&registry.0.image), []);
    let upgraded: Vec<_> = registry.0.image.brokers().map(|broker| (broker.id, broker.epoch)).collect();
    registry.0.submit(&ControllerRequest::FinishUpgrade { upgraded });
    assert_eq!(registry.add("s", "a"), Ok((1, 1)));
    let update = crate::api::FeatureUpdate { name: FEATURE.to_owned(), level: 0, direction: crate::api::UpgradeType::UnsafeDowngrade };
    assert!(crate::features::update_features(&registry.0.image, &[update], false, Default::default()).answer.is_err());
}
