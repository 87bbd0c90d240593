//! Monitors the memory usage of a node, and makes the cluster refuse new data before a node runs out of memory.
//!
//! The measuring runs on a thread of its own, because the kernel and the allocator may answer slowly. The folder
//! `memory` has the limits and the levels (`Fine`, `Low`, `Full`).
//!
//! Every node stores every write, so one full node must stop the growth everywhere. It gossips a tag, and the other
//! nodes refuse new data while any voter has that tag.
//!
//! The *snapshot reserve* is the memory that must stay free for the next snapshot. To *trim* the heap is to make the
//! allocator return its freed memory to the system. The *room* is the memory that is left until the level is `Full`.

use std::convert::Infallible;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use slimcluster_core::Durability;
use slimcluster_core::io::Member;
use slimcluster_core::log::storage::Stored;
use slimcluster_core::node::Node;

use super::inbox::Request;
use super::shared::Shared;
use crate::base::latest::Latest;
use crate::base::spawn::spawn_local;
use crate::error::Refused;
use crate::log;
use crate::memory::{ElasticCache, Level, Limits, Reading, SnapshotReserve, Usage, cache_budget};
use crate::os::allocator::Heap;
use crate::status::{MEMORY_TAG, MemberState, Problem, ProblemKind, StoredSnapshot};

/// The latest findings, for all threads.
#[derive(Default)]
pub(crate) struct MemoryState {
    usage: Latest<Option<Usage>>,
    /// The problem of this node, while its level is `Low` or `Full`.
    own: Latest<Option<Arc<Problem>>>,
    /// The problem of another voter that is full.
    of_voter: Latest<Option<Arc<Problem>>>,
    /// The caches that shrink when memory runs low, such as that of the SQL databases.
    caches: Mutex<Vec<Weak<dyn ElasticCache>>>,
    /// The most bytes that the check of a snapshot holds now.
    pub(super) second_state: Latest<u64>,
}

impl MemoryState {
    /// `None` without a limit.
    pub fn usage(&self) -> Option<Usage> {
        self.usage.load()
    }

    /// The usage as it would be without the caches, which shrink when anything else needs their memory.
    pub fn usage_without_caches(&self) -> Option<Usage> {
        self.usage().map(|usage| usage.without(self.cached_bytes()))
    }

    /// Measures now, without the caches. Returns `None` if the system does not tell.
    pub(super) fn read(&self, limits: &Limits) -> Option<Reading> {
        let cached = self.cached_bytes();
        let snapshot_reserve = self.usage().map_or(0, |last| last.snapshot_reserve);
        let usage = if limits.is_empty() { None } else { Some(limits.measure(Heap::default(), snapshot_reserve)?) };
        Reading::take(usage.map(|usage| usage.without(cached)), cached)
    }

    fn cached_bytes(&self) -> u64 {
        self.living_caches().iter().map(|cache| cache.bytes()).sum()
    }

    /// Fails while this node or another voter is full.
    pub fn check(&self) -> Result<(), Refused> {
        match self.problem() {
            Some(full) if full.kind == ProblemKind::MemoryFull => Err(Refused::MemoryFull { reason: full.to_string() }),
            _ => Ok(()),
        }
    }

    pub fn add_cache(&self, cache: &Arc<dyn ElasticCache>) {
        let (mut caches, new) = (self.caches.lock().unwrap_or_else(PoisonError::into_inner), Arc::downgrade(cache));
        caches.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&new));
        caches.push(new);
    }

    fn living_caches(&self) -> Vec<Arc<dyn ElasticCache>> {
        self.caches.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect()
    }

    /// Gives each cache its budget, and returns whether that has freed memory. `usage` is `None` without a limit.
    fn fit_caches(&self, usage: Option<&Usage>) -> bool {
        let mut has_freed = false;
        for cache in self.living_caches() {
            let held = cache.bytes();
            let budget = usage.map_or(u64::MAX, |usage| cache_budget(usage, held));
            cache.set_bytes_max(budget);
            has_freed |= budget < held;
        }
        has_freed
    }

    pub(super) fn add_problem(&self, problems: &mut Vec<Problem>) {
        problems.extend(self.problem().as_deref().cloned());
    }

    pub(super) fn own_problem(&self) -> Option<Arc<Problem>> {
        self.own.load()
    }

    /// Looks for another voter that is full. Learners do not count: the cluster does not need them, so a small one must
    /// not stop it.
    pub(super) fn check_voters(&self, node: &Node) {
        let Some(raft) = node.raft() else { return };
        let is_full = |member: &Member| {
            member.id != node.id()
                && raft.configuration().is_voter(member.id)
                && matches!(member.state, MemberState::Alive | MemberState::Suspect)
                && member.meta.tags.iter().any(|tag| tag == (MEMORY_TAG, FULL))
        };
        let name = node.members().into_iter().filter(is_full).map(|member| member.name).min();
        let text = name.map(|name| format!("new data is refused: the voter {name} is near its memory limit"));
        self.of_voter.store(text.map(|text| Arc::new(Problem::new(ProblemKind::MemoryFull, text))));
    }

    /// The most urgent problem: this node is full, then another voter is full, then this node is low on memory.
    fn problem(&self) -> Option<Arc<Problem>> {
        match self.own.load() {
            Some(own) if own.kind == ProblemKind::MemoryFull => Some(own),
            own => self.of_voter.load().or(own),
        }
    }
}

/// Measures once, and then on a thread that ends with the runtime of the node.
pub(super) fn start(shared: &Arc<Shared>, durability: Durability) -> io::Result<()> {
    let node = &shared.settings.node_name;
    let now = Instant::now();
    let is_in_memory = durability == Durability::Ephemeral;
    // The least and the most log bytes between two snapshots.
    let spacing = shared.settings.consensus.as_ref().map_or(0..=0, |raft| raft.snapshot_after..=raft.snapshot_spacing);
    let mut watch = MemoryWatch {
        shared: Arc::clone(shared),
        is_in_memory,
        snapshot_reserve: SnapshotReserve::new(is_in_memory, spacing),
        limits: Limits::find(shared.settings.memory_limit),
        heap: Heap::default(),
        level: Level::Fine,
        next_limit_lookup: now + LIMIT_LOOKUP_INTERVAL,
        next_trim: now,
        next_snapshot: now,
        full_until: now,
    };
    // The first measurement runs here, because the rest of the start needs the limit.
    let mut pause = watch.poll();
    if let Some(usage) = shared.memory.usage() {
        log!(INFO, node, "it has a {}", limit_text(&usage));
    } else if shared.settings.memory_limit.is_some() {
        log!(
            WARN,
            node,
            "the memory limit has no effect, because this system has no {}",
            crate::os::memory::STATUS_FILE
        );
    } else {
        log!(INFO, node, "it finds no memory limit, so it refuses no data: SLIMCLUSTER_MEMORY_LIMIT sets one");
    }
    let (running, ended) = mpsc::channel::<Infallible>();
    std::thread::Builder::new().name(format!("memory-{node}")).spawn(move || {
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            pause = watch.poll();
        }
    })?;
    // This task only owns the sender. The runtime of the node drops it at its end, which ends the thread.
    spawn_local(async move {
        let _running = running;
        std::future::pending::<()>().await;
    });
    Ok(())
}

/// The most log bytes between two snapshots. A storage in memory keeps up to three such stretches of the log, even for
/// a tiny state, so each gets only a sixteenth of the memory limit.
pub(super) fn snapshot_after_max(shared: &Shared, durability: Durability) -> u64 {
    shared.memory.usage().filter(|_| durability == Durability::Ephemeral).map_or(u64::MAX, |usage| usage.limit / 16)
}

struct MemoryWatch {
    shared: Arc<Shared>,
    /// Whether the log and the snapshots take memory, too.
    is_in_memory: bool,
    limits: Limits,
    snapshot_reserve: SnapshotReserve,
    /// The allocator's used and free bytes at the last trim. Both are 0 while the level is `Fine`.
    heap: Heap,
    level: Level,
    next_limit_lookup: Instant,
    next_trim: Instant,
    next_snapshot: Instant,
    /// The level stays `Full` at least until then, so that it does not flap.
    full_until: Instant,
}

impl MemoryWatch {
    /// Measures the usage, and publishes it. Returns the time until the next measurement.
    fn poll(&mut self) -> Duration {
        let now = Instant::now();
        if now >= self.next_limit_lookup {
            self.limits = Limits::find(self.shared.settings.memory_limit);
            self.next_limit_lookup = now + LIMIT_LOOKUP_INTERVAL;
        }
        if self.limits.is_empty() {
            // Without a limit, the caches may grow freely, and the level is `Fine`.
            self.shared.memory.fit_caches(None);
            self.publish(now, None);
            return LIMIT_LOOKUP_INTERVAL;
        }
        // The sizes of the log and of the newest snapshot, from which the snapshot reserve is estimated.
        let stored = *self.shared.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let second_state = self.shared.memory.second_state.load();
        // A measurement fails if the process has no descriptor left. The last one then stays in force.
        let Some(mut usage) = self.measure(now, stored) else { return PAUSE_MAX };
        if self.shared.memory.fit_caches(Some(&usage)) {
            // The freed blocks count as used until the heap is trimmed, so the next poll would shrink the caches again.
            self.heap = Heap::trimmed();
            usage = self.measure(now, stored).unwrap_or(usage);
        }
        // The check of a snapshot gives up by itself when the room ends. So its copy must cause no warning or refusal.
        let grown = usage.used.saturating_sub(self.shared.memory.usage().map_or(0, |last| last.used));
        self.publish(now, Some(usage.without(second_state.min(grown))));
        if self.level < Level::Full {
            // The less room is left, the sooner the next measurement comes.
            return Duration::from_micros(usage.room() / GROWTH_PER_MICROSECOND).clamp(PAUSE_MIN, PAUSE_MAX);
        }
        // The node is full, and a snapshot may help. In memory, it frees the log. On disk, it corrects a reserve for
        // snapshots that is too high, because the estimate may count a cache of the application as state.
        let saved = stored.snapshot.map_or(0, |saved| saved.bytes);
        // On disk, the reserve is suspect once it is more than twice the size of the last snapshot.
        if self.is_in_memory || usage.snapshot_reserve > saved.saturating_mul(2).max(ESTIMATE_CHECKED_FROM) {
            self.request_snapshot(now, stored.snapshot);
        }
        TRIM_PAUSE_MIN
    }

    fn measure(&mut self, now: Instant, stored: Stored) -> Option<Usage> {
        let used = self.shared.memory.usage().map_or(0, |before| before.used);
        let snapshot_reserve = self.snapshot_reserve.bytes(stored.snapshot, stored.log.bytes, used);
        // Measure without the allocator first. Asking it about freed memory blocks allocations, so that is done only
        // near the limit.
        let rough = self.limits.measure(Heap::default(), snapshot_reserve)?;
        if rough.level(self.level) == Level::Fine {
            self.heap = Heap::default();
            return Some(rough);
        }
        if now >= self.next_trim {
            self.heap = Heap::trimmed();
            // `now.elapsed()` is about the time that the trim has taken.
            self.next_trim = now + (now.elapsed() * TRIM_PAUSE_FACTOR).clamp(TRIM_PAUSE_MIN, TRIM_PAUSE_MAX);
        }
        self.limits.measure(self.heap, snapshot_reserve)
    }

    fn publish(&mut self, now: Instant, usage: Option<Usage>) {
        let was_full = self.level == Level::Full;
        if now >= self.full_until {
            self.level = usage.map_or(Level::Fine, |usage| usage.level(self.level));
        }
        let node = &self.shared.settings.node_name;
        let is_full = self.level == Level::Full;
        let problem = usage.filter(|_| self.level > Level::Fine).map(|usage| {
            let (kind, when) =
                if is_full { (ProblemKind::MemoryFull, "is") } else { (ProblemKind::MemoryLow, "will soon be") };
            Problem::new(kind, format!("new data {when} refused: {node} is near its {}", limit_text(&usage)))
        });
        self.shared.memory.usage.store(usage);
        self.shared.memory.own.store(problem.map(Arc::new));
        if is_full == was_full {
            return;
        }
        if is_full {
            self.full_until = now + FULL_DURATION_MIN;
        }
        // An empty value removes the tag.
        if let Err(error) = self.shared.advertise(|meta| meta.tags.set(MEMORY_TAG, if is_full { FULL } else { "" })) {
            log!(
                WARN,
                node,
                "the other nodes do not learn that the memory of this one is full: {error}; use fewer or shorter \
                 tags on this node"
            );
        }
    }

    /// Asks for a snapshot, at a limited rate. Deleted data stays in the log and in the old snapshots, and without
    /// writes no new snapshot would replace them.
    fn request_snapshot(&mut self, now: Instant, snapshot: Option<StoredSnapshot>) {
        // A new snapshot would equal the last one unless entries were applied since.
        if now >= self.next_snapshot && snapshot.is_none_or(|saved| saved.index < self.shared.applied.borrow().index) {
            let bytes = snapshot.map_or(0, |saved| saved.bytes);
            // The larger the state, the longer the pause before the next request.
            self.next_snapshot = now + FULL_DURATION_MIN + Duration::from_micros(bytes / SAVED_PER_MICROSECOND);
            // The push fails only if the node has stopped.
            let _ = self.shared.inbox.push(Request::TakeSnapshot);
        }
    }
}

fn limit_text(usage: &Usage) -> String {
    format!("memory limit of {} MiB, from {}", usage.limit >> 20, usage.origin)
}

/// The value of the gossiped tag.
const FULL: &str = "full";
/// A reserve for snapshots below this size is not worth a correction.
const ESTIMATE_CHECKED_FROM: u64 = 4 << 20;
/// A full node stays full for this long, because each change of its tag causes gossip, and an event on every member.
const FULL_DURATION_MIN: Duration = Duration::from_secs(2);
/// The limit of a running container can change.
const LIMIT_LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// In bytes. The next measurement comes before a growth of 1 GB/s could use up the free memory.
const GROWTH_PER_MICROSECOND: u64 = 1_000;
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Trimming blocks the allocator, so it gets about 2 % of the time.
const TRIM_PAUSE_FACTOR: u32 = 50;
const TRIM_PAUSE_MIN: Duration = Duration::from_millis(100);
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The snapshots of a full node write 10 MB/s on average, because they may hold up commands.
const SAVED_PER_MICROSECOND: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::probably_fits;

    struct FullCache(u64);

    impl ElasticCache for FullCache {
        fn bytes(&self) -> u64 {
            self.0
        }

        fn set_bytes_max(&self, _: u64) {}
    }

    #[test]
    fn a_full_cache_does_not_prevent_the_check_of_a_snapshot() {
        let [limit, used, cached, state] = [1_000, 460, 300, 45].map(|mib: u64| mib << 20);
        let usage =
            Usage { origin: "", limit, unusable: 0, used, retained: 0, snapshot_reserve: state, is_setting: true };
        let (memory, cache) = (MemoryState::default(), Arc::new(FullCache(cached)) as Arc<dyn ElasticCache>);
        memory.usage.store(Some(usage));
        memory.add_cache(&cache);
        let has_room = |usage| probably_fits(state, usage);
        assert_eq!([memory.usage(), memory.usage_without_caches()].map(has_room), [false, true]);
    }
}
