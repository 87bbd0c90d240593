//! A target as the user names it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use slimcluster::settings;

use super::folder::Folder;
use super::{Patience, Place};
#[cfg(feature = "s3")]
use super::{s3::S3, s3_client::Bucket};
use crate::error::Result;

const FORMS: &str = "give a folder or s3://BUCKET/PREFIX. AWS_ENDPOINT_URL names a server other than Amazon's";

#[derive(Clone)]
pub(crate) enum Address {
    Folder(PathBuf),
    #[cfg(feature = "s3")]
    S3(Bucket),
}

impl Address {
    /// An error is the remedy.
    pub fn parse(text: &str) -> Result<Address, String> {
        let text = settings::clean(text);
        let folder = |path: &str| Ok(Address::Folder(settings::path(path)?.components().collect()));
        let Some((scheme, rest)) = text.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) else {
            return if text.is_empty() { Err(FORMS.to_owned()) } else { folder(text) };
        };
        match (scheme.to_ascii_lowercase().as_str(), rest.strip_prefix("//")) {
            ("file", Some(path)) if path.starts_with('/') => folder(path),
            #[cfg(feature = "s3")]
            ("s3", Some(path)) => Bucket::parse(path).map(Address::S3),
            #[cfg(not(feature = "s3"))]
            ("s3", Some(_)) => Err("this build lacks S3: turn on the feature `s3` of slimcluster-backup".to_owned()),
            _ => Err(FORMS.to_owned()),
        }
    }

    /// Sends nothing yet.
    pub fn open(&self, patience: Patience) -> Result<Arc<dyn Place>> {
        Ok(match self {
            Address::Folder(path) => Arc::new(Folder::new(path, patience)),
            #[cfg(feature = "s3")]
            Address::S3(bucket) => Arc::new(S3::new(bucket, patience)?),
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Folder(path) => path.display().fmt(f),
            #[cfg(feature = "s3")]
            Address::S3(bucket) => bucket.fmt(f),
        }
    }
}
