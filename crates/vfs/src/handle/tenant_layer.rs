//! The tower layer for the routes of all tenants. It is the layer of `layer.rs`, for the database that each request
//! names.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use slimcluster::http::DelegateToLeader;
use slimcluster::log;
use tower::{Layer, Service};

use super::layer::{Answer, Purpose, forwarding, refusal};
use crate::{Cause, Error, Failure, Tenants};

type NameOf = dyn Fn(&Request) -> Option<String> + Send + Sync;

/// The layer of [`Tenants::layer`].
pub struct TenantLayer<P> {
    tenants: Tenants<P>,
    name_of: Arc<NameOf>,
    /// `None` without forwarding. The first service initializes it.
    forwarding: Option<Arc<OnceLock<DelegateToLeader>>>,
}

/// The service of [`Tenants::layer`].
#[derive(Clone, Debug)]
pub struct TenantService<P, S> {
    layer: TenantLayer<P>,
    forwarding: Option<DelegateToLeader>,
    inner: S,
}

impl<P: Clone + Send + Sync + 'static> Tenants<P> {
    /// A tower layer that gives each request its [`Tenant`](crate::Tenant) as an extension. `name_of` finds the name,
    /// for example in the path or the host. The layer does not check who may use a tenant.
    ///
    /// An unknown tenant gets a 404. Otherwise the layer works like
    /// [`confirm_layer`](crate::DatabaseFile::confirm_layer): a request needs one round trip, and a writing one goes to
    /// the leader.
    pub fn layer(&self, name_of: impl Fn(&Request) -> Option<String> + Send + Sync + 'static) -> TenantLayer<P> {
        TenantLayer { tenants: self.clone(), name_of: Arc::new(name_of), forwarding: Some(Arc::default()) }
    }
}

impl<P> TenantLayer<P> {
    /// Like [`Confirm::without_forwarding`](crate::Confirm::without_forwarding).
    #[must_use]
    pub fn without_forwarding(self) -> Self {
        TenantLayer { forwarding: None, ..self }
    }
}

impl<P: Clone + Send + Sync + 'static, S> Layer<S> for TenantLayer<P> {
    type Service = TenantService<P, S>;

    fn layer(&self, inner: S) -> Self::Service {
        let start = || forwarding(self.tenants.cluster());
        let forwarding = self.forwarding.as_ref().map(|it| it.get_or_init(start).clone());
        TenantService { layer: self.clone(), forwarding, inner }
    }
}

impl<P, S> Service<Request> for TenantService<P, S>
where
    P: Clone + Send + Sync + 'static,
    S: Service<Request, Response: IntoResponse, Error: Send, Future: Send> + Clone + Send + 'static,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Answer<S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let clone = self.clone();
        // `poll_ready` was called on this value, and not on the clone.
        let mut ready = std::mem::replace(self, clone);
        match ready.forwarding.take() {
            Some(forwarding) => forwarding.layer(ready).call(request),
            None => Box::pin(ready.answer(request)),
        }
    }
}

impl<P, S> TenantService<P, S>
where
    P: Clone + Send + Sync + 'static,
    S: Service<Request, Response: IntoResponse, Error: Send, Future: Send> + Send + 'static,
{
    async fn answer(self, request: Request) -> Result<Response, S::Error> {
        let TenantService { layer: TenantLayer { tenants, name_of, forwarding }, mut inner, .. } = self;
        let purpose = Purpose::of(&request);
        let Some(name) = name_of(&request) else { return Ok(unknown_tenant()) };
        let mut unhandled = Some(request);
        loop {
            // The round trip of the request proves that a known tenant still exists. An unknown one needs its own.
            let db = match tenants.find(&name) {
                Some(db) => db,
                None => match tenants.current_database(&name).await {
                    Ok(db) => db,
                    Err(error) => return Ok(failure(&tenants, &error, purpose)),
                },
            };
            let is_forwarded = forwarding.is_some();
            db.replica.are_writes_forwarded.send_if_modified(|it| is_forwarded && !std::mem::replace(it, true));
            let handler = async {
                let tenant = match tenants.prepare(&name, db.clone()).await {
                    Ok(tenant) => tenant,
                    Err(error) => return Ok(failure(&tenants, &error, purpose)),
                };
                let Some(mut request) = unhandled.take() else { return Ok(unknown_tenant()) };
                request.extensions_mut().insert(tenant);
                inner.call(request).await.map(IntoResponse::into_response)
            };
            match db.per_request().confirm_layer().run(purpose, handler).await {
                Ok(answer) => return answer,
                // The round trip has brought the removal of this database. The name may have a later one.
                Err(_) if unhandled.is_some() && db.replica.is_removed() => {}
                // The outcome of a migration may be unknown, but this request has not run.
                Err(failure) if unhandled.is_some() => {
                    return Ok(refusal(&Failure::new(Cause::Unavailable, failure), purpose));
                }
                Err(failure) => return Ok(refusal(&failure, purpose)),
            }
        }
    }
}

fn unknown_tenant() -> Response {
    (StatusCode::NOT_FOUND, "no such tenant\n").into_response()
}

/// The response to a request whose handler has not run. Anybody may read it, so only the log has the details.
fn failure<P: Clone + Send + Sync + 'static>(tenants: &Tenants<P>, error: &Error, purpose: Purpose) -> Response {
    if let Error::NotFound { .. } = error {
        return unknown_tenant();
    }
    if let Error::Tenant { .. } = error {
        log!(ERROR, node = tenants.cluster().node_name(), "{error}");
    }
    refusal(&Failure::new(Cause::Unavailable, error), purpose)
}

impl<P> Clone for TenantLayer<P> {
    fn clone(&self) -> Self {
        let TenantLayer { tenants, name_of, forwarding } = self;
        TenantLayer { tenants: tenants.clone(), name_of: Arc::clone(name_of), forwarding: forwarding.clone() }
    }
}

impl<P> fmt::Debug for TenantLayer<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TenantLayer").field(&self.tenants).finish()
    }
}
