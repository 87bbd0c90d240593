//! The writes of a node whose disk is slower than its clients.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::support::{self, turn};
use crate::samples::formed_by;
use serde::{Deserialize, Serialize};
use slimcluster_core::io::{CommandKind, Commands, Input, Outcome, Output, RequestId};
use slimcluster_core::log::snapshots::MemorySnapshots;
use slimcluster_core::log::storage::Write;
use slimcluster_core::machine::{
    ApplyContext, Budget, CODEC_MESSAGE_PACK, Codec as _, Host, MessagePack, StateMachine, Typed,
};
use slimcluster_core::node::Node;
use slimcluster_core::{Generation, Instant, MachineId, NodeId, RunKind};

const ALL: Budget = Budget { entries_max: usize::MAX, bytes_max: usize::MAX };
/// The time in which the disk writes one entry.
const ENTRY: Duration = Duration::from_millis(1);

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, _: &ApplyContext, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// A cluster of one node. Each client submits its next command when it has the outcome of the last one.
struct Trial {
    node: Node,
    host: Host,
    now: Instant,
    queue: Vec<Write>,
    /// The disk is busy with these writes until this time.
    writing: Option<(Instant, Vec<Write>)>,
    arrived: VecDeque<Input>,
    machine: MachineId,
    last_request: u64,
    /// Commands that were written to the log. The next two fields count outcomes.
    written: u64,
    applied: u64,
    failed: u64,
}

impl Trial {
    fn new() -> Self {
        let node = support::Host::start(1, formed_by(1)).node;
        let mut host = Host::new(NodeId(1), Generation(1), Arc::new(MemorySnapshots::default()), u64::MAX);
        host.register("count", Box::new(Typed::<Count>::new())).unwrap();
        Trial {
            node,
            host,
            now: Instant::ZERO,
            queue: Vec::new(),
            writing: None,
            arrived: VecDeque::new(),
            machine: MachineId(0),
            last_request: 0,
            written: 0,
            applied: 0,
            failed: 0,
        }
    }

    fn submit(&mut self) {
        self.last_request += 1;
        let request = RequestId(self.last_request);
        let (machine, command) = (self.machine, MessagePack.encode(&()).unwrap());
        let commands = Commands::one(CommandKind { machine, codec: CODEC_MESSAGE_PACK, version: 1 }, &command);
        self.arrived.push_back(Input::Submit { request, commands });
    }

    /// Runs until `end`. Before `submits_until`, each outcome is followed by a new command.
    fn run(&mut self, end: Instant, submits_until: Instant) {
        while self.now < end {
            turn(&mut self.node, self.now, self.arrived.drain(..));
            while let Some(output) = self.node.poll_output() {
                self.carry_out(output, submits_until);
            }
            if self.writing.is_none() && !self.queue.is_empty() {
                self.write(self.now);
            }
            let written = self.writing.as_ref().map(|(until, _)| *until);
            if self.arrived.is_empty() {
                self.now = self.node.poll_timeout().into_iter().chain(written).chain([end]).min().unwrap();
            }
            if let Some((_, writes)) = self.writing.take_if(|(until, _)| *until <= self.now) {
                self.arrived.extend(writes.last().map(|write| Input::Written(write.seq)));
            }
        }
    }

    /// At the time `at`, the disk starts to write everything that waits for it.
    fn write(&mut self, at: Instant) {
        let writes = std::mem::take(&mut self.queue);
        let runs = writes.iter().flat_map(|write| &write.runs);
        let entries: u64 = runs.clone().map(|run| run.count()).sum();
        self.written += runs.filter(|run| run.kind() == RunKind::Command).map(|run| run.count()).sum::<u64>();
        self.writing = Some((at + ENTRY * entries as u32, writes));
    }

    fn carry_out(&mut self, output: Output, submits_until: Instant) {
        match output {
            Output::Write(write) => self.queue.push(write),
            Output::Restore(baseline) => self.host.restore(baseline).unwrap(),
            Output::Apply(runs) => {
                self.host.apply(runs);
                while let Some(applied) = self.host.step(ALL) {
                    self.machine = applied.machines.first().map_or(self.machine, |(_, id)| *id);
                    self.arrived.push_back(Input::Applied(applied));
                }
            }
            Output::Submitted { outcomes, .. } => {
                match outcomes[..] {
                    [Outcome::Committed { .. }] => self.applied += 1,
                    _ => self.failed += 1,
                }
                if self.now < submits_until {
                    self.submit();
                }
            }
            _ => {}
        }
    }
}

/// Returns how many commands were written, applied and failed. With `stands_still`, the disk first pauses for 2 s.
fn work(clients: u64, stands_still: bool) -> (u64, u64, u64) {
    let mut trial = Trial::new();
    let at = |millis: u64| Instant::from_micros(millis * 1_000);
    trial.run(at(2_000), at(0));
    for _ in 0..clients {
        trial.submit();
    }
    if stands_still {
        trial.writing = Some((at(4_000), Vec::new()));
    }
    trial.run(at(30_000), at(10_000));
    (trial.written, trial.applied, trial.failed)
}

/// A command that waits for the disk is not written again, because that would only make it wait longer.
#[test]
fn every_command_is_written_once_however_slow_the_disk_is() {
    for clients in [500, 1_500, 3_000] {
        for stands_still in [false, true] {
            let (written, applied, failed) = work(clients, stands_still);
            println!(
                "{clients} clients, standstill {stands_still}: {written} written, {applied} applied, {failed} failed"
            );
            assert!(failed == 0 && written == applied, "{written} written, {applied} applied, {failed} failed");
        }
    }
}
