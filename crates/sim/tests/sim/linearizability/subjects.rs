//! Small services for the tests of the linearizability checker: a register and a log.

use slimcluster_core::base::random::Random;
use slimcluster_sim::checkers::linearizability::Model;

/// A model that can also produce test histories: it draws requests and answers them.
pub trait Subject: Model<Input: Clone, Output: Clone + PartialEq> + Default {
    /// A random request.
    fn draw_input(rng: &mut Random, number: u64) -> Self::Input;
    /// The next state, and the right answer.
    fn respond(state: &Self::State, input: &Self::Input) -> (Self::State, Self::Output);
    /// A random answer, right or wrong.
    fn draw_output(rng: &mut Random) -> Self::Output;
}

/// A register with compare-and-swap.
#[derive(Default)]
pub struct Register;

#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Read,
    Write(u64),
    Swap { from: u64, to: u64 },
}

#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    Value(u64),
    Written,
    Swapped(bool),
}

impl Model for Register {
    type State = u64;
    type Input = Request;
    type Output = Answer;

    fn initial(&self) -> u64 {
        0
    }

    fn step(&self, state: &u64, input: &Request, output: Option<&Answer>) -> Option<u64> {
        let (next, answer) = Register::respond(state, input);
        output.is_none_or(|output| *output == answer).then_some(next)
    }

    fn is_read(&self, input: &Request) -> bool {
        *input == Request::Read
    }
}

impl Subject for Register {
    fn draw_input(rng: &mut Random, _: u64) -> Request {
        match rng.below(3) {
            0 => Request::Read,
            1 => Request::Write(rng.below(3)),
            _ => Request::Swap { from: rng.below(3), to: rng.below(3) },
        }
    }

    fn respond(state: &u64, input: &Request) -> (u64, Answer) {
        match *input {
            Request::Read => (*state, Answer::Value(*state)),
            Request::Write(value) => (value, Answer::Written),
            Request::Swap { from, to } if from == *state => (to, Answer::Swapped(true)),
            Request::Swap { .. } => (*state, Answer::Swapped(false)),
        }
    }

    fn draw_output(rng: &mut Random) -> Answer {
        match rng.below(4) {
            0 => Answer::Written,
            1 => Answer::Swapped(rng.chance(1, 2)),
            _ => Answer::Value(rng.below(3)),
        }
    }
}

/// A log. An append returns its position, a read returns all entries.
#[derive(Default)]
pub struct Log;

#[derive(Clone, Debug, PartialEq)]
pub enum LogInput {
    Append(u64),
    Read,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LogOutput {
    Place(usize),
    Entries(Vec<u64>),
}

impl Model for Log {
    type State = Vec<u64>;
    type Input = LogInput;
    type Output = LogOutput;

    fn initial(&self) -> Vec<u64> {
        Vec::new()
    }

    fn step(&self, state: &Vec<u64>, input: &LogInput, output: Option<&LogOutput>) -> Option<Vec<u64>> {
        let (next, answer) = Log::respond(state, input);
        output.is_none_or(|output| *output == answer).then_some(next)
    }

    fn is_read(&self, input: &LogInput) -> bool {
        *input == LogInput::Read
    }
}

impl Subject for Log {
    fn draw_input(rng: &mut Random, number: u64) -> LogInput {
        if rng.chance(1, 3) { LogInput::Read } else { LogInput::Append(number) }
    }

    fn respond(state: &Vec<u64>, input: &LogInput) -> (Vec<u64>, LogOutput) {
        match input {
            LogInput::Append(entry) => ([state.as_slice(), &[*entry]].concat(), LogOutput::Place(state.len())),
            LogInput::Read => (state.clone(), LogOutput::Entries(state.clone())),
        }
    }

    fn draw_output(rng: &mut Random) -> LogOutput {
        LogOutput::Place(rng.below(4) as usize)
    }
}
