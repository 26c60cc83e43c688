//! Decides changes of compatibility levels, of the other fields of `/config`, and of modes.

use coreline_metadata::schemas::SchemaRecord;
use coreline_registry::{Code, Config, Mode, Settings};

use super::{Draft, Outcome, check_writable, read, subject_not_found};

impl Draft<'_> {
    pub(super) fn set_config(&mut self, subject: Option<&str>, change: &Config) -> Outcome<Config> {
        check_writable(&self.image, subject)?;
        let before = self.image.settings(subject);
        let mut config = change.or(&before.config);
        config.alias.take_if(|alias| alias.is_empty());
        config.compatibility_group.take_if(|group| group.is_empty());
        self.replace_settings(Settings { config, ..before })?;
        Ok(change.clone())
    }

    pub(super) fn delete_config(&mut self, subject: Option<&str>) -> Outcome<Config> {
        let before = read::config(&self.image, subject, false).map_err(|_| subject_not_found(subject.unwrap_or_default()))?;
        check_writable(&self.image, subject)?;
        self.replace_settings(Settings { config: Config::default(), ..self.image.settings(subject) })?;
        Ok(before)
    }

    pub(super) fn set_mode(&mut self, subject: Option<&str>, mode: Mode, force: bool) -> Outcome<Mode> {
        if mode == Mode::Import && !force && self.image.mode(subject) != Mode::Import {
            let is_live = |subject: &str| self.image.live_versions(subject).next().is_some();
            if subject.map_or_else(|| self.image.subjects().any(|subject| is_live(subject)), is_live) {
                return Err(
                    Code::NotPermitted.because("Cannot import since found existing subjects. Set force=true to import all the same")
                );
            }
        }
        self.replace_settings(Settings { mode: Some(mode), ..self.image.settings(subject) })?;
        Ok(mode)
    }

    pub(super) fn delete_mode(&mut self, subject: Option<&str>) -> Outcome<Mode> {
        let before = self.image.settings(subject);
        let mode = match subject {
            Some(subject) => before.mode.ok_or_else(|| subject_not_found(subject))?,
            None => before.mode.unwrap_or_default(),
        };
        self.replace_settings(Settings { mode: None, ..before })?;
        Ok(mode)
    }

    pub(super) fn replace_settings(&mut self, settings: Settings) -> Outcome<()> {
        if settings.subject.is_none() && settings.mode.is_some() {
            self.adopt();
        }
        let before = self.image.settings(settings.subject.as_deref());
        if settings == before {
            return Ok(());
        }
        let is_new = settings.subject.is_some() && before.config.is_empty() && before.mode.is_none();
        let growth = settings.config.size_bytes().saturating_sub(before.config.size_bytes());
        let record = SchemaRecord::Settings(Box::new(settings));
        self.check_room(if is_new { record.size_bytes() } else { growth })?;
        self.write(record);
        Ok(())
    }

    pub(super) fn adopt(&mut self) {
        if !self.image.is_adopted() {
            self.write(SchemaRecord::Adopted);
        }
    }
}
