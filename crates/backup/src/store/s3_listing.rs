//! Refuses an answer to a list request that is no listing.
//!
//! `object_store` reads any XML or XHTML with the status 200 as an empty listing, such as the login page of a proxy.
//! An empty listing lets nodes bootstrap an empty cluster, and lets a cluster claim the target.

use std::io;

use futures_util::future::BoxFuture;
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};

#[derive(Debug)]
pub(super) struct CheckedListings(pub HttpClient);

impl HttpService for CheckedListings {
    // This is the signature that `async_trait` gives to the method.
    fn call<'this: 'call, 'call>(
        &'this self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>> {
        Box::pin(async move {
            let is_list = request.uri().query().is_some_and(|query| query.split('&').any(|it| it == "list-type=2"));
            let response = self.0.execute(request).await?;
            if !is_list || !response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let body = body.bytes().await?;
            if !is_listing(&String::from_utf8_lossy(&body)) {
                let text = format!("the answer has the status {}, but is no listing of a bucket", head.status);
                return Err(HttpError::new(HttpErrorKind::Decode, io::Error::other(text)));
            }
            Ok(HttpResponse::from_parts(head, body.into()))
        })
    }
}

/// Looks only at the root element, because `object_store` checks the rest. Amazon calls it `ListBucketResult`. Other
/// servers may name it after the operation, `ListObjectsV2`.
fn is_listing(xml: &str) -> bool {
    let root = xml.split('<').skip(1).find(|tag| !tag.starts_with(['?', '!'])).unwrap_or_default();
    let name = root.split(|letter: char| letter.is_whitespace() || letter == '>').next().unwrap_or_default();
    name.contains("ListBucket") || name.contains("ListObjects")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_root_element_makes_a_listing() {
        for xml in
            ["<ListBucketResult/>", "\u{feff}<?xml version='1.0'?>\n<!-- a --><s3:ListObjectsV2Output xmlns='a'>"]
        {
            assert!(is_listing(xml), "{xml}");
        }
        for xml in ["", "ok", "<!DOCTYPE html><html/>", "<ListAllMyBucketsResult/>", "<Error>ListBucket</Error>"] {
            assert!(!is_listing(xml), "{xml}");
        }
    }
}
