//! A bucket as a place. `object_store` signs the requests, follows the pages of a list, and repeats after a 5xx.

use std::error::Error as _;

use futures_util::TryStreamExt as _;
use futures_util::future::LocalBoxFuture;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutPayload};

use super::contract::{OBJECT_BYTES_MAX, Object, Place, in_time};
use super::s3_client::Bucket;
use crate::error::{BackupError, Result};

/// The first of these words in an error chooses its remedy.
const REMEDIES: [(&[&str], &str); 6] = [
    (&["NoSuchBucket"], "create the bucket, or correct its name"),
    (&["RequestTimeTooSkewed"], "set the clock of this host"),
    (&["Quota", "StorageFull", "Insufficient Storage"], "make room, or delete the oldest objects in backups/"),
    (&["redirect", "AuthorizationHeaderMalformed"], "set AWS_REGION to the region of the bucket"),
    (&["certificate"], "name the certificate of the server's authority in AWS_CA_BUNDLE"),
    (
        &["Forbidden", "Unauthorized", "/latest/api/token"],
        "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and their rights to list, get, put and delete",
    ),
];
const OTHER_REMEDY: &str = "check AWS_ENDPOINT_URL, the network, and that the store works and has room";
/// A proxy may answer with a whole page.
const ERROR_CHARS_MAX: usize = 400;

pub(super) struct S3 {
    store: PrefixStore<AmazonS3>,
    url: String,
}

impl S3 {
    pub fn new(bucket: &Bucket) -> Result<S3> {
        let client = bucket.client().map_err(|error| BackupError::Place(error.to_string()))?;
        Ok(S3 { store: PrefixStore::new(client, bucket.prefix.clone()), url: bucket.to_string() })
    }

    /// Makes a second attempt after a silence, so that one dead connection does not end a long backup.
    async fn ask<T>(&self, attempt: impl AsyncFn() -> Result<Result<T, Error>>) -> Result<T> {
        let answer = match attempt().await {
            Ok(answer) => answer,
            Err(_) => attempt().await?,
        };
        answer.map_err(|error| self.explained(&error))
    }

    fn explained(&self, error: &Error) -> BackupError {
        let mut text = error.to_string();
        let cause = std::iter::successors(error.source(), |&error| error.source()).last().map(ToString::to_string);
        text.extend(cause.filter(|cause| !text.contains(cause)).map(|cause| format!(": {cause}")));
        let remedy = REMEDIES.iter().find(|(words, _)| words.iter().any(|word| text.contains(word)));
        let remedy = remedy.map_or(OTHER_REMEDY, |(_, remedy)| remedy);
        // The rest of an answer may repeat the key id and the session token, and everybody can read the status.
        let text = match text.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')) {
            Some((code, _)) => format!("the store answers {code}"),
            None => text.split(['<', '\n']).next().unwrap_or_default().to_owned(),
        };
        BackupError::Place(format!("{}: {text:.ERROR_CHARS_MAX$}; {remedy}", self.url))
    }
}

impl Place for S3 {
    fn put<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<()>> {
        let length = bytes.len() as u64;
        let payload = PutPayload::from(bytes);
        Box::pin(self.ask(async move || {
            Ok(in_time(&self.url, length, self.store.put(&Path::from(path), payload.clone())).await?.map(drop))
        }))
    }

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<(Vec<u8>, u32)>>> {
        Box::pin(self.ask(async move || {
            let found = match in_time(&self.url, 0, self.store.get(&Path::from(path))).await? {
                Ok(found) => found,
                Err(Error::NotFound { .. }) => return Ok(Ok(None)),
                Err(error) => return Ok(Err(error)),
            };
            let version = version(&found.meta);
            if found.meta.size > OBJECT_BYTES_MAX {
                return Ok(Ok(Some((Vec::new(), version))));
            }
            Ok(in_time(&self.url, found.meta.size, found.bytes()).await?.map(|bytes| Some((bytes.into(), version))))
        }))
    }

    fn list<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, Result<Vec<Object>>> {
        Box::pin(self.ask(async move || {
            let mut listed = self.store.list(Some(&Path::from(folder)));
            let mut objects = Vec::new();
            loop {
                match in_time(&self.url, 0, listed.try_next()).await? {
                    Ok(Some(it)) => {
                        objects.push(Object { version: version(&it), bytes: it.size, path: it.location.into() })
                    }
                    end => return Ok(end.map(|_| objects)),
                }
            }
        }))
    }

    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self.ask(async move || match in_time(&self.url, 0, self.store.delete(&Path::from(path))).await? {
            Err(Error::NotFound { .. }) => Ok(Ok(())),
            answer => Ok(answer),
        }))
    }
}

/// Some servers quote the ETag only in one of their answers.
fn version(object: &ObjectMeta) -> u32 {
    crc32c::crc32c(object.e_tag.as_deref().unwrap_or_default().trim_matches('"').as_bytes())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn store(variables: &[(&str, &str)]) -> Result<S3> {
        let mut bucket = Bucket::parse("backups/shop/").unwrap();
        let usual =
            [("AWS_ENDPOINT_URL", "http://127.0.0.1:1"), ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
        bucket.variables = usual.iter().chain(variables).map(|(name, it)| (name.to_string(), it.to_string())).collect();
        S3::new(&bucket)
    }

    #[tokio::test(start_paused = true)]
    async fn each_call_to_a_silent_store_ends() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = store(&[("AWS_ENDPOINT_URL", &format!("http://{}", silent.local_addr().unwrap()))]).unwrap();
        let read = [store.get("a").await.err(), store.list("a").await.err()];
        for error in read.into_iter().chain([store.put("a", vec![1]).await.err(), store.delete("a").await.err()]) {
            assert!(error.unwrap().to_string().starts_with("s3://backups/shop has not answered for 20s: check"));
        }
    }

    #[test]
    fn a_malformed_variable_is_named_before_any_request() {
        assert!(store(&[("AWS_ACCESS_KEY_ID", "'a'\r\n"), ("AWS_REGION", "")]).is_ok());
        for wrong in [
            ("AWS_ENDPOINT_URL", "minio:9000"),
            ("AWS_ENDPOINT_URL", "http://minio:port"),
            ("AWS_ACCESS_KEY_ID", ""),
            ("AWS_SESSION_TOKEN", "a\nb"),
            ("AWS_REGION", "US East"),
            ("AWS_CA_BUNDLE", "/no/such/file"),
        ] {
            assert!(store(&[wrong]).err().unwrap().to_string().contains(wrong.0), "{wrong:?}");
        }
    }
}
