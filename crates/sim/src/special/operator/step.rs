//! One step of the operator, and its text in a plan, such as `stop n1 n3` or `voters 5`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::run::parameters::NODES_MAX;

/// The longest wait in seconds, and so the highest number in a step.
pub(super) const NUMBER_MAX: usize = 120;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Step {
    pub verb: Verb,
    /// Nodes by their places, so `n1` is 0. `Voters` and `Wait` have one plain number instead.
    pub numbers: Vec<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// The nodes stop gracefully, at the same time.
    Stop,
    /// Each node stops gracefully when the one before it has ended.
    StopInTurn,
    Kill,
    PowerOff,
    /// A node that is no member yet scales the cluster up.
    Start,
    Drain,
    /// The nodes stop gracefully, and never return.
    ScaleDown,
    /// `slimcluster remove`.
    Remove,
    /// Each node is killed, and starts with an empty disk under the same name.
    Replace,
    /// `slimcluster voters --only`.
    Choose,
    /// `slimcluster voters N`.
    Voters,
    /// This many seconds pass.
    Wait,
    /// The operator believes the health of the cluster. If it is green, the first of these nodes that runs is killed.
    Check,
    /// The zones of these nodes lose power, node by node, with pauses of up to 15 s.
    FailZone,
    /// The members in the zones of these nodes start in the same way.
    StartZone,
    /// The first node and each of the others no longer reach each other.
    Cut,
    /// The first node gets a random cause of the health table, and the last troubled node is cured.
    Trouble,
    /// The cuts and the trouble of these nodes end.
    Heal,
}

impl Verb {
    /// Every verb with its word, and its weight among the steps that a seed draws.
    pub(super) const ALL: &'static [(Verb, &'static str, usize)] = &[
        (Verb::Stop, "stop", 3),
        (Verb::StopInTurn, "stop-in-turn", 3),
        (Verb::Kill, "kill", 2),
        (Verb::PowerOff, "power-off", 1),
        (Verb::Start, "start", 6),
        (Verb::Drain, "drain", 1),
        (Verb::ScaleDown, "scale-down", 1),
        (Verb::Remove, "remove", 1),
        (Verb::Replace, "replace", 1),
        (Verb::Choose, "choose", 2),
        (Verb::Voters, "voters", 1),
        (Verb::Wait, "wait", 2),
        (Verb::Check, "check", 5),
        (Verb::FailZone, "fail-zone", 1),
        (Verb::StartZone, "start-zone", 1),
        (Verb::Cut, "cut", 5),
        (Verb::Trouble, "trouble", 4),
        (Verb::Heal, "heal", 1),
    ];

    pub fn takes_nodes(self) -> bool {
        !matches!(self, Verb::Voters | Verb::Wait)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Verb::ALL.iter().find(|(verb, ..)| *verb == self.verb).map_or("", |(_, word, _)| word))?;
        for number in &self.numbers {
            if self.verb.takes_nodes() { write!(f, " n{}", number + 1)? } else { write!(f, " {number}")? }
        }
        Ok(())
    }
}

impl From<Step> for String {
    fn from(step: Step) -> String {
        step.to_string()
    }
}

impl TryFrom<String> for Step {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut words = text.split_whitespace();
        let first = words.next();
        let Some(&(verb, ..)) = Verb::ALL.iter().find(|(_, word, _)| Some(*word) == first) else {
            let known: Vec<&str> = Verb::ALL.iter().map(|(_, word, _)| *word).collect();
            return Err(format!("the step {text:?} must begin with one of: {}", known.join(", ")));
        };
        if verb.takes_nodes() {
            let place = |word: &str| (0..NODES_MAX).find(|place| word == format!("n{}", place + 1));
            let numbers: Option<Vec<usize>> = words.map(place).collect();
            let numbers = numbers.ok_or_else(|| format!("the step {text:?} takes the nodes n1 to n{NODES_MAX}"))?;
            return Ok(Step { verb, numbers });
        }
        match (words.next().map(str::parse), words.next()) {
            (Some(Ok(number @ 0..=NUMBER_MAX)), None) => Ok(Step { verb, numbers: vec![number] }),
            _ => Err(format!("the step {text:?} takes one number from 0 to {NUMBER_MAX}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_reads_back_from_its_text() {
        assert_eq!(Step::try_from("stop n3 n1".to_owned()), Ok(Step { verb: Verb::Stop, numbers: vec![2, 0] }));
        for text in ["stop-in-turn n9 n1", "voters 0", "wait 120", "check"] {
            assert_eq!(Step::try_from(text.to_owned()).unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_wrong_step_is_named() {
        for text in ["", "dance n1", "stop n0", "stop n10", "kill 1", "wait", "wait n1", "wait 121", "voters 1 2"] {
            let error = Step::try_from(text.to_owned()).unwrap_err();
            assert!(error.starts_with(&format!("the step {text:?} ")), "{error}");
        }
    }
}
