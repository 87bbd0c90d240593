//! `slimcluster compare`: shows whether the in-memory state machines of the other nodes equal those of the node at
//! `--url`. A difference means that the replicas have diverged.

use std::fmt::Write as _;

use serde::Deserialize;

use crate::node::{Failure, Node};
use crate::text;

const PATH: &str = "/admin/compare";

#[derive(Deserialize)]
struct Comparison {
    node: String,
    states: Vec<State>,
}

/// The names of the other nodes, by how their copy of one state machine compares.
#[derive(Default, Deserialize)]
struct State {
    machine: String,
    equal: Vec<String>,
    differing: Vec<String>,
    /// Their states differ, but so do their builds, so that proves nothing.
    other_build: Vec<String>,
    /// They are down, or have not answered in time.
    not_compared: Vec<String>,
    /// The encoding of the state varies or fails, or its checks are off.
    cannot_be_compared: Vec<String>,
}

/// Returns the output, and whether all states that can be compared are proven equal.
pub fn run(node: &Node, json: bool) -> Result<(Vec<u8>, Result<(), Failure>), Failure> {
    let answer = node.send("POST", PATH, b"")?;
    let comparison: Comparison = node.read(&answer, PATH)?;
    let output = if json { text::line(&node.read(&answer, PATH)?) } else { comparison.lines().into_bytes() };
    Ok((output, comparison.verdict().map_err(|reason| reason.to_owned().into())))
}

impl Comparison {
    fn lines(&self) -> String {
        if self.states.is_empty() {
            return format!("{} has nothing to compare: no command has changed a state machine in memory\n", self.node);
        }
        let mut lines = String::new();
        for State { machine, equal, differing, other_build, not_compared, cannot_be_compared } in &self.states {
            let _ = writeln!(lines, "{machine:?} on {}", self.node);
            for (verdict, nodes) in [
                ("equal", equal),
                ("DIFFERENT", differing),
                ("other build", other_build),
                ("not compared", not_compared),
                ("cannot be compared", cannot_be_compared),
            ] {
                if !nodes.is_empty() {
                    let _ = writeln!(lines, "  {verdict}: {}", nodes.join(", "));
                }
            }
            if !cannot_be_compared.is_empty() {
                lines += "    its encoding varies or fails, or `BACKGROUND_CHECKS` is false\n";
            }
        }
        lines
    }

    fn verdict(&self) -> Result<(), &'static str> {
        if self.states.iter().any(|state| !state.differing.is_empty()) {
            Err("the replicas differ. If only the order of a `Serialize` depends on the process, set \
                 `BACKGROUND_CHECKS` to false in that state machine. Otherwise make `apply` deterministic, and replace \
                 the data of the node that deviates")
        } else if self.states.iter().any(|state| !state.other_build.is_empty() || !state.not_compared.is_empty()) {
            Err("not all nodes could be compared: try again when they all run, with the same build")
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_states_are_a_success() {
        let of = |[equal, differing, other_build, not_compared]: [&str; 4]| {
            let names = |list: &str| list.split_whitespace().map(str::to_owned).collect();
            let (equal, differing) = (names(equal), names(differing));
            let (other_build, not_compared) = (names(other_build), names(not_compared));
            let state =
                State { machine: "stock".to_owned(), equal, differing, other_build, not_compared, ..State::default() };
            Comparison { node: "a".to_owned(), states: vec![state] }
        };
        assert_eq!(of(["b c", "", "", ""]).verdict(), Ok(()));
        for open in [["b", "", "c", ""], ["b", "", "", "c"]] {
            assert!(of(open).verdict().unwrap_err().starts_with("not all nodes"));
        }
        let mut varying = of([""; 4]);
        varying.states[0].cannot_be_compared.push("b".to_owned());
        let reason = "    its encoding varies or fails, or `BACKGROUND_CHECKS` is false\n";
        assert_eq!(
            (varying.verdict(), varying.lines()),
            (Ok(()), format!("\"stock\" on a\n  cannot be compared: b\n{reason}"))
        );
        let odd = of(["b", "c", "", "d"]);
        assert!(odd.verdict().unwrap_err().starts_with("the replicas differ"));
        assert_eq!(odd.lines(), "\"stock\" on a\n  equal: b\n  DIFFERENT: c\n  not compared: d\n");
    }
}
