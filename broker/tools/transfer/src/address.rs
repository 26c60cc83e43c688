//! `StoreAddress`: the directory or bucket that a command names, for backups and for tiered storage.

use coreline_reports::failure::Failure;
use coreline_tier::objects::Addressing;

/// A store as the user has named it.
#[derive(Clone, Debug)]
pub struct StoreAddress {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The S3 service, unless the environment names it.
    pub endpoint: Option<String>,
    /// Where the bucket's name goes, unless the endpoint decides.
    pub addressing: Option<Addressing>,
}

/// What an address leads to, with the path after its scheme.
pub(crate) enum Medium<'a> {
    Directory(&'a str),
    Bucket(&'a str),
}

impl StoreAddress {
    /// `noun` is what the command's help calls the store.
    pub(crate) fn medium(&self, noun: &str) -> Result<Medium<'_>, Failure> {
        match self.url.split_once("://") {
            Some(("s3", path)) => Ok(Medium::Bucket(path)),
            _ if self.endpoint.is_some() => Err(Failure::Usage(format!("--endpoint needs a {noun} of the form s3://BUCKET/PREFIX"))),
            Some(("file", path)) => Ok(Medium::Directory(path)),
            None if !self.url.starts_with("s3:") => Ok(Medium::Directory(&self.url)),
            _ => Err(Failure::Usage(format!("'{}' is neither a directory nor of the form s3://BUCKET/PREFIX", self.url))),
        }
    }
}
