//! Storage for the backup target: a minimal object store with put, get, list and delete, in a folder or on S3.
//!
//! This module moves bytes only. Encryption and the meaning of the objects belong to `repository`.
//!
//! Reading order: `contract` (the trait and its guarantees), `address` (parses `SLIMCLUSTER_BACKUP`), `retry`,
//! `folder`, `s3`, `s3_client` (builds the S3 client, with its credentials, from the AWS environment variables),
//! `s3_listing`.

mod address;
mod contract;
mod folder;
mod retry;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "s3")]
mod s3_client;
#[cfg(feature = "s3")]
mod s3_listing;

pub(crate) use address::TargetAddress;
pub(crate) use contract::{NameRange, Object, TEMPORARY_SUFFIX, TargetStore};
pub(crate) use retry::RetryPolicy;
