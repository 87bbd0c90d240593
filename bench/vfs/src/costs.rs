//! Processor time and memory, as Linux reports them.

use std::fs;
use std::time::Duration;

use crate::cluster::Result;

struct Process {
    id: u64,
    parent: u64,
    ticks: u64,
}

/// The time of this process and all its descendants, so of clients and servers together. It counts in steps of 10 ms.
pub fn processor_time() -> Result<Duration> {
    let all: Vec<Process> = fs::read_dir("/proc")?.flatten().filter_map(|entry| process(&entry)).collect();
    let mut family: Vec<&Process> = all.iter().filter(|process| process.id == u64::from(std::process::id())).collect();
    let mut ticks = 0;
    while let Some(process) = family.pop() {
        ticks += process.ticks;
        family.extend(all.iter().filter(|child| child.parent == process.id));
    }
    Ok(Duration::from_millis(10 * ticks))
}

fn process(entry: &fs::DirEntry) -> Option<Process> {
    let id = entry.file_name().to_str()?.parse().ok()?;
    let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let field = |at: usize| fields.get(at)?.parse::<u64>().ok();
    // The ticks are `utime`, `stime`, and the same for the children that have ended.
    Some(Process { id, parent: field(1)?, ticks: (11..15).map(field).sum::<Option<u64>>()? })
}

/// The largest resident size of this process so far.
pub fn memory_mib_max() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    Ok(kib.ok_or("the system does not say how much memory a process has")?.parse::<f64>()? / 1024.0)
}
