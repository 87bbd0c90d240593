//! A queue in the user's own state machine.

use serde::{Deserialize, Serialize};
use slimcluster::testing::TestCluster;
use slimcluster::{ApplyContext, Json, LogTime, StateMachine};
use slimcluster_queue::{JobError, Jobs, NewJob, Queue, QueueCommand, QueueError, QueueReply};

use super::{Desk, HOUR, until};

#[derive(Default, Serialize, Deserialize)]
struct Shop {
    orders: u32,
    mails: Jobs<u32>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Order { customer: String },
    Mails(QueueCommand),
}

impl StateMachine for Shop {
    type Command = Command;
    type Reply = Option<QueueReply>;

    fn apply(&mut self, cx: &ApplyContext, command: Command) -> Option<QueueReply> {
        match command {
            Command::Order { customer } => {
                self.mails.push(cx, NewJob::new(self.orders + 1).key(customer).ordered()).ok()?;
                self.orders += 1;
                None
            }
            Command::Mails(command) => Some(self.mails.apply(cx, command)),
        }
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        self.mails.deadline()
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        self.mails.on_deadline(cx);
    }
}

#[tokio::test]
async fn one_command_changes_the_state_and_pushes_a_job_for_the_same_workers() {
    let setup = |cluster: slimcluster::Cluster| async move {
        let shop = cluster.replicate::<Shop>("shop").await?;
        Ok((Queue::within(&shop, "mails", |shop| &shop.mails, Command::Mails, |reply| reply)?, shop))
    };
    // The commands of a queue must also work as JSON.
    let mut test = TestCluster::start_with(3, |_, builder| builder.serialization(Json), setup).await.unwrap();
    let mut desk = Desk::new();
    desk.work(&test[0].0, 2);
    for customer in ["anna", "", "anna"] {
        test[1].1.submit(Command::Order { customer: customer.to_owned() }).await.unwrap();
    }
    assert_eq!(test[2].1.read(|shop| shop.orders).await, Ok(2));
    desk.next().await.end(Err(JobError::retry_after(HOUR, "busy")));
    until(&test[1].0, |counts| counts.delayed == 1).await;
    test.advance(HOUR).await.unwrap();
    let _lost = desk.next().await;
    test.crash(0).await.unwrap();
    desk.work(&test[1].0, 1);
    let again = desk.next().await;
    assert_eq!((again.is(), again.end(Ok(())), desk.finish(1).await), ((1, 3), 1, vec![2]));
    test[2].0.push(7).await.unwrap();
    assert_eq!(desk.finish(1).await, [7]);
    assert!(test.node(2).metrics().to_string().contains("slimcluster_queue_dead{queue=\"shop/mails\"} 0\n"));

    let deaf = Queue::within(&test[2].1, "deaf", |shop| &shop.mails, Command::Mails, |_| None).unwrap();
    assert_eq!(deaf.pause().await, Err(QueueError::NoReply));
}

#[cfg(feature = "http")]
#[tokio::test]
async fn the_routes_operate_a_queue_in_the_own_state_and_keep_the_size_limits() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let setup = |cluster: slimcluster::Cluster| async move {
        let shop = cluster.replicate::<Shop>("shop").await?;
        let mails = Queue::within(&shop, "mails", |shop| &shop.mails, Command::Mails, |reply| reply)?;
        Ok(slimcluster_queue::Queues::attach(&cluster).await?.with_bytes_max(100).also_serving(&mails))
    };
    let test = TestCluster::start_with(1, |_, builder| builder.serialization(Json), setup).await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, cluster, routes) = (listener.local_addr().unwrap(), test.node(0).clone(), test[0].api_router());
    tokio::spawn(async move { cluster.serve_on(listener, routes).await });
    for (method, path, body, expected) in [
        ("POST", "/other/jobs", "1", "its limit of 100 bytes"),
        ("POST", "/shop%2Fmails/jobs?delay_ms=3600000", "1", r#""added":true"#),
        ("GET", "", "", r#""name":"shop/mails""#),
        ("POST", "/shop%2Fmails/jobs/1/retry", "", r#"{"id":1}"#),
        ("POST", "/shop%2Fmails/claim", r#"{"owner":"w","ttl_ms":3600000}"#, r#""attempt":1"#),
        ("POST", "/shop%2Fmails/jobs/1/release", "", r#"{"id":1}"#),
        ("POST", "/shop%2Fmails/clear", "", r#"{"cleared":1}"#),
    ] {
        let (mut stream, mut answer) = (tokio::net::TcpStream::connect(address).await.unwrap(), String::new());
        let headers = format!("host: {address}\r\nconnection: close\r\ncontent-length: {}", body.len());
        let request = format!("{method} /v1/queues{path} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains(expected), "{path}: {answer}");
    }
}
