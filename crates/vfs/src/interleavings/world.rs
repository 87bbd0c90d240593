//! Three nodes with their connections. The seed chooses each event: a step, the fate of a command, or a jump in time.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use slimcluster::testing::TestCluster;
use slimcluster_pages::{Command, Connection, Instant, Intent, Kind, LockTimes, PageError, Pages};

use super::checks::Observer;
use super::client::{Client, Order, Report};
use super::model::Model;
use super::program::{Plan, Program, SCHEMA};
use super::sqlite::{OwnHook, Sqlite, State, Step, is_violation};
use super::{Counts, HANG, Random, Verdict};
use crate::DatabaseFile;
use crate::mutants::Mutant;
use crate::replica::seams::{IsWoken, Lag};

const NODES: usize = 3;
const CONNECTIONS_PER_NODE: usize = 6;
const EVENTS: usize = 1_000;
/// A connection hangs if it still waits after this many turns without a fault. Together, they pass all timeouts.
const TURNS_MAX: usize = 2_000;
/// This ends the wait of a commit for further ones.
const MOMENT: Duration = Duration::from_millis(3);
const TURN: Duration = Duration::from_millis(100);

struct World<'a> {
    random: Random,
    program: Program,
    model: Model,
    nodes: Vec<Node>,
    leader: usize,
    /// Most steps run on this node. Otherwise its transactions would hardly ever meet.
    busy_node: usize,
    odds: Odds,
    connections: Vec<Actor>,
    counts: &'a mut Counts,
    is_traced: bool,
}

/// One in this many commits is lost, or meets a pause of its node.
#[derive(Clone, Copy)]
struct Odds {
    loss: u64,
    pause: u64,
    /// The most events for which a commit is held back.
    hold_max: u64,
}

struct Node {
    db: DatabaseFile,
    now: Instant,
    /// The node applies no command for this many events, unless it asks to catch up. Its clock stands still meanwhile.
    lags_for: u64,
    /// The commands that are sent, and have not reached the log.
    in_flight: VecDeque<Command>,
    /// None of them reaches the log for this many events.
    held_for: u64,
}

struct Actor {
    client: Client,
    observer: Observer,
    plan: Plan,
    /// The order within which the connection waits.
    waiting: Option<(Order, IsWoken)>,
}

/// One event of a script, on the first node.
pub(super) enum Event {
    /// A connection begins a step, and gets as far as it can while all commits are held back.
    Begin(usize, Step),
    /// A connection begins or ends confirmed code.
    Give(usize, Order),
    /// A connection finishes its step. Commands reach the log as required.
    Finish(usize),
    /// A connection must have finished its step.
    HasFinished(usize),
    /// The node gives up all its commands.
    Lose,
    /// The node lags behind the log, while another one performs a step.
    LagBehind(Step),
}

pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, counts: &mut Counts) -> Verdict {
    with_world(seed, is_traced, counts, |world| {
        let hooks = [OwnHook::Trace, OwnHook::Trace, OwnHook::Progress, OwnHook::Commit];
        let own_hook = hooks.get(world.random.below(8) as usize).copied();
        world.set_up(mutant, |random| if random.one_in(2) { own_hook } else { None });
        for _ in 0..EVENTS {
            world.next_event()?;
        }
        (0..world.connections.len()).try_for_each(|number| world.finish(number, None))?;
        *world.counts.entry("committed versions").or_default() += world.model.chain.len() as u64 - 1;
        Ok(())
    })
}

/// Runs the same checks on given events.
pub(super) fn run_script(events: Vec<Event>, hook: Option<OwnHook>, mutant: Option<Mutant>) -> Verdict {
    with_world(0, false, &mut Counts::new(), |world| {
        world.set_up(mutant, |_| hook);
        events.into_iter().try_for_each(|event| match event {
            Event::Begin(number, step) => world.begin(number, Order::Perform(step)),
            Event::Give(number, order) => world.begin(number, order),
            Event::Finish(number) => world.finish(number, None),
            Event::HasFinished(number) => match &world.connections[number].waiting {
                Some((order, _)) => Err(format!("no needless wait: {order:?}")),
                None => Ok(()),
            },
            Event::Lose => {
                world.pass(MOMENT);
                world.send(0);
                while let Some(command) = world.nodes[0].in_flight.pop_front() {
                    world.pages(0).on_failure(command.serial, &PageError::Unavailable(String::new()));
                }
                world.note_losses();
                Ok(())
            }
            Event::LagBehind(step) => {
                world.begin_lag(0);
                world.begin(CONNECTIONS_PER_NODE, Order::Perform(step))?;
                world.finish(CONNECTIONS_PER_NODE, Some(0))
            }
        })
    })
}

fn with_world(
    seed: u64,
    is_traced: bool,
    counts: &mut Counts,
    work: impl FnOnce(&mut World<'_>) -> Verdict,
) -> Verdict {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let attach = |node| async move { Ok(crate::attach(&node, "shop").await?) };
    let cluster = runtime.block_on(TestCluster::start(NODES, attach)).unwrap();
    let leader = runtime.block_on(cluster.ready()).unwrap();
    let mut random = Random(seed << 32);
    let program = Program::draw(&mut random);
    let now = Instant::ZERO + HANG;
    let nodes = cluster
        .iter()
        .map(|db| Node { db: db.clone(), now, lags_for: 0, in_flight: VecDeque::new(), held_for: 0 })
        .collect();
    let model = Model::new(Default::default(), Vec::new());
    let odds =
        Odds { loss: random.pick(&[2, 5, 20]), pause: random.pick(&[5, 12, 50]), hold_max: random.pick(&[40, 100]) };
    let connections = Vec::new();
    let mut world = World { random, program, model, nodes, leader, busy_node: 0, odds, connections, counts, is_traced };
    let verdict = work(&mut world);
    (0..NODES).for_each(|node| world.end_lag(node));
    verdict
}

impl Actor {
    fn is_free(&self) -> bool {
        let Observer { state, has_failed, .. } = self.observer;
        self.waiting.is_none() && !state.is_in_transaction && !state.has_version && !has_failed
    }
}

/// One connection of each node only reads. Otherwise all of them would often wait for the same commit.
fn is_reader(number: usize) -> bool {
    number.is_multiple_of(CONNECTIONS_PER_NODE)
}

impl World<'_> {
    fn set_up(&mut self, mutant: Option<Mutant>, hook: impl Fn(&mut Random) -> Option<OwnHook>) {
        // A store opens its files on its own thread, and has no version before that.
        self.catch_up();
        self.pass(Duration::ZERO);
        let Program { page_bytes, auto_vacuum, .. } = self.program;
        let plain = Sqlite::open(":memory:");
        plain
            .script(&format!("PRAGMA page_size = {page_bytes}; PRAGMA auto_vacuum = {auto_vacuum}; {SCHEMA}"))
            .unwrap();
        let image = plain.image().unwrap();
        self.write_first_version(&image);
        self.model = Model::new(self.pages(0).head().unwrap(), image);
        for number in 0..NODES * CONNECTIONS_PER_NODE {
            let node = number / CONNECTIONS_PER_NODE;
            let db = &self.nodes[node].db;
            let is_per_request = self.random.one_in(2);
            let db = if is_per_request { db.per_request() } else { db.clone() };
            let hook = hook(&mut self.random);
            let client = Client::start(db, hook, mutant);
            self.connections.push(Actor {
                client,
                observer: Observer::new(node, hook, is_per_request),
                plan: Plan::new(),
                waiting: None,
            });
        }
    }

    /// The image goes into the file as it is, so that both databases have the same pages.
    fn write_first_version(&self, image: &[u8]) {
        let mut connection = Connection::new(Arc::clone(self.pages(0)));
        let since = self.nodes[0].now;
        let times = LockTimes { since, deadline: since + HANG, hold_max: HANG, is_essential: true };
        let mut commit = pin!(async {
            connection.begin(Intent::Write, times, async { Ok(()) }).await?;
            connection.reserve(times).await?;
            connection.write(0, image)?;
            connection.commit(Kind::Import).await
        });
        while commit.as_mut().now_or_never().map(Result::unwrap).is_none() {
            self.append(self.pages(0).poll_command().unwrap());
        }
    }

    fn next_event(&mut self) -> Verdict {
        match self.random.below(1_000) {
            0 => self.busy_node = self.random.below(NODES as u64) as usize,
            // The write token of a silent node expires after a second, and a wait for the write lock after five.
            1 | 2 => {
                let milliseconds = self.random.pick(&[450, 450, 1_100, 5_500]);
                self.pass(Duration::from_millis(milliseconds));
            }
            3..=7 => self.commit_elsewhere(self.busy_node)?,
            8..=99 => self.pass(MOMENT),
            _ => self.take_turn()?,
        }
        (0..NODES).try_for_each(|node| self.advance_commands(node))
    }

    /// A commit is held back, so that other transactions build on it. Then the seed chooses its fate.
    fn advance_commands(&mut self, node: usize) -> Verdict {
        match self.nodes[node].lags_for {
            0 => {}
            1 => self.end_lag(node),
            _ => {
                self.nodes[node].lags_for -= 1;
                return Ok(());
            }
        }
        let has_commits = self.pages(node).figures().pending_commits > 0;
        let was_idle = self.nodes[node].in_flight.is_empty();
        if self.send(node) && has_commits && was_idle {
            self.nodes[node].held_for = self.random.below(self.odds.hold_max);
        }
        if self.nodes[node].held_for > 0 || self.nodes[node].in_flight.is_empty() {
            self.nodes[node].held_for = self.nodes[node].held_for.saturating_sub(1);
            return Ok(());
        }
        self.nodes[node].held_for = if has_commits { self.random.below(8) } else { 0 };
        let Odds { loss, pause, .. } = self.odds;
        if has_commits && self.random.one_in(pause) {
            return self.commit_elsewhere(node);
        }
        if self.random.one_in(if has_commits { loss } else { 8 * loss }) {
            self.lose(node);
            return Ok(());
        }
        self.deliver(node)
    }

    /// Runs one connection. Writers that have begun get the most turns, because all other writers wait for them.
    fn take_turn(&mut self) -> Verdict {
        let turns = |(number, actor): (usize, &Actor)| match actor {
            Actor { waiting: Some((_, is_woken)), .. } => 24 * usize::from(is_woken()),
            _ if is_reader(number) => 1,
            Actor { observer, .. } if observer.state.is_in_transaction || observer.state.has_cursor => 24,
            Actor { observer, .. } => 12 * usize::from(observer.node == self.busy_node),
        };
        let numbered = self.connections.iter().enumerate();
        let lots: Vec<usize> = numbered.flat_map(|it| vec![it.0; turns(it)]).collect();
        if self.random.below(12) >= lots.len() as u64 {
            // All writers wait.
            self.nodes[self.busy_node].held_for /= 2;
            self.pass(MOMENT);
            return Ok(());
        }
        let number = self.random.pick(&lots);
        let Actor { observer, plan, waiting: None, .. } = &mut self.connections[number] else {
            return self.resume(number);
        };
        let order = self.program.next(&mut self.random, observer, plan, !is_reader(number));
        self.begin(number, order)
    }

    fn begin(&mut self, number: usize, order: Order) -> Verdict {
        let observer = &mut self.connections[number].observer;
        match &order {
            Order::Perform(step) => observer.on_begin(step, &self.model),
            Order::BeginConfirmed => observer.on_request(&self.model),
            _ => {}
        }
        self.run(number, order.clone(), order)
    }

    /// Lets a connection go on if its wait has ended.
    fn resume(&mut self, number: usize) -> Verdict {
        match self.connections[number].waiting.take_if(|(_, is_woken)| is_woken()) {
            Some((order, _)) => self.run(number, order, Order::Resume),
            None => Ok(()),
        }
    }

    /// Sends `message` to a connection that works on `order`, and checks its report.
    fn run(&mut self, number: usize, order: Order, message: Order) -> Verdict {
        let Actor { client, observer, waiting, .. } = &mut self.connections[number];
        let pages = &self.nodes[observer.node].db.replica.pages;
        let has_waited = message == Order::Resume;
        let before = pages.figures().latest;
        let is_beside_pending = pages.head() != Ok(before);
        let report = client.run(message)?;
        let latest = pages.figures().latest;
        if self.is_traced {
            let outcome = if let Report::Done(outcome, _) = &report { format!("{outcome:?}") } else { "waits".into() };
            println!("node {}, connection {number}, {:?}: {order:?}: {outcome}", observer.node, observer.hook);
        }
        let mut count = |name, has_happened| *self.counts.entry(name).or_default() += u64::from(has_happened);
        if let Order::Perform(step) = &order
            && latest != before
        {
            count("commits on top of a pending commit", is_beside_pending);
            observer.on_proposal(step, latest, before, &mut self.model)?;
        }
        match (report, order) {
            (Report::Waits(is_woken), order) if Lag::of(pages).is_awaited() => {
                *waiting = Some((order, is_woken));
                let node = observer.node;
                self.end_lag(node);
                self.resume(number)
            }
            (Report::Waits(is_woken), order) => {
                let verdict = if let Order::Perform(step) = &order { observer.on_wait(step) } else { Ok(()) };
                *waiting = Some((order, is_woken));
                verdict
            }
            (Report::Done(outcome, state), Order::Perform(step)) => {
                let State { is_writing, .. } = observer.state;
                count("successful steps", outcome.is_ok());
                count("failed steps", outcome.is_err() && !is_violation(&outcome));
                count("reads beside a pending commit", outcome.is_ok() && step.is_read() && is_beside_pending);
                count("violations that have awaited a commit", has_waited && is_writing && is_violation(&outcome));
                count("rollbacks", outcome.is_ok() && is_writing && step == Step::Run("ROLLBACK".to_owned()));
                let (node, must_be_found) = (observer.node, is_violation(&outcome));
                observer.on_end(step, outcome, state, &mut self.model)?;
                if must_be_found { self.look_around(node) } else { Ok(()) }
            }
            (Report::Done(Ok(_), _), Order::BeginConfirmed) => {
                observer.begin_confirmed();
                Ok(())
            }
            (Report::Done(outcome, _), _) => {
                count("confirmations", outcome.is_ok());
                observer.end_confirmed(&outcome, &self.model)
            }
        }
    }

    /// Lets a connection finish its order, with no fault but the silence of `paused`.
    fn finish(&mut self, number: usize, paused: Option<usize>) -> Verdict {
        for _ in 0..TURNS_MAX {
            self.resume(number)?;
            if self.connections[number].waiting.is_none() {
                return Ok(());
            }
            let mut is_quiet = true;
            for node in (0..NODES).filter(|node| Some(*node) != paused) {
                self.end_lag(node);
                self.send(node);
                is_quiet &= self.nodes[node].in_flight.is_empty();
                self.deliver(node)?;
            }
            if is_quiet {
                self.pass(TURN);
            }
        }
        Err(format!("no hang: connection {number} still waits"))
    }

    /// This node stands still with its commands. Another one takes the write token from it, and commits. In half of
    /// the cases, this node then goes on without knowing that.
    fn commit_elsewhere(&mut self, paused: usize) -> Verdict {
        let is_elsewhere = |it: &Actor| it.observer.node != paused && it.is_free();
        let Some(number) = self.connections.iter().rposition(is_elsewhere) else { return Ok(()) };
        *self.counts.entry("commits beside a paused node").or_default() += 1;
        self.nodes[paused].held_for = 40;
        if self.random.one_in(2) {
            self.begin_lag(paused);
        }
        let news = self.program.news(&mut self.random);
        self.begin(number, Order::Perform(news))?;
        self.finish(number, Some(paused))?;
        // The first query would end the lag.
        if self.nodes[paused].lags_for > 0 && !self.random.one_in(4) { Ok(()) } else { self.look_around(paused) }
    }

    fn begin_lag(&mut self, node: usize) {
        (0..NODES).for_each(|node| self.end_lag(node));
        Lag::of(self.pages(node)).begin();
        self.nodes[node].lags_for = 40;
        *self.counts.entry("lags").or_default() += 1;
    }

    fn end_lag(&mut self, node: usize) {
        if std::mem::take(&mut self.nodes[node].lags_for) > 0 {
            self.trace(format_args!("node {node} catches up"));
            Lag::of(self.pages(node)).end();
            self.catch_up();
            self.note_losses();
        }
    }

    /// Programs act on news. So the free connections of this node run a query, and so do a few of other nodes.
    fn look_around(&mut self, node: usize) -> Verdict {
        for number in 0..self.connections.len() {
            let actor = &self.connections[number];
            if actor.is_free() && (actor.observer.node == node || self.random.one_in(12)) {
                let lookup = self.program.lookup();
                self.begin(number, Order::Perform(lookup))?;
            }
        }
        Ok(())
    }

    /// Returns whether the node had a command.
    fn send(&mut self, node: usize) -> bool {
        let Some(command) = self.pages(node).poll_command() else { return false };
        self.trace(format_args!("node {node} sends {}", command.serial));
        self.nodes[node].in_flight.push_back(command);
        true
    }

    /// A command reaches the log, usually the oldest one.
    fn deliver(&mut self, node: usize) -> Verdict {
        let Some(command) = self.take_command(node) else { return Ok(()) };
        let serial = command.serial;
        self.append(command);
        let pages = Arc::clone(self.pages(node));
        let image = || {
            let reader = Connection::reader(Arc::clone(&pages)).unwrap();
            let mut image = vec![0; reader.bytes() as usize];
            reader.read(0, &mut image).unwrap();
            image
        };
        self.model.on_applied(pages.head().unwrap(), image)?;
        self.trace(format_args!("the log has {serial} of node {node}, and version {:?}", self.model.chain.last()));
        self.note_losses();
        Ok(())
    }

    /// The node gives a command up. With an unknown outcome, the command may still reach the log.
    fn lose(&mut self, node: usize) {
        let Some(command) = self.take_command(node) else { return };
        let is_unknown = self.random.one_in(2);
        let error = if is_unknown { PageError::Unknown(String::new()) } else { PageError::Unavailable(String::new()) };
        self.trace(format_args!("node {node} gives {} up: {error:?}", command.serial));
        self.pages(node).on_failure(command.serial, &error);
        if is_unknown && self.random.one_in(2) {
            self.nodes[node].in_flight.push_back(command);
        }
        self.note_losses();
    }

    fn take_command(&mut self, node: usize) -> Option<Command> {
        let in_flight = &mut self.nodes[node].in_flight;
        let is_reordered = in_flight.len() > 1 && self.random.one_in(8);
        in_flight.remove(is_reordered.into())
    }

    /// Returns when all nodes that do not lag have applied the command.
    fn append(&self, command: Command) {
        let lags = self.nodes[self.leader].lags_for > 0;
        self.nodes[(self.leader + usize::from(lags)) % NODES].db.replica.append(command, HANG);
        self.catch_up();
    }

    fn catch_up(&self) {
        for node in self.nodes.iter().filter(|node| node.lags_for == 0) {
            slimcluster_harness::until(HANG, "a node catches up", || node.db.replica.has_caught_up());
        }
    }

    fn note_losses(&mut self) {
        for node in 0..NODES {
            self.model.on_latest(node, self.pages(node).figures().latest);
        }
    }

    fn pass(&mut self, time: Duration) {
        for node in self.nodes.iter_mut().filter(|node| node.lags_for == 0) {
            node.now += time;
            node.db.replica.set_time(node.now);
        }
    }

    fn pages(&self, node: usize) -> &Arc<Pages> {
        &self.nodes[node].db.replica.pages
    }

    fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{event}");
        }
    }
}
