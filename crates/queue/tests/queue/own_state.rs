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
