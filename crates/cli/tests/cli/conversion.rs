//! `slimcluster convert` and its route, with a handler in the place of the database.

use std::net::SocketAddr;
use std::sync::Mutex;

use slimcluster::ExtensionError;
use slimcluster::metrics::{ActionAnswer, Table};
use slimcluster::testing::TestCluster;
use tokio::net::TcpListener;
use tokio::process::Command;

use super::AGENT;

#[tokio::test(flavor = "multi_thread")]
async fn convert_asks_until_the_database_is_done_or_refuses() {
    let nodes = TestCluster::start(1, |_| async { Ok(()) }).await.unwrap();
    let running = || Ok(ActionAnswer::Running("1 %".to_owned()));
    let done = || Ok(ActionAnswer::Whole(Vec::new()));
    let refused = Err(ExtensionError::not_applied(409, "n2 is old").into());
    let unavailable = Err(ExtensionError::unknown(503, "no leader").into());
    let answers = Mutex::new([refused, running(), running(), unavailable, done(), done()].into_iter());
    let shown = nodes.node(0).show_table(Table::new("database", ""), || vec![("shop".to_owned(), Vec::new())]);
    let _shown = shown.with_actions(move |_| std::future::ready(answers.lock().unwrap().next().unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, routes) = (format!("http://{}", listener.local_addr().unwrap()), nodes.node(0).admin_router::<()>());
    tokio::spawn(axum::serve(listener, routes.into_make_service_with_connect_info::<SocketAddr>()).into_future());

    for (arguments, code, printed, said) in [
        ("other", 1, "", "\"other\" is no database"),
        (&"x".repeat(100), 1, "", "is no database"),
        ("shop", 1, "", ": n2 is old"),
        ("shop", 0, "shop runs on the present engine\n", "1 %"),
        ("shop --json", 0, "{\"converted\":\"shop\"}\n", ""),
    ] {
        let output = Command::new(AGENT).args(["convert", "--url", &url]).args(arguments.split(' ')).output();
        let output = output.await.unwrap();
        let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!((output.status.code(), &*out), (Some(code), printed), "{error}");
        assert!(said.is_empty() || error.matches(said).count() == 1, "{error}");
    }
}
