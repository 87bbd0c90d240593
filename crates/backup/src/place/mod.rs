//! The target of the backups: objects with paths, in a `folder` or on `s3`. `contract` says what both promise.
//!
//! `place/s3_client.rs` builds the S3 client, with its credentials, from the AWS environment variables.

mod address;
mod contract;
mod folder;
mod patience;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "s3")]
mod s3_client;

pub(crate) use address::Address;
pub(crate) use contract::{Between, Object, Place, UNFINISHED};
pub(crate) use patience::Patience;
