//! The operations of the clients. Each client runs one operation at a time, every time on a random node.
//!
//! A workload decides which operations the clients send, and checks the answers. The world decides when and where an
//! operation begins and ends. `registers` is the workload of the project's own tests. The test kit for users has a
//! workload for the user's state machine.

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::io::Refused;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{Applied, Machine};
use slimcluster_core::{CommandId, Index, MachineId};

use crate::checkers::Verdict;
use crate::cluster::network::Endpoint;

#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub id: OperationId,
    pub client: usize,
    /// The second of two simultaneous requests for one outcome. The answers must not contradict each other.
    pub echo: bool,
    /// The command is in one batch with that of the request before it.
    pub follows: bool,
    /// In virtual microseconds.
    pub began: u64,
}

#[derive(Clone, Debug)]
pub struct Client {
    pub rng: Random,
    pub busy: bool,
    /// The client has acted before its time, and the event for that time is still planned.
    pub is_early: bool,
    /// A command with an unknown outcome, and the process that it was submitted to.
    pub unknown: Option<(Endpoint, CommandId, Operation)>,
}

impl Client {
    pub fn new(rng: Random) -> Self {
        Client { rng, busy: false, is_early: false, unknown: None }
    }
}

/// The number of an operation, unique in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(pub u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Command {
        codec: u8,
        /// The version of the command's type.
        version: u32,
        bytes: Bytes,
    },
    /// A linearizable read.
    Read,
}

/// The kind of operation that a client must begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The workload decides.
    Anything,
    Command,
    Read,
}

impl Wanted {
    /// Draws whether the operation is a read. With [`Wanted::Anything`], one operation in four is a read.
    pub fn draws_read(self, rng: &mut Random) -> bool {
        match self {
            Wanted::Anything => rng.chance(1, 4),
            Wanted::Command => false,
            Wanted::Read => true,
        }
    }
}

/// An operation begins once and ends at most once, with `on_committed`, `on_refused`, `on_read` or `on_read_refused`.
/// An operation with an unknown outcome does not end, and may still take effect. Times are virtual microseconds.
pub trait Workload: Send {
    fn machine_name(&self) -> &str;

    /// Creates the state machine of a process that starts with this build.
    fn start(&mut self, endpoint: Endpoint, build: Build) -> Box<dyn Machine>;

    fn end(&mut self, _endpoint: Endpoint) {}

    fn begin(&mut self, at: u64, client: usize, wanted: Wanted, rng: &mut Random) -> (OperationId, Request);

    /// The command was applied at `index`. `reply` is still encoded.
    fn on_committed(&mut self, at: u64, operation: OperationId, index: Index, reply: &Reply) -> Verdict;

    /// The command was not applied and never will be.
    fn on_refused(&mut self, _operation: OperationId, _refused: Refused) -> Verdict {
        Ok(())
    }

    /// The replica of this process may be read now. The operation ends with the result.
    fn on_read(&mut self, at: u64, operation: OperationId, endpoint: Endpoint) -> Verdict;

    /// The read was given up and has no effect.
    fn on_read_refused(&mut self, _operation: OperationId) {}

    fn on_applied(&mut self, _endpoint: Endpoint) -> Verdict {
        Ok(())
    }

    /// At the end of the run: checks that this process holds everything that was acknowledged.
    fn audit(&mut self, _endpoint: Endpoint) -> Verdict {
        Ok(())
    }

    /// At the end of the run: checks that need all operations.
    fn finish(&mut self) -> Verdict {
        Ok(())
    }

    /// Commands that at least one replica has applied.
    fn applied(&self) -> u64 {
        0
    }
}

/// The id of the state machine `name`, if the log has just named it.
pub(crate) fn machine_id(applied: &Applied, name: &str) -> Option<MachineId> {
    applied.machines.iter().find(|(machine, _)| machine == name).map(|(_, id)| *id)
}

/// A build of the state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Build {
    /// All nodes begin with this build.
    #[default]
    Old,
    /// This build has new commands and fields, and a higher version.
    New,
}
