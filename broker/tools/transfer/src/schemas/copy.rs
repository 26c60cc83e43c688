//! `RegistryCopy`: writes a plan into this cluster's registry, for an import, a migration and a restore.
//!
//! It keeps no state between commands. The target's IMPORT mode says that a copy has begun, and each step can be repeated.

use coreline_client::Cluster;
use coreline_client::schemas::SchemaError;
use coreline_registry::{Code, Mode, SchemaId, Settings, Status};
use coreline_reports::pattern::Pattern;
use coreline_reports::schema::contents::{Contents, Problem};
use coreline_text::visible::{harmless, quoted};

use super::plan::{Plan, version_name};

/// Most problems that are printed.
const SHOWN_MAX: usize = 50;

/// A copy into the registry of one cluster.
pub struct RegistryCopy<'a> {
    /// What is left to do, and what cannot be copied.
    pub plan: Plan,
    /// The target before the copy.
    status: Status,
    skips: &'a [Pattern],
    /// The versions that the parser refuses, and that are stored all the same.
    pub unparsed: Vec<Problem>,
}

impl<'a> RegistryCopy<'a> {
    /// Compares the source with the target. Changes nothing.
    pub fn prepare(cluster: &mut Cluster, source: &Contents, skips: &'a [Pattern]) -> Result<RegistryCopy<'a>, SchemaError> {
        let target = cluster.schemas().dump()?;
        let plan = Plan::new(source, &target, &|name| skips.iter().any(|skip| skip.fits(name)));
        Ok(RegistryCopy { plan, status: target.status, skips, unparsed: Vec::new() })
    }

    /// Drops the versions from the plan that the target has already in another spelling, or would refuse. Changes nothing.
    pub fn validate(&mut self, cluster: &mut Cluster) -> Result<(), SchemaError> {
        self.send(cluster, true)
    }

    /// Stores the versions and the settings. No subject gets its mode yet, since that would override IMPORT.
    pub fn write(&mut self, cluster: &mut Cluster) -> Result<(), SchemaError> {
        if self.status.mode.is_read_only() && (self.plan.is_takeover || !self.is_done()) {
            let why = format!("the registry is {}; change that with `coreline schema mode --set READWRITE`", self.status.mode);
            return Err(Code::NotPermitted.because(why).into());
        }
        if self.plan.is_takeover {
            if self.status.mode != Mode::Import {
                cluster.schemas().set_mode(None, Mode::Import, true)?;
            }
        } else if self.status.next_id <= self.plan.highest_id {
            // The registry goes on serving, so it must be past the source's ids before they come.
            self.status.next_id = cluster.schemas().end_import(self.plan.highest_id, None)?;
        }
        self.send(cluster, false)?;
        let mut settings = self.plan.settings.clone();
        for one in settings.iter_mut().filter(|_| self.plan.is_takeover) {
            one.mode = one.subject.is_none().then_some(Mode::Import);
        }
        cluster.schemas().import_settings(&settings)
    }

    /// Ends a takeover with this global mode. Returns the id of the next new schema.
    pub fn end(&self, cluster: &mut Cluster, mode: Mode) -> Result<SchemaId, SchemaError> {
        if !self.plan.is_takeover {
            return Ok(self.status.next_id);
        }
        let with_modes: Vec<Settings> =
            self.plan.settings.iter().filter(|one| one.subject.is_some() && one.mode.is_some()).cloned().collect();
        if !with_modes.is_empty() {
            cluster.schemas().end_import(self.plan.highest_id, None)?;
            cluster.schemas().import_settings(&with_modes)?;
        }
        cluster.schemas().end_import(self.plan.highest_id, Some(mode))
    }

    /// Whether the target has everything that the plan would give it.
    pub fn is_done(&self) -> bool {
        self.plan.versions.is_empty() && self.plan.settings.is_empty()
    }

    /// A sentence for each version and each setting that the target lacks, and for each problem.
    pub fn differences(&self) -> Vec<String> {
        let versions = self.plan.versions.iter().map(|one| format!("{} is missing or differs", version_name(&one.subject, one.version)));
        let settings = self.plan.settings.iter().map(|one| format!("settings:{} differ", one.subject.as_deref().unwrap_or_default()));
        versions.chain(settings).chain(self.plan.problems.iter().map(|problem| format!("{}: {}", problem.name, problem.why))).collect()
    }

    /// What the operator should know. `option` is the one that skips a problem.
    pub fn remarks(&self, option: &str) -> Vec<String> {
        let mut remarks = Vec::new();
        let mut add = |mut sentences: Vec<String>| {
            let more = sentences.len().saturating_sub(SHOWN_MAX);
            sentences.truncate(SHOWN_MAX);
            remarks.extend(sentences.iter().map(|sentence| harmless(sentence)).chain((more > 0).then(|| format!("and {more} more"))));
        };
        add(self.plan.kept.iter().map(|what| format!("left as it is, because the registry is in use: {what}")).collect());
        add(self.unparsed.iter().map(|one| format!("warning: {} is stored, but cannot be parsed: {}", one.name, one.why)).collect());
        add(self.plan.skipped.iter().map(|one| format!("skipped {}: {}", one.name, one.why)).collect());
        let obstacle = |one: &Problem| format!("cannot copy {}: {} ({option} {})", one.name, one.why, quoted(&one.name));
        add(self.plan.problems.iter().map(obstacle).collect());
        remarks
    }

    fn send(&mut self, cluster: &mut Cluster, validate_only: bool) -> Result<(), SchemaError> {
        let outcomes = cluster.schemas().import(&self.plan.versions, validate_only)?;
        for (version, outcome) in std::mem::take(&mut self.plan.versions).into_iter().zip(outcomes) {
            let name = version_name(&version.subject, version.version);
            match outcome {
                Ok(imported) if imported.is_changed => {
                    // A validation lacks the references that earlier parts would have stored.
                    let is_certain = !validate_only || version.schema.references.is_empty();
                    let unparsed = imported.unparsed.filter(|_| is_certain && !self.unparsed.iter().any(|known| known.name == name));
                    self.unparsed.extend(unparsed.map(|why| Problem { name, why }));
                    self.plan.versions.push(version);
                }
                Ok(_) => {}
                Err(error) if matches!(error.code, Code::Unavailable | Code::Internal | Code::Forbidden) => return Err(error.into()),
                Err(error) => self.plan.refuse(Problem { name, why: error.message }, &|name| self.skips.iter().any(|skip| skip.fits(name))),
            }
        }
        Ok(())
    }
}
