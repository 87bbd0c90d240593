//! Runs the golden scripts in `testscripts/node/bootstrap`. `UPDATE_GOLDENFILES=1` rewrites the expected output.
//!
//! Messages arrive immediately and in order. Writes complete immediately, except between `hold` and `release`.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use crate::samples::{identity, run_scripts};
use goldenscript::{Command, Context, Runner};
use slimcluster_core::bootstrap::{Bootstrap, BootstrapOptions, Hello, Input, Message, Output};
use slimcluster_core::log::storage::{Identity, Phase};
use slimcluster_core::{Durability, Instant, NodeId};

struct Node {
    options: BootstrapOptions,
    disk: Identity,
    writing: Option<Identity>,
    holds_writes: bool,
    process: Option<Bootstrap>,
    starts: u64,
}

enum Carried {
    Handshake(Hello),
    Message(Message),
}

#[derive(Default)]
struct Script {
    now: Duration,
    nodes: BTreeMap<String, Node>,
    /// Each link has an entry per direction: (speaker, listener), with the speaker's id when the link was made.
    links: BTreeMap<(String, String), NodeId>,
    wire: VecDeque<(String, String, Carried)>,
    ids: u128,
    log: String,
}

impl Script {
    fn at(&self) -> Instant {
        Instant::from_micros(self.now.as_micros() as u64)
    }

    fn say(&mut self, node: &str, text: impl AsRef<str>) {
        let _ = writeln!(self.log, "{:>5.1}s {node}: {}", self.now.as_secs_f64(), text.as_ref());
    }

    fn fresh(&mut self) -> Identity {
        self.ids += 1;
        // The golden output has ids that depend on this name.
        Identity { cluster_id: "script".to_owned(), ..identity(NodeId(self.ids), Phase::Fresh) }
    }

    fn node(&mut self, name: &str) -> Result<&mut Node, Box<dyn Error>> {
        self.nodes.get_mut(name).ok_or_else(|| format!("no node {name}").into())
    }

    fn start(&mut self, name: &str) -> Result<(), Box<dyn Error>> {
        let now = self.at();
        let node = self.node(name)?;
        node.starts += 1;
        let rng_seed = node.disk.node.0 as u64 * 100 + node.starts;
        node.process = Some(Bootstrap::new(node.options.clone(), node.disk.clone(), rng_seed, now));
        self.drain(name);
        Ok(())
    }

    fn handle(&mut self, name: &str, input: Input) {
        let now = self.at();
        if let Some(process) = self.nodes.get_mut(name).and_then(|node| node.process.as_mut()) {
            process.handle(now, input);
            self.drain(name);
        }
    }

    fn drain(&mut self, name: &str) {
        loop {
            let Some(node) = self.nodes.get_mut(name) else { return };
            let Some(output) = node.process.as_mut().and_then(Bootstrap::poll_output) else { return };
            match output {
                Output::Send { to, message } => {
                    let peer = self.links.iter().find(|((peer, end), id)| end == name && **id == to && peer != name);
                    if let Some(((peer, _), _)) = peer {
                        self.wire.push_back((name.to_owned(), peer.clone(), Carried::Message(message)));
                    }
                }
                Output::WriteIdentity(identity) => node.writing = Some(identity),
                Output::Formed { uuid, founders } => {
                    let names: Vec<&str> = founders.nodes().iter().map(|node| node.name.as_str()).collect();
                    let text = format!("formed {uuid:?} of {}", names.join(" "));
                    self.say(name, text);
                }
                Output::NewIdentity(identity) => {
                    self.say(name, format!("takes the new id {:?}", identity.node));
                    self.cut(name);
                }
                Output::Warning(text) => self.say(name, format!("warns: {text}")),
            }
        }
    }

    fn cut(&mut self, name: &str) {
        let ends: Vec<(String, String)> = self.links.keys().filter(|(a, b)| a == name || b == name).cloned().collect();
        self.wire.retain(|(from, to, _)| from != name && to != name);
        for (speaker, listener) in ends {
            if let Some(id) = self.links.remove(&(speaker, listener.clone())) {
                self.handle(&listener, Input::PeerGone(id));
            }
        }
    }

    fn connect(&mut self, a: &str, b: &str) -> Result<(), Box<dyn Error>> {
        if self.links.contains_key(&(a.to_owned(), b.to_owned())) {
            return Ok(());
        }
        for (speaker, listener) in [(a, b), (b, a)] {
            let node = self.node(speaker)?;
            let (id, hello) = (node.disk.node, node.process.as_ref().map(Bootstrap::hello));
            self.links.insert((speaker.to_owned(), listener.to_owned()), id);
            let hello = hello.ok_or("not running")?;
            self.wire.push_back((speaker.to_owned(), listener.to_owned(), Carried::Handshake(hello)));
        }
        Ok(())
    }

    fn settle(&mut self) {
        for _ in 0..10_000 {
            if let Some((from, to, carried)) = self.wire.pop_front() {
                let Some(id) = self.links.get(&(from, to.clone())).copied() else { continue };
                match carried {
                    Carried::Handshake(hello) => self.handle(&to, Input::PeerHello { id, hello }),
                    Carried::Message(message) => self.handle(&to, Input::Message { from: id, message }),
                }
                continue;
            }
            let write = self.nodes.iter().find(|(_, node)| node.writing.is_some() && !node.holds_writes);
            let Some(name) = write.map(|(name, _)| name.clone()) else { return };
            self.persist(&name);
            self.handle(&name, Input::IdentityWritten);
        }
        self.log.push_str("the nodes never fall silent\n");
    }

    fn persist(&mut self, name: &str) {
        if let Some(node) = self.nodes.get_mut(name)
            && let Some(identity) = node.writing.take()
        {
            node.disk = identity;
            let phase = match &node.disk.phase {
                Phase::Fresh => "is fresh".to_owned(),
                Phase::Promised(set) => {
                    let names: Vec<&str> = set.nodes().iter().map(|node| node.name.as_str()).collect();
                    format!("promises {}", names.join(" "))
                }
                Phase::Formed { .. } => return,
                Phase::JoinOnly { uuid } => format!("may only join {uuid:?}"),
            };
            self.say(name, phase);
        }
    }

    fn wait(&mut self, span: Duration) {
        let end = self.now + span;
        self.settle();
        loop {
            let deadlines = self.nodes.iter().filter_map(|(name, node)| {
                let at = node.process.as_ref()?.poll_timeout()?;
                Some((Duration::from_micros(at.as_micros()).max(self.now), name.clone()))
            });
            let Some((at, name)) = deadlines.min().filter(|(at, _)| *at <= end) else { break };
            self.now = at;
            self.handle(&name, Input::Timeout);
            self.settle();
        }
        self.now = end;
    }

    fn change(&mut self, command: &str, name: &str, is_written: bool) -> Result<(), Box<dyn Error>> {
        self.node(name)?;
        match command {
            "cut" => self.cut(name),
            // The writes of the node do not complete until `release`.
            "hold" => self.node(name)?.holds_writes = true,
            "release" => self.node(name)?.holds_writes = false,
            "start" => self.start(name)?,
            // Empties the data directory of a node that is down.
            "wipe" => {
                let disk = self.fresh();
                self.node(name)?.disk = disk;
            }
            // Ends the process. A write under way is lost, or becomes durable with `written=true`.
            "crash" => {
                if is_written {
                    self.persist(name);
                }
                let forgotten = self.node(name)?.options.is_ephemeral().then(|| self.fresh());
                let node = self.node(name)?;
                (node.process, node.writing, node.holds_writes) = (None, None, false);
                node.disk = forgotten.unwrap_or(node.disk.clone());
                self.cut(name);
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        self.settle();
        Ok(())
    }

    fn status(&mut self) {
        let lines: Vec<(String, String)> = self
            .nodes
            .iter()
            .map(|(name, node)| {
                let phase = match &node.disk.phase {
                    Phase::Fresh => "fresh".to_owned(),
                    Phase::Promised(_) => "promised".to_owned(),
                    Phase::Formed { uuid, .. } => format!("formed {uuid:?}"),
                    Phase::JoinOnly { uuid } => format!("may only join {uuid:?}"),
                };
                let waiting = node.process.as_ref().map_or("down".to_owned(), Bootstrap::waiting);
                let text = if waiting.is_empty() { phase } else { format!("{phase}; {waiting}") };
                (name.clone(), text)
            })
            .collect();
        lines.iter().for_each(|(name, text)| self.say(name, text));
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let name = command.consume_args().next_pos().unwrap_or_default().to_owned();
        match command.name.as_str() {
            // connect [A B ..]: links these nodes, or all running ones, to each other.
            "connect" => {
                let mut names: Vec<String> = std::iter::from_fn(|| args.next_pos()).map(str::to_owned).collect();
                if names.is_empty() {
                    let running = self.nodes.iter().filter(|(_, node)| node.process.is_some());
                    names = running.map(|(name, _)| name.clone()).collect();
                }
                for (at, a) in names.iter().enumerate() {
                    names[at + 1..].iter().try_for_each(|b| self.connect(a, b))?;
                }
                self.settle();
            }
            "status" => self.status(),
            // wait SECONDS
            "wait" => {
                self.wait(Duration::from_secs_f64(name.parse()?));
                args.next_pos();
            }
            // node NAME [called=NAME] [count=N] [names="A B C"] [memory=true] [alone=true]: starts a new node.
            // `called`: its name in the cluster, if different. `count`, `names`: how many members form the cluster (3
            // by default), and their names. `memory`: a crash erases its data. `alone`: it cannot discover others.
            // `listens=SECONDS`: it first waits for a running cluster.
            "node" => {
                let is = |value: Option<&str>| value == Some("true");
                let count = args.take_key("count").map_or(Ok(3), str::parse)?;
                let called = args.take_key("called").unwrap_or(&name).to_owned();
                let durability = if is(args.take_key("memory")) { Durability::Ephemeral } else { Durability::Fsync };
                let options = BootstrapOptions {
                    initial_names: args.take_key("names").map(|names| names.split(' ').map(str::to_owned).collect()),
                    listen_first: Duration::from_secs(args.take_key("listens").map_or(Ok(0), str::parse)?),
                    has_discovery: !is(args.take_key("alone")),
                    ..BootstrapOptions::new(called, count, durability)
                };
                let disk = self.fresh();
                let node = Node { options, disk, writing: None, holds_writes: false, process: None, starts: 0 };
                self.nodes.insert(name.clone(), node);
                self.start(&name)?;
                args.next_pos();
            }
            other => {
                self.change(other, &name, args.take_key("written") == Some("true"))?;
                args.next_pos();
            }
        }
        args.reject_next()?;
        Ok(std::mem::take(&mut self.log))
    }
}

#[test]
fn golden_scripts() {
    run_scripts("node/bootstrap", Script::default);
}
