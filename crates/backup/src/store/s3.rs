//! An S3 bucket as a backup target.
//!
//! The crate `object_store` signs the requests, follows the pages of a list, and retries after a 5xx. This file adds
//! timeouts, longer retries for tools, and error messages that name a remedy and hide the credentials.

use std::error::Error as _;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::TryStreamExt as _;
use futures_util::future::LocalBoxFuture;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutPayload};
use tokio::time::Instant;

use super::contract::{NameRange, OBJECT_BYTES_MAX, Object, TargetStore, with_timeout};
use super::retry::RetryPolicy;
use super::s3_client::Bucket;
use crate::error::{BackupError, Result};

/// Words in an error, each with its remedy. The first row that matches wins.
const REMEDIES: [(&[&str], &str); 7] = [
    (
        &["ExpiredToken", "InvalidToken", "TokenRefreshRequired"],
        "renew AWS_SESSION_TOKEN with its keys, and restart. The role of a pod or a machine renews itself",
    ),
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
/// An error with one of these words means that the server requires a checksum for each write.
const CHECKSUMS: [&str; 3] = ["content-md5", "contentmd5", "x-amz-checksum"];
/// The remedies if no row of [`REMEDIES`] matches: for an error response of S3, and for any other failure.
const REMEDY_OF_ANSWER: &str = "check the settings of the bucket, and that the store works and has room";
const OTHER_REMEDY: &str = "check AWS_ENDPOINT_URL, the network, and that the store works and has room";
/// Error texts are cut to this length, because a proxy may answer with a whole HTML page.
const ERROR_CHARS_MAX: usize = 400;

pub(super) struct S3 {
    store: PrefixStore<AmazonS3>,
    /// A second client, which adds a checksum to each write. A bucket with Object Lock requires that, and some other
    /// servers refuse it.
    with_checksums: PrefixStore<AmazonS3>,
    needs_checksums: AtomicBool,
    retry_policy: RetryPolicy,
    /// Whether any request has succeeded. Before that, a network error more likely means a wrong address than an
    /// outage, so the retry policy does not apply to it.
    has_answered: AtomicBool,
    url: String,
    /// The credentials, to hide them in errors. A response may repeat them, and everybody can read the status.
    secrets: Vec<String>,
}

impl S3 {
    pub fn new(bucket: &Bucket, retry_policy: RetryPolicy) -> Result<S3> {
        let clients = bucket.clients().map_err(|error| BackupError::Place(error.to_string()))?;
        let [store, with_checksums] = clients.map(|client| PrefixStore::new(client, bucket.prefix.clone()));
        let (needs_checksums, has_answered) = Default::default();
        Ok(S3 {
            store,
            with_checksums,
            needs_checksums,
            retry_policy,
            has_answered,
            url: bucket.to_string(),
            secrets: bucket.secrets(),
        })
    }

    /// Writes without a checksum, until the server has demanded one.
    async fn write(&self, path: &Path, payload: &PutPayload) -> Result<(), Error> {
        if !self.needs_checksums.load(Ordering::Relaxed) {
            match self.store.put(path, payload.clone()).await {
                Err(error) if CHECKSUMS.iter().any(|word| error.to_string().to_lowercase().contains(word)) => {}
                result => return result.map(drop),
            }
        }
        self.with_checksums.put(path, payload.clone()).await?;
        self.needs_checksums.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether a listing proves that the object is missing. Ceph answers a read of such an object with 403, if the
    /// right to list is limited to a prefix.
    async fn is_unlisted(&self, path: &str) -> Result<bool> {
        let folder = path.rsplit_once('/').map(|(folder, _)| Path::from(folder));
        // The listing begins after this path, which sorts just before the object.
        let before = Path::from(path.get(..path.len().saturating_sub(1)).unwrap_or_default());
        let (mut listed, path) = (self.store.list_with_offset(folder.as_ref(), &before), Path::from(path));
        loop {
            match with_timeout(&self.url, 0, listed.try_next()).await? {
                Ok(Some(object)) if object.location < path => {}
                Ok(next) => return Ok(next.is_none_or(|object| object.location != path)),
                Err(_) => return Ok(false),
            }
        }
    }

    /// Runs `attempt`, and retries transient failures as the policy allows. The outer error of `attempt` is a timeout,
    /// and the inner one comes from the client.
    async fn with_retries<T>(&self, attempt: impl AsyncFn() -> Result<Result<T, Error>>) -> Result<T> {
        let mut down_since = None;
        loop {
            // Retry a timeout once under every policy, so that one dead connection does not end a long backup.
            let answer = match attempt().await {
                Err(_) => attempt().await,
                Ok(Err(error)) if is_request_timeout(&error) => attempt().await,
                answer => answer,
            };
            // `None` for an error without an HTTP status: a timeout or a network error.
            let (is_temporary, error) = match answer {
                Ok(Ok(value)) => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    return Ok(value);
                }
                Ok(Err(error)) => (is_transient(&error), self.with_remedy(&error)),
                Err(timeout) => (None, timeout),
            };
            let may_retry = is_temporary.unwrap_or(self.has_answered.load(Ordering::Relaxed));
            if !may_retry {
                return Err(error);
            }
            self.retry_policy.wait_before_retry(*down_since.get_or_insert_with(Instant::now), error).await?;
        }
    }

    /// Shortens the client's error to the code and message of S3's XML response, hides the credentials, and adds a
    /// remedy.
    fn with_remedy(&self, error: &Error) -> BackupError {
        let mut text = error.to_string();
        // The client's message may omit the innermost cause, such as a refused connection. Append it.
        let cause = std::iter::successors(error.source(), |&error| error.source()).last().map(ToString::to_string);
        text.extend(cause.filter(|cause| !text.contains(cause)).map(|cause| format!(": {cause}")));
        let remedy = REMEDIES.iter().find(|(words, _)| words.iter().any(|word| text.contains(word)));
        let field = |tag| text.split_once(tag).and_then(|(_, rest)| rest.split('<').next());
        let (text, other_remedy) = match (field("<Code>"), field("<Message>")) {
            (Some(code), Some(reason)) => (format!("the store answers {code}: {reason}"), REMEDY_OF_ANSWER),
            (Some(code), None) => (format!("the store answers {code}"), REMEDY_OF_ANSWER),
            _ => (text.split(['<', '\n']).next().unwrap_or_default().to_owned(), OTHER_REMEDY),
        };
        let remedy = remedy.map_or(other_remedy, |(_, remedy)| remedy);
        let text = self.secrets.iter().fold(text, |text, secret| text.replace(secret, "(hidden)"));
        let text = text.replace(char::is_control, " ");
        BackupError::Place(format!("{}: {text:.ERROR_CHARS_MAX$}; {remedy}", self.url))
    }
}

impl TargetStore for S3 {
    fn put<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<()>> {
        // For a new object, the store's refusal is an error like any other.
        Box::pin(async move { self.replace(path, bytes).await?.map_or(Ok(()), Err) })
    }

    fn replace<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<Option<BackupError>>> {
        let length = bytes.len() as u64;
        let payload = PutPayload::from(bytes);
        Box::pin(self.with_retries(async move || {
            match with_timeout(&self.url, length, self.write(&Path::from(path), &payload)).await? {
                // The store works, but refuses this write. The trait returns that as a value.
                Err(error) if is_transient(&error) == Some(false) => Ok(Ok(Some(self.with_remedy(&error)))),
                answer => Ok(answer.map(|()| None)),
            }
        }))
    }

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<(Vec<u8>, u32)>>> {
        Box::pin(self.with_retries(async move || {
            let found = match with_timeout(&self.url, 0, self.store.get(&Path::from(path))).await? {
                Ok(found) => found,
                Err(Error::NotFound { .. }) => return Ok(Ok(None)),
                Err(error) if status_of(&error) == Some(403) && self.is_unlisted(path).await? => return Ok(Ok(None)),
                Err(error) => return Ok(Err(error)),
            };
            let version = version(&found.meta);
            // This crate writes no such object. It reads as empty, so that the caller reports it as damaged.
            if found.meta.size > OBJECT_BYTES_MAX {
                return Ok(Ok(Some((Vec::new(), version))));
            }
            Ok(with_timeout(&self.url, found.meta.size, found.bytes())
                .await?
                .map(|bytes| Some((bytes.into(), version))))
        }))
    }

    fn scan<'a>(
        &'a self,
        folder: &'a str,
        names: &'a NameRange,
        visit: &'a dyn Fn(Object),
    ) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self.with_retries(async move || {
            let path_of = |name: &String| Path::from(format!("{folder}/{name}"));
            let mut listed = match &names.after {
                None => self.store.list(Some(&Path::from(folder))),
                Some(after) => self.store.list_with_offset(Some(&Path::from(folder)), &path_of(after)),
            };
            let end = names.before.as_ref().map(path_of);
            loop {
                match with_timeout(&self.url, 0, listed.try_next()).await? {
                    // S3 lists in the order of the paths.
                    Ok(Some(it)) if end.as_ref().is_some_and(|end| it.location >= *end) => return Ok(Ok(())),
                    Ok(Some(it)) => visit(Object { version: version(&it), bytes: it.size, path: it.location.into() }),
                    end => return Ok(end.map(drop)),
                }
            }
        }))
    }

    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self.with_retries(async move || {
            match with_timeout(&self.url, 0, self.store.delete(&Path::from(path))).await? {
                Err(Error::NotFound { .. }) => Ok(Ok(())),
                answer => Ok(answer),
            }
        }))
    }
}

/// The HTTP status of an error. For most errors, the client exposes it only in the message.
fn status_of(error: &Error) -> Option<u16> {
    error.to_string().split_once("status code: ")?.1.get(..3)?.parse().ok()
}

/// `None` for an error without an HTTP status.
fn is_transient(error: &Error) -> Option<bool> {
    Some(matches!(status_of(error)?, 408 | 429 | 500 | 502..=504) || is_request_timeout(error))
}

/// S3 answers an upload that has stalled with this code, and the status 400.
fn is_request_timeout(error: &Error) -> bool {
    error.to_string().contains("<Code>RequestTimeout</Code>")
}

/// A checksum of the ETag, which shows that an object has changed. The quotes are removed, because some servers send
/// them in a list but not for a single object, or the reverse.
fn version(object: &ObjectMeta) -> u32 {
    crc32c::crc32c(object.e_tag.as_deref().unwrap_or_default().trim_matches('"').as_bytes())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    fn store(variables: &[(&str, &str)]) -> Result<S3> {
        let mut bucket = Bucket::parse("backups/shop/").unwrap();
        let usual =
            [("AWS_ENDPOINT_URL", "http://127.0.0.1:1"), ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
        bucket.variables = usual.iter().chain(variables).map(|(name, it)| (name.to_string(), it.to_string())).collect();
        S3::new(&bucket, RetryPolicy::default())
    }

    #[tokio::test(start_paused = true)]
    async fn each_call_to_a_silent_store_ends() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = store(&[("AWS_ENDPOINT_URL", &format!("http://{}", silent.local_addr().unwrap()))]).unwrap();
        let read = [store.get("a").await.err(), store.scan("a", &NameRange::ALL, &drop).await.err()];
        for error in read.into_iter().chain([store.put("a", vec![1]).await.err(), store.delete("a").await.err()]) {
            assert!(error.unwrap().to_string().starts_with("s3://backups/shop has not answered for 20s: check"));
        }
    }

    /// Refuses each request whose head lacks `needed`. Returns its URL, and the heads.
    fn server(needed: &'static str, reason: &'static str) -> (String, Receiver<String>) {
        server_with(move |head| {
            let body = format!("<Error><Code>InvalidRequest</Code><Message>{reason}</Message><Id>7</Id></Error>");
            (if head.contains(needed) { 200 } else { 400 }, body)
        })
    }

    /// `answer` gives the status and the body for the head of a request.
    fn server_with(mut answer: impl FnMut(&str) -> (u16, String) + Send + 'static) -> (String, Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, heads) = channel();
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let lines = BufReader::new(&client).lines().map(Result::unwrap);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let (status, body) = answer(&head);
                sender.send(head).unwrap();
                let answer = format!("HTTP/1.1 {status} X\r\netag: 1\r\nconnection: close\r\n\r\n{body}");
                client.write_all(answer.as_bytes()).unwrap();
            }
        });
        (url, heads)
    }

    #[tokio::test]
    async fn a_denied_object_is_missing_only_if_a_listing_lacks_it() {
        let object = "<Key>shop/log/b</Key><Size>1</Size><LastModified>2027-01-01T00:00:00Z</LastModified>";
        let (url, _heads) = server_with(move |head| match head.contains("prefix=shop%2Flog") {
            true => (200, format!("<ListBucketResult><Contents>{object}</Contents></ListBucketResult>")),
            false => (403, "<Error><Code>AccessDenied</Code></Error>".to_owned()),
        });
        let store = store(&[("AWS_ENDPOINT_URL", &url)]).unwrap();
        assert_eq!([store.get("log/a").await, store.get("log/c").await], [Ok(None), Ok(None)]);
        for path in ["log/b", "unlistable/a"] {
            assert!(store.get(path).await.unwrap_err().to_string().contains("AccessDenied"), "{path}");
        }
    }

    #[tokio::test]
    async fn an_upload_that_the_store_has_timed_out_is_repeated() {
        let mut statuses = [400, 200].into_iter().cycle();
        let body = "<Error><Code>RequestTimeout</Code></Error>";
        let (url, heads) = server_with(move |_| (statuses.next().unwrap(), body.to_owned()));
        assert_eq!(store(&[("AWS_ENDPOINT_URL", &url)]).unwrap().put("a", Vec::new()).await, Ok(()));
        assert_eq!(heads.try_iter().count(), 2);
    }

    #[tokio::test]
    async fn a_bucket_with_object_lock_gets_checksums_after_its_first_refusal() {
        let (url, heads) = server("x-amz-checksum-sha256", "Content-MD5 OR x-amz-checksum- HTTP header is required");
        let store = store(&[("AWS_ENDPOINT_URL", &url)]).unwrap();
        assert_eq!([store.put("a", Vec::new()).await, store.put("b", Vec::new()).await], [Ok(()), Ok(())]);
        assert_eq!(heads.try_iter().count(), 3);
    }

    #[tokio::test]
    async fn a_proxy_carries_the_request_and_an_error_keeps_the_reason_without_credentials() {
        let (url, heads) = server("?", "AKIAEXAMPLE must use KMS");
        let store = store(&[("AWS_PROXY_URL", &url), ("AWS_ACCESS_KEY_ID", "AKIAEXAMPLE")]).unwrap();
        let error = store.put("a", Vec::new()).await.unwrap_err().to_string();
        assert!(error.contains("InvalidRequest: (hidden) must use KMS; check the settings of the bucket"), "{error}");
        assert!(heads.recv().unwrap().starts_with("PUT http://127.0.0.1:1/backups/shop/a "));
    }

    #[tokio::test]
    async fn a_tool_does_not_wait_after_a_refusal_and_names_an_expired_token() {
        let (url, heads) = server("?", "ExpiredToken");
        let store = S3 { retry_policy: RetryPolicy::for_tools(), ..store(&[("AWS_ENDPOINT_URL", &url)]).unwrap() };
        let refusal = store.replace("a", Vec::new()).await.unwrap().unwrap().to_string();
        assert!(refusal.contains("renew AWS_SESSION_TOKEN"), "{refusal}");
        store.get("a").await.unwrap_err();
        assert_eq!(heads.try_iter().count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tool_waits_five_minutes_for_a_store_that_has_worked() {
        let store = S3 { retry_policy: RetryPolicy::for_tools(), ..store(&[]).unwrap() };
        for (outage, succeeds) in [(10, false), (0, true), (290, true), (310, false)] {
            let began = Instant::now();
            let attempt =
                async || if began.elapsed().as_secs() < outage { Err(BackupError::local("down")) } else { Ok(Ok(())) };
            assert_eq!(store.with_retries(attempt).await.is_ok(), succeeds, "{outage}");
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
            ("AWS_PROXY_URL", "http://proxy:port"),
            ("AWS_CA_BUNDLE", "/no/such/file"),
        ] {
            assert!(store(&[wrong]).err().unwrap().to_string().contains(wrong.0), "{wrong:?}");
        }
    }

    #[tokio::test]
    async fn an_error_with_the_status_200_is_no_empty_listing() {
        let (url, _heads) = server("list-type", "log in first");
        let store = store(&[("AWS_ENDPOINT_URL", &url)]).unwrap();
        let error = store.scan("a", &NameRange::ALL, &drop).await.unwrap_err().to_string();
        assert!(error.contains("no listing of a bucket; check AWS_ENDPOINT_URL"), "{error}");
    }
}
