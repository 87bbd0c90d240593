//! Refuses an answer to a list request that is no listing, or an incomplete one.
//!
//! `object_store` reads any XML or XHTML with the status 200 as an empty listing, such as the login page of a proxy.
//! An empty listing lets nodes bootstrap an empty cluster, and lets a cluster claim the target.
//!
//! It also ignores `IsTruncated`, and ends at the first page without a continuation token. A server that knows only the
//! first version of the request sends none, so a restore would miss the newest objects.

use std::io;

use futures_util::future::BoxFuture;
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use quick_xml::events::Event;
use serde::Deserialize;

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
            if let Some(flaw) = flaw(&String::from_utf8_lossy(&body)) {
                let text = format!("the answer has the status {}, but {flaw}", head.status);
                return Err(HttpError::new(HttpErrorKind::Decode, io::Error::other(text)));
            }
            Ok(HttpResponse::from_parts(head, body.into()))
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Paging {
    #[serde(default)]
    is_truncated: String,
    #[serde(default)]
    next_continuation_token: String,
}

fn flaw(xml: &str) -> Option<&'static str> {
    match quick_xml::de::from_str::<Paging>(xml).ok().filter(|_| is_listing(xml)) {
        None => Some("is no listing of a bucket"),
        Some(page) if page.is_truncated.trim() == "true" && page.next_continuation_token.trim().is_empty() => {
            Some("lists only a part of the objects, because the server does not support ListObjectsV2")
        }
        Some(_) => None,
    }
}

/// Looks only at the root element, because `object_store` checks the rest. Amazon calls it `ListBucketResult`. Other
/// servers may name it after the operation, `ListObjectsV2`.
fn is_listing(xml: &str) -> bool {
    let mut reader = quick_xml::Reader::from_str(xml);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => {
                return ["ListBucket", "ListObjects"].iter().any(|name| root.local_name().as_ref().contains(name));
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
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

    #[test]
    fn a_truncated_listing_needs_a_continuation() {
        for (truncated, rest, is_accepted) in [
            ("false", "<Key>a&lt;IsTruncated>true</Key>", true),
            ("true", "<NextContinuationToken>a</NextContinuationToken>", true),
            ("true", "<NextContinuationToken></NextContinuationToken>", false),
            ("true", "<NextMarker>a</NextMarker>", false),
        ] {
            let xml = format!("<ListBucketResult>{rest}<IsTruncated>{truncated}</IsTruncated></ListBucketResult>");
            assert_eq!(flaw(&xml).is_none(), is_accepted, "{xml}");
        }
    }
}
