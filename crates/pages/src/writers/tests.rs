//! Runs the golden scripts in `testscripts/token` against the write token policy of one process, writer 1.
//!
//! A script feeds in ledgers, outcomes and time. The output shows each change of the policy's decisions, to the
//! millisecond.

use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_harness::golden::{Args, Script, Time, run_scripts};

use crate::writers::token::{LocalDemand, WriteToken};
use crate::{CommitId, WriterId};

#[test]
fn golden_scripts() {
    run_scripts::<Process>("token");
}

struct Process {
    token: WriteToken,
    now: Instant,
    /// Since when the first waiter has waited, and whether it has caught up.
    waiter: Option<(Instant, bool)>,
    /// The decisions that were last printed.
    shown: [String; 4],
}

impl Default for Process {
    fn default() -> Self {
        Process { token: WriteToken::new(WriterId(1)), now: Instant::ZERO, waiter: None, shown: Default::default() }
    }
}

impl Script for Process {
    fn run(&mut self, name: &str, args: &mut Args) -> Vec<String> {
        match name {
            // queue WRITER.. [head=WRITER] [staging] [quiet]: the next ledger. Without `quiet`, its holder was active.
            "queue" => {
                let mut ledger = self.token.ledger.clone();
                ledger.activity += u64::from(!args.flag("quiet"));
                ledger.staged = args.flag("staging").then(Default::default);
                ledger.head = CommitId(WriterId(args.get("head").unwrap_or(0)), 1);
                ledger.queue = args.rest().into_iter().map(WriterId).collect();
                self.token.on_ledger(self.now, &ledger);
            }
            "answer" => {
                self.token.on_answer(self.now, Some(args.time("sent").map_or(self.now, |at| Instant::ZERO + at)));
                self.token.end_passing();
            }
            "failure" => {
                self.token.on_answer(self.now, None);
                self.token.end_passing();
            }
            "home" => self.token.is_home = !args.flag("no"),
            "election" => self.token.on_new_leader(self.now),
            // Without this command, the next waiter has always just come.
            "waiter" => self.waiter = Some((self.now, args.flag("caught_up"))),
            "needed" => self.token.on_needed(self.now),
            "transaction" => {
                self.token.on_transaction(self.now);
                self.token.on_shared(args.get("callers").unwrap_or(1));
            }
            "passing" => self.token.is_passing = true,
            "stopping" => self.token.is_stopping = true,
            "wait" => {
                let step = |_| {
                    self.now += Duration::from_millis(1);
                    self.changes()
                };
                return (0..args.word::<Time>().0.as_millis()).flat_map(step).collect();
            }
            _ => panic!("there is no command {name}"),
        }
        self.changes()
    }

    fn effects(&mut self) -> Vec<String> {
        Vec::new()
    }
}

impl Process {
    fn changes(&mut self) -> Vec<String> {
        let Process { token, now, .. } = &*self;
        let (since, has_caught_up) = self.waiter.unwrap_or((*now, false));
        let demand = |is_writing, has_waiters: bool| LocalDemand {
            is_writing,
            waits_since: has_waiters.then_some(since),
            has_caught_up,
        };
        let decide = |case: &str, is_writing, has_waiters| {
            let demand = demand(is_writing, has_waiters);
            let action = token.next_action(*now, demand).map_or("nothing".to_owned(), |action| format!("{action:?}"));
            let pass = token.pass_with_commit(*now, demand).filter(|_| token.is_held());
            format!("{case}: {action}{}", pass.map(|pass| format!(", or {pass:?} with a commit")).unwrap_or_default())
        };
        let decisions = [
            (if token.is_usable(*now, demand(false, true)) { "usable" } else { "not usable" }).to_owned(),
            decide("if idle", false, false),
            decide("with waiters", false, true),
            decide("while writing", true, false),
        ];
        let changed = decisions.iter().zip(&self.shown).filter(|(new, old)| new != old);
        let lines = changed.map(|(new, _)| format!("{} ms {new}", now.since(Instant::ZERO).as_millis())).collect();
        self.shown = decisions;
        lines
    }
}
