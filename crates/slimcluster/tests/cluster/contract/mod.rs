//! Runs the tests of `slimcluster::contract` on our own plug-ins, and shows that each fails for a plug-in with a flaw.

mod codec;
mod faulty_disk;
mod flawed_storage;
mod flawed_transport;
mod storage;
mod transport;

/// Expects that `check` panics for each pair of flaw and promise. The checks run in parallel, because some are slow.
fn assert_all_fail<Flaw, Promise>(flaws: &[(Flaw, Promise)], check: impl Fn(Flaw, Promise) + Sync)
where
    Flaw: Copy + std::fmt::Debug + Send,
    Promise: Copy + Send,
{
    std::thread::scope(|scope| {
        let check = &check;
        let start = |&(flaw, promise): &(Flaw, Promise)| (flaw, scope.spawn(move || check(flaw, promise)));
        for (flaw, thread) in flaws.iter().map(start).collect::<Vec<_>>() {
            assert!(thread.join().is_err(), "{flaw:?} was not noticed");
        }
    });
}

#[test]
fn each_promise_has_a_test_and_a_flaw() {
    let macros = include_str!("../../../src/contract/macros.rs");
    let files = [
        (include_str!("../../../src/contract/storage.rs"), include_str!("storage.rs")),
        (include_str!("../../../src/contract/transport.rs"), include_str!("transport.rs")),
        (include_str!("../../../src/contract/codec.rs"), include_str!("codec.rs")),
    ];
    for (promises, flaws) in files {
        let functions = promises.lines().filter_map(|line| line.strip_prefix("pub ")?.split_once("fn "));
        for (_, function) in functions {
            let name = function.split(['(', '<']).next().unwrap();
            assert!(macros.contains(name), "no macro makes a test of {name}");
            assert!(flaws.contains(name), "nothing shows that {name} can fail");
        }
    }
}
