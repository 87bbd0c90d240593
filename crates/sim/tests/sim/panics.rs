//! If a simulation panics, its seed is printed before anything else.

use std::process::Command;

use slimcluster_core::Index;
use slimcluster_core::base::random::Random;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::Machine;
use slimcluster_sim::checkers::Verdict;
use slimcluster_sim::cluster::network::Endpoint;
use slimcluster_sim::load::workload::{Build, OperationId, Request, Wanted, Workload};
use slimcluster_sim::run::parameters::Profile;
use slimcluster_sim::{Plan, RunOptions, registers, run_workload};

/// The test starts itself again with this environment variable. The second process panics.
const PANICS: &str = "SIM_TEST_PANICS";

#[test]
fn a_panic_names_its_seed_before_anything_else() {
    if std::env::var_os(PANICS).is_some() {
        let panicking = |plan: &Plan| -> Box<dyn Workload> { Box::new(Panicking(registers(plan))) };
        let failure =
            run_workload(&Plan::draw(77, Some(Profile::General)), RunOptions::default(), &panicking).unwrap_err();
        assert_eq!((failure.violation.property, failure.violation.detail.as_str()), ("no panic", "too much"));
        assert!(failure.to_string().contains("replay 77"), "{failure}");
        return;
    }
    let mut again = Command::new(std::env::current_exe().expect("this test"));
    again.args(["--exact", "panics::a_panic_names_its_seed_before_anything_else", "--nocapture"]).env(PANICS, "1");
    let output = again.output().expect("this test, again");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    assert_eq!(said.lines().find(|line| !line.is_empty()), Some("seed 77 panics"), "{said}");
    assert_eq!(said.matches("too much").count(), 1, "the second run of the failure is silent: {said}");
}

/// The usual workload, with a panic when the first operation begins.
struct Panicking(Box<dyn Workload>);

impl Workload for Panicking {
    fn machine_name(&self) -> &str {
        self.0.machine_name()
    }

    fn start(&mut self, endpoint: Endpoint, build: Build) -> Box<dyn Machine> {
        self.0.start(endpoint, build)
    }

    fn begin(&mut self, _: u64, _: usize, _: Wanted, _: &mut Random) -> (OperationId, Request) {
        panic!("too much")
    }

    fn on_committed(&mut self, _: u64, _: OperationId, _: Index, _: &Reply) -> Verdict {
        Ok(())
    }

    fn on_read(&mut self, _: u64, _: OperationId, _: Endpoint) -> Verdict {
        Ok(())
    }
}
