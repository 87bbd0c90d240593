use rocket::http::{CookieJar, Status};
use rocket::route::{Handler, Outcome};
use rocket::{Config, Data, Request, Route, State, get, post, routes};
use slimcluster::BoxError;
use slimcluster_vfs::{DatabaseFile, http_status};

/// The handler runs only if this node has caught up, and its answer waits for the commits that it has read.
/// A fairing cannot wrap a handler, so this type takes its place in the route.
#[derive(Clone)]
struct Confirmed(DatabaseFile, Box<dyn Handler>);

#[rocket::async_trait]
impl Handler for Confirmed {
    async fn handle<'r>(&self, request: &'r Request<'_>, data: Data<'r>) -> Outcome<'r> {
        self.0
            .confirm(self.1.handle(request, data))
            .await
            .unwrap_or_else(|failure| Outcome::Error(status(failure.into())))
    }
}

fn confirmed(db: &DatabaseFile, mut routes: Vec<Route>) -> Vec<Route> {
    routes.iter_mut().for_each(|route| route.handler = Box::new(Confirmed(db.clone(), route.handler.clone())));
    routes
}

/// 503 says that nothing was written, and 504 that the outcome is unknown.
fn status(error: BoxError) -> Status {
    Status::new(http_status(&*error).as_u16())
}

/// A real service checks a password here.
#[post("/login", data = "<user>")]
fn login(cookies: &CookieJar<'_>, user: String) {
    cookies.add_private(("user", user));
}

fn user(cookies: &CookieJar<'_>) -> Result<String, Status> {
    cookies.get_private("user").map(|cookie| cookie.value().to_owned()).ok_or(Status::Unauthorized)
}

#[post("/notes", data = "<text>")]
async fn add(db: &State<DatabaseFile>, cookies: &CookieJar<'_>, text: String) -> Result<(), Status> {
    notes::add(db, user(cookies)?, text).await.map_err(status)
}

#[get("/notes")]
async fn list(db: &State<DatabaseFile>, cookies: &CookieJar<'_>) -> Result<String, Status> {
    notes::list(db, user(cookies)?).await.map_err(status)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let notes::Service { cluster, db, cookie_key, address } = notes::start().await?;
    let config = Config::figment()
        .merge(("address", address.ip()))
        .merge(("port", address.port()))
        .merge(("secret_key", cookie_key.as_bytes()))
        // The node handles the signals, because the leadership must move before the port closes.
        .merge(("shutdown.ctrlc", false))
        .merge(("shutdown.signals", Vec::<String>::new()));
    let rocket = rocket::custom(config).mount("/", routes![login]).mount("/", confirmed(&db, routes![add, list]));
    let rocket = rocket.manage(db).ignite().await?;
    let shutdown = rocket.shutdown();
    let stopping = cluster.stopping();
    tokio::spawn(async {
        stopping.await;
        shutdown.notify();
    });
    Ok(cluster.serve_with(async { rocket.launch().await.map(drop).map_err(std::io::Error::other) }).await?)
}
