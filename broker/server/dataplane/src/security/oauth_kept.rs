//! `Kept`: the last keys of an identity provider, in the data directory, so that a broker can start while the provider is down. Blocks.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::oauth_keys::KeySet;
use super::oauth_source::Source;
use crate::config::Config;

/// The folder in the data directory.
pub const KEPT_KEYS_DIR: &str = "oauth-keys";

/// The file of one listener.
pub(super) struct Kept(PathBuf);

impl Kept {
    /// The name depends on address and issuer, so that the keys of one provider never count for another.
    pub(super) fn of(config: &Config, listener: &str) -> Kept {
        let own = config.of_listener(listener);
        let [url, issuer] = [&own.sasl_oauthbearer_jwks_endpoint_url, &own.sasl_oauthbearer_expected_issuer]
            .map(|text| text.as_deref().unwrap_or_default());
        let name = URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{listener} {url} {issuer}").as_bytes()));
        Kept(config.data_dir().join(KEPT_KEYS_DIR).join(format!("keys-{name}.json")))
    }

    pub(super) fn read(&self) -> Option<KeySet> {
        Source::File(self.0.clone()).read().ok().map(|(keys, _)| keys).filter(|keys| keys.count() > 0)
    }

    /// After a failure no keys are kept: the older ones may have been withdrawn.
    pub(super) fn replace(&self, text: &str) {
        if let Err(error) = self.write(text) {
            let _ = fs::remove_file(&self.0);
            tracing::warn!("cannot keep the OAUTHBEARER keys in {}, so the next start needs the provider: {error}", self.0.display());
        }
    }

    fn write(&self, text: &str) -> io::Result<()> {
        let (folder, new) = (self.0.parent().ok_or(io::ErrorKind::NotFound)?, self.0.with_extension("new"));
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let mut file = File::create(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_data()?;
        fs::rename(new, &self.0)?;
        File::open(folder)?.sync_all()
    }
}
