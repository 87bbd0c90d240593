//! No test passes silently because a program is missing.

use std::io::Write as _;

/// Fails if `TOOLS_REQUIRED` is 1, as in the scripts of `.ci`.
pub fn leave_out(missing: &str) {
    assert!(!std::env::var("TOOLS_REQUIRED").is_ok_and(|value| value == "1"), "this test needs {missing}");
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    // The test harness would hide `eprintln!`.
    std::io::stderr().write_all(format!("LEFT OUT: the part of {test} that needs {missing}\n").as_bytes()).unwrap();
}
