//! `Contents`: all that a registry has, and its JSON in exports and backups.
//!
//! Versions and settings have the fields of Confluent's REST API, which are also those of the records of a `_schemas` topic.

use coreline_registry::{Config, Guid, Reference, Schema, SchemaId, Settings, SubjectVersion};
use serde_json::{Value, json};

use crate::client::schemas::Dump;

pub(super) const FORMAT: &str = "coreline-schemas";
const FORMAT_VERSION: u64 = 1;

/// All that a registry has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Also the soft-deleted ones.
    pub versions: Vec<SubjectVersion>,
    /// Those of the registry and of its subjects.
    pub settings: Vec<Settings>,
    /// The highest id that the registry has given out or reserved, as far as it tells; else 0.
    pub highest_id: SchemaId,
    /// What could not be read.
    pub problems: Vec<Problem>,
}

/// Something of a source that cannot be copied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Problem {
    /// By which the operator can skip it.
    pub name: String,
    /// The reason.
    pub why: String,
}

impl Contents {
    /// The contents of a cluster's own registry.
    pub fn of(dump: Dump) -> Contents {
        // After a jump the next id lies far above the highest, and the registry may give it out after this copy was made.
        let highest_id = if dump.status.highest_id > 0 { dump.status.highest_id.max(dump.status.next_id - 1) } else { 0 };
        Contents { versions: dump.versions, settings: dump.settings, highest_id, problems: Vec::new() }
    }

    /// Whether the registry was never used.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.highest_id == 0 && self.settings.iter().all(|one| one.config.is_empty() && one.mode.is_none())
    }

    /// As an export holds it.
    pub fn to_json(&self) -> Value {
        json!({
            "format": FORMAT,
            "formatVersion": FORMAT_VERSION,
            "highestId": self.highest_id,
            "settings": Vec::from_iter(self.settings.iter().map(settings_json)),
            "versions": Vec::from_iter(self.versions.iter().map(version_json)),
        })
    }

    /// Also takes the answer to `GET /schemas`.
    pub fn from_json(json: &Value) -> Result<Contents, String> {
        if !json.is_array() && json["format"] != FORMAT {
            return Err("it is neither an export nor an array of versions".into());
        }
        if json["formatVersion"].as_u64().is_some_and(|version| version > FORMAT_VERSION) {
            return Err(format!("it has format version {}, which only a newer release can read", json["formatVersion"]));
        }
        let mut contents = Contents { highest_id: number(json, "highestId").unwrap_or(0), ..Contents::default() };
        for (index, entry) in json.as_array().or(json["versions"].as_array()).ok_or("it has no \"versions\"")?.iter().enumerate() {
            match version(entry) {
                Ok(version) => contents.versions.push(version),
                Err(why) => contents.problems.push(Problem { name: format!("entry:{index}"), why }),
            }
        }
        for entry in json["settings"].as_array().into_iter().flatten() {
            contents.add_settings(entry["subject"].as_str(), entry, entry);
        }
        Ok(contents)
    }

    /// Takes the answers to `GET /config` and `GET /mode`, of which either may be null.
    pub fn add_settings(&mut self, subject: Option<&str>, config: &Value, mode: &Value) {
        let mut refuse = |why: String| self.problems.push(Problem { name: format!("settings:{}", subject.unwrap_or_default()), why });
        // Clients run these rules, so dropping one without a word could switch off encryption.
        for key in ["defaultRuleSet", "overrideRuleSet"].into_iter().filter(|key| object(config, key).is_some()) {
            refuse(format!("{key} is not supported, so new versions will lack its rules"));
        }
        let level = config["compatibilityLevel"].as_str().or(config["compatibility"].as_str());
        let settings = Settings {
            subject: subject.map(str::to_owned),
            config: Config {
                compatibility: level.and_then(|name| name.parse().map_err(|_| refuse(format!("there is no level {name}"))).ok()),
                normalize: config["normalize"].as_bool(),
                alias: config["alias"].as_str().filter(|alias| !alias.is_empty()).map(str::to_owned),
                compatibility_group: config["compatibilityGroup"].as_str().filter(|group| !group.is_empty()).map(str::to_owned),
                default_metadata: object(config, "defaultMetadata"),
                override_metadata: object(config, "overrideMetadata"),
            },
            mode: mode["mode"].as_str().and_then(|name| name.parse().map_err(|_| refuse(format!("there is no mode {name}"))).ok()),
        };
        if !settings.config.is_empty() || settings.mode.is_some() {
            self.settings.push(settings);
        }
    }
}

pub(super) fn schema(json: &Value) -> Result<Schema, String> {
    let references = match &json["references"] {
        Value::Null => &[][..],
        listed => listed.as_array().ok_or("\"references\" is no array")?,
    };
    let reference =
        |json| Ok::<_, String>(Reference { name: text(json, "name")?, subject: text(json, "subject")?, version: number(json, "version")? });
    Ok(Schema {
        schema_type: json["schemaType"].as_str().unwrap_or("AVRO").parse().map_err(|error| format!("{error}"))?,
        text: text(json, "schema")?,
        references: references.iter().map(reference).collect::<Result<_, _>>()?,
        metadata: object(json, "metadata"),
        rule_set: object(json, "ruleSet"),
    })
}

/// Reads a version.
pub fn version(json: &Value) -> Result<SubjectVersion, String> {
    let guid = json["guid"].as_str().map(|text| text.parse::<Guid>().map_err(|_| format!("{text} is no GUID")));
    Ok(SubjectVersion {
        subject: text(json, "subject")?,
        version: number(json, "version")?,
        id: number(json, "id")?,
        guid: guid.transpose()?,
        is_deleted: json["deleted"] == true,
        registered_ms: json["ts"].as_i64().unwrap_or(0),
        schema: schema(json)?,
    })
}

/// Writes a version, without the fields that are null.
pub fn version_json(version: &SubjectVersion) -> Value {
    let Schema { schema_type, text, references, metadata, rule_set } = &version.schema;
    without_nulls(json!({
        "subject": version.subject,
        "version": version.version,
        "id": version.id,
        "guid": version.guid.map(|guid| guid.to_string()),
        "deleted": version.is_deleted,
        "ts": Some(version.registered_ms).filter(|time| *time != 0),
        "schemaType": schema_type.name(),
        "schema": text,
        "references": Some(references).filter(|references| !references.is_empty()),
        "metadata": embedded(metadata),
        "ruleSet": embedded(rule_set),
    }))
}

fn settings_json(Settings { subject, config, mode }: &Settings) -> Value {
    without_nulls(json!({
        "subject": subject,
        "compatibilityLevel": config.compatibility.map(|level| level.name()),
        "normalize": config.normalize,
        "alias": config.alias,
        "compatibilityGroup": config.compatibility_group,
        "defaultMetadata": embedded(&config.default_metadata),
        "overrideMetadata": embedded(&config.override_metadata),
        "mode": mode.map(|mode| mode.name()),
    }))
}

fn text(json: &Value, key: &str) -> Result<String, String> {
    json[key].as_str().map(str::to_owned).ok_or_else(|| format!("\"{key}\" is missing or no string"))
}

/// Reads a field with a 32-bit integer.
pub fn number(json: &Value, key: &str) -> Result<i32, String> {
    json[key].as_i64().and_then(|number| i32::try_from(number).ok()).ok_or_else(|| format!("\"{key}\" is missing or no 32-bit integer"))
}

/// As text, spelled as the node stores it.
fn object(json: &Value, key: &str) -> Option<String> {
    Some(without_nulls(json[key].clone())).filter(Value::is_object).map(|object| object.to_string())
}

fn embedded(text: &Option<String>) -> Option<Value> {
    serde_json::from_str(text.as_deref()?).ok()
}

fn without_nulls(json: Value) -> Value {
    match json {
        Value::Object(members) => Value::Object(
            members.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key, without_nulls(value))).collect(),
        ),
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        other => other,
    }
}
