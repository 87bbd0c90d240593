//! Replaces the nodes one by one, as "Rolling upgrade" in `docs/operate/deploy.md` says, always with a drain.

use std::path::Path;
use std::time::Duration;

use slimcluster_harness::try_until;

use super::Result;
use super::balancer::Balancer;
use super::http::{PATIENCE, number_after, text_of};
use super::nodes::{COUNT, Node, wait_for};

/// Each leader of a mixed cluster serves the load for this time.
const LOAD_TIME: Duration = Duration::from_millis(1_500);
/// A node that has sent a snapshot keeps it for this time, and so has no room for a new one. The peer may ask again.
const SENT_SNAPSHOT_STAYS: Duration = Duration::from_secs(60);

pub struct Operator<'a> {
    pub nodes: &'a mut [Node],
    pub balancer: &'a Balancer,
    pub replaced: usize,
    pub replaced_leaders: usize,
}

impl Operator<'_> {
    /// Replaces all nodes by `program`, a follower first. Both builds lead in each mixed cluster, one after the other.
    pub fn roll(&mut self, program: &Path) -> Result {
        self.await_snapshots()?;
        let leader = self.leader()?;
        let order: Vec<usize> = (1..=COUNT).map(|step| (leader + step) % COUNT).collect();
        for (at, &node) in order.iter().enumerate() {
            self.replace(node, program)?;
            for &leader in order[at..].iter().take(2) {
                self.let_lead(leader)?;
                std::thread::sleep(LOAD_TIME);
            }
        }
        Ok(())
    }

    /// Waits until each node has written a further snapshot. So the next build always opens a snapshot of this one.
    fn await_snapshots(&self) -> Result {
        let applied = self.nodes.iter().map(|node| number_after("\"applied\":", &node.call("GET /cluster")?));
        for (node, applied) in self.nodes.iter().zip(applied.collect::<Result<Vec<u64>>>()?) {
            try_until(SENT_SNAPSHOT_STAYS + PATIENCE, || {
                let saved = number_after("\"snapshot\":{\"index\":", &node.call("GET /cluster")?)?;
                if saved > applied { Ok(()) } else { Err(format!("{} writes no snapshot", node.name)) }
            })?;
        }
        Ok(())
    }

    fn replace(&mut self, at: usize, program: &Path) -> Result {
        self.replaced_leaders += usize::from(self.leader()? == at);
        let (node, balancer) = (&mut self.nodes[at], self.balancer);
        node.call("POST /admin/drain")?;
        wait_for(|| if balancer.has_left(at) { Ok(()) } else { Err(format!("{} still has requests", node.name)) })?;
        node.stop()?;
        node.start(program)?;
        wait_for(|| node.call("GET /readyz"))?;
        self.replaced += 1;
        Ok(())
    }

    fn let_lead(&self, at: usize) -> Result {
        let node = &self.nodes[at];
        node.call(&format!("POST /admin/transfer?to={}", node.name)).map(drop)
    }

    fn leader(&self) -> Result<usize> {
        wait_for(|| {
            let view = self.nodes[0].call("GET /cluster")?;
            let leader = self.nodes.iter().position(|node| Some(&*node.name) == text_of("leader", &view));
            leader.ok_or_else(|| "no node leads".to_owned())
        })
    }
}
