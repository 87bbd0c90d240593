//! Three nodes of RabbitMQ with a quorum queue: persistent messages, publisher confirms and manual acknowledgements.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{
    BasicAckArguments, BasicConsumeArguments, BasicPublishArguments, BasicQosArguments, Channel,
    ConfirmSelectArguments, QueueDeclareArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, Nack, Return};
use tokio::sync::oneshot;

use super::flow::Flow;
use super::outside::{BATCH, Broker, Failure};
use crate::cluster::Result;
use crate::load::{Client, Put};
use crate::node::{client_address, peer_address};
use crate::servers::{Servers, write_secret};

/// The script in `/usr/sbin` would change to the user and the folders of the system's service.
const SERVER: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
const QUEUE: &str = "jobs";
/// The pushers share these connections, so that one confirm can answer many of them.
const CONNECTIONS: usize = 4;

pub struct Rabbitmq(Servers);

pub fn check_installed() -> Result<()> {
    let missing = "RabbitMQ is not installed (Debian's package is called rabbitmq-server)";
    if Path::new(SERVER).exists() { Ok(()) } else { Err(missing.into()) }
}

impl Rabbitmq {
    pub async fn start() -> Result<Rabbitmq> {
        let mut servers = Servers::new("KILL")?;
        let (folder, secret) = (servers.folder.clone(), servers.secret.clone());
        write_secret(&folder.join(".erlang.cookie"), &secret)?;
        // Erlang would start an epmd of its own, which listens on all addresses and stays after the run.
        let epmd_port = peer_address(0).port().to_string();
        servers.start("epmd", Command::new("epmd").args(["-address", "127.0.0.1", "-port", &epmd_port]))?;
        // The first node founds the cluster, and the others join it.
        for numbers in [1..=1, 2..=3] {
            for number in numbers.clone() {
                servers
                    .start(&format!("n{number}"), node(&folder, number, &secret)?.env("ERL_EPMD_PORT", &epmd_port))?;
            }
            for number in numbers {
                servers.until(async || Ok(Link::open(number, &secret).await?.connection.close().await?)).await?;
            }
        }
        // The node that declares a queue leads it.
        declare(&secret).await?;
        servers.until(async || (1..=3).try_for_each(|number| check_member(&folder, number))).await?;
        Ok(Rabbitmq(servers))
    }
}

fn node(folder: &Path, number: u16, password: &str) -> Result<Command> {
    let own = folder.join(format!("n{number}"));
    fs::create_dir(&own)?;
    let settings = format!(
        "listeners.tcp.1 = {}
default_user = bench
default_pass = {password}
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.classic_config.nodes.1 = n1@localhost
log.console = true
log.console.level = warning
log.file = false
",
        client_address(number)
    );
    write_secret(&own.join("rabbitmq.conf"), &settings)?;
    let mut command = Command::new(SERVER);
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", folder).env("LANG", "C.UTF-8");
    command.env("RABBITMQ_NODENAME", format!("n{number}@localhost"));
    command.env("RABBITMQ_DIST_PORT", peer_address(number).port().to_string());
    command.env("RABBITMQ_CONFIG_FILE", own.join("rabbitmq.conf"));
    // Most of these files stay missing. Their names only keep the node away from those of the system's service.
    for name in ["MNESIA_DIR", "MNESIA_BASE", "LOG_BASE", "CONF_ENV_FILE", "ENABLED_PLUGINS_FILE"] {
        command.env(format!("RABBITMQ_{name}"), own.join(name.to_lowercase()));
    }
    command.env("RABBITMQ_CONFIG_FILES", own.join("conf.d"));
    command.env("RABBITMQ_ADVANCED_CONFIG_FILE", own.join("advanced.config"));
    // With this variable the script becomes the server, so that the id of the process is that of the server.
    command.env("RABBITMQ_ALLOW_INPUT", "true").env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-noinput +Bd");
    // By default, the first schedulers of all three nodes would be bound to the same core.
    command.env("RABBITMQ_SCHEDULER_BIND_TYPE", "u");
    // These flags also reach the short-lived Erlang nodes that the server starts.
    command.env("ERL_AFLAGS", "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}");
    Ok(command)
}

/// Returns the number of waiting messages.
async fn declare(password: &str) -> Result<u32> {
    let mut kind = FieldTable::new();
    kind.insert("x-queue-type".try_into()?, "quorum".into());
    let queue = QueueDeclareArguments::durable_client_named(QUEUE).arguments(kind).finish();
    let link = Link::open(1, password).await?;
    let (_, waiting, _) = link.channel.queue_declare(queue).await?.ok_or("RabbitMQ did not declare the queue")?;
    Ok(waiting)
}

/// A queue with fewer than three members would be faster and less safe. Each member has a folder for its log.
fn check_member(folder: &Path, number: u16) -> Result<()> {
    let logs = fs::read_dir(folder.join(format!("n{number}/mnesia_dir/quorum/n{number}@localhost")))?;
    let is_member = logs.flatten().any(|entry| entry.path().is_dir());
    if is_member { Ok(()) } else { Err(format!("node {number} of RabbitMQ has no copy of the queue").into()) }
}

/// A connection with one channel.
struct Link {
    channel: Channel,
    connection: Connection,
}

impl Link {
    async fn open(number: u16, password: &str) -> Result<Link> {
        let arguments = OpenConnectionArguments::new("127.0.0.1", client_address(number).port(), "bench", password);
        let connection = Connection::open(&arguments).await?;
        Ok(Link { channel: connection.open_channel(None).await?, connection })
    }
}

impl Broker for Rabbitmq {
    async fn pushers(&self, count: usize) -> Result<Vec<impl Client>> {
        let mut pushers = Vec::new();
        for _ in 0..count.min(CONNECTIONS) {
            let (link, confirms) = (Link::open(1, &self.0.secret).await?, Confirms::default());
            link.channel.register_callback(confirms.clone()).await?;
            link.channel.confirm_select(ConfirmSelectArguments::default()).await?;
            pushers.push(Pusher { link: Arc::new((link, 0).into()), confirms });
        }
        Ok(pushers.into_iter().cycle().take(count).collect())
    }

    async fn worker(&self, _: usize, flow: Arc<Flow>) -> Result<impl Future<Output = Failure> + Send + 'static> {
        let link = Link::open(1, &self.0.secret).await?;
        Ok(async move {
            let Err(failure) = work(&link, &flow).await;
            failure
        })
    }

    async fn waiting(&self) -> Result<u64> {
        Ok(declare(&self.0.secret).await?.into())
    }
}

#[derive(Clone)]
struct Pusher {
    /// With the number of the last message. The server numbers the messages of a channel in their order.
    link: Arc<tokio::sync::Mutex<(Link, u64)>>,
    confirms: Confirms,
}

impl Client for Pusher {
    async fn put(&mut self, put: Put) -> std::result::Result<(), String> {
        let (confirm, confirmed) = oneshot::channel();
        {
            let (link, number) = &mut *self.link.lock().await;
            *number += 1;
            self.confirms.0.lock().expect("no holder panics").insert(*number, confirm);
            let persistent = BasicProperties::default().with_persistence(true).finish();
            let sent = link.channel.basic_publish(persistent, put.value.into(), BasicPublishArguments::new("", QUEUE));
            sent.await.map_err(|error| error.to_string())?;
        }
        if confirmed.await == Ok(true) { Ok(()) } else { Err("RabbitMQ refused the message".to_owned()) }
    }
}

/// The pushers that wait for a confirm, by the number of their message.
#[derive(Clone, Default)]
struct Confirms(Arc<Mutex<BTreeMap<u64, oneshot::Sender<bool>>>>);

impl Confirms {
    fn answer(&self, number: u64, also_earlier: bool, is_stored: bool) {
        let numbers = if also_earlier { 0..=number } else { number..=number };
        for (_, pusher) in self.0.lock().expect("no holder panics").extract_if(numbers, |_, _| true) {
            let _ = pusher.send(is_stored);
        }
    }
}

#[async_trait::async_trait]
impl ChannelCallback for Confirms {
    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        self.answer(ack.delivery_tag(), ack.mutiple(), true);
    }

    async fn publish_nack(&mut self, _: &Channel, nack: Nack) {
        self.answer(nack.delivery_tag(), nack.multiple(), false);
    }

    async fn close(&mut self, _: &Channel, _: CloseChannel) -> std::result::Result<(), Error> {
        self.answer(u64::MAX, true, false);
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> std::result::Result<(), Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, is_active: bool) -> std::result::Result<bool, Error> {
        Ok(is_active)
    }

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {}
}

/// One acknowledgement covers all messages that have arrived. AMQP does not answer it, so a job counts when it is sent.
/// The prefetch limits that lead: the queue sends more only when it has applied the acknowledgement.
async fn work(link: &Link, flow: &Flow) -> std::result::Result<Infallible, Failure> {
    link.channel.basic_qos(BasicQosArguments::new(0, BATCH as u16, false)).await?;
    let consumer = BasicConsumeArguments::new(QUEUE, "").manual_ack(true).finish();
    let (_, mut messages) = link.channel.basic_consume_rx(consumer).await?;
    let mut batch = Vec::new();
    loop {
        let jobs = messages.recv_many(&mut batch, BATCH).await;
        let last = batch.pop().and_then(|message| message.deliver).ok_or("RabbitMQ has closed the channel")?;
        link.channel.basic_ack(BasicAckArguments::new(last.delivery_tag(), true)).await?;
        flow.note_finished(jobs);
        batch.clear();
    }
}
