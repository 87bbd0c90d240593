//! The timeouts that adapt to a slow network or to slow disks, each as one function.
//!
//! The options state the timeouts of a quick cluster. `health` measures the [`Delays`] of the real one, and each
//! function here adds the delays that its wait spans. For example, a leader steps down after 400 ms without a quorum.
//! With round trips of 300 ms, it waits 1 s. So a slow cluster needs no tuning, and a quick one fails over quickly.
//!
//! No other code multiplies a delay, or decides whether a peer answers. No safety depends on these values (rule 58): a
//! wrong one costs a needless election, or a late one.
//!
//! A *round* is one numbered heartbeat of the leader to its peers. *Leader tasks* are application code that must run on
//! one node at a time. A *link* is a connection to a peer.
//!
//! # What grows, and by how much
//!
//! The times are for the default options. *Commit latency* is the time that a write submitted on a follower takes: two
//! round trips, plus a disk write on a majority.
//!
//! * **Leader failure detection** (`election`). A follower waits one to three round trips longer for the leader before
//!   it starts an election. After a leader has stepped down for a leadership transfer, followers also wait for the
//!   duration of one disk write, so that the successor can ask for votes first.
//! * **Follower responses** (`answers`). The leader waits two round trips longer for a follower to respond.
//! * **Elections** (`raft/state.rs`). A candidate's wait for votes begins only when its own vote is on disk. The wait
//!   doubles after each failed election, up to 3.2 s on a fast network. Votes that arrive late still count.
//! * **Leadership transfers, voter changes and replication lag** (`with_commit`). The timeouts for transferring the
//!   leadership, for changing the set of voters and for reporting `behind` each grow by twice the commit latency.
//! * **Failover of leader tasks** (`tenure`). A leader that loses contact with the majority stops these tasks after a
//!   timeout, and a new leader waits out that timeout before it starts them. With round trips above 75 ms, the wait
//!   grows, up to 6.7 s. It stays that long after the network recovers, until a leader stops its tasks in a graceful
//!   leadership transfer.
//! * **Release of a dead node's locks** (`presence`). If the commit latency exceeds 1.5 s, the cluster releases the
//!   locks after 1.5 s plus three times the commit latency, and after 26 s at the latest.
//! * **Release of a database's write lock** (`last_chance`). If the node that is writing to a database stops
//!   responding, the other writers wait longer before they take over. The extra wait is three times the commit latency:
//!   one for the waiting node's own request, and two in `last_chance`.

use std::time::Duration;

use crate::Instant;

/// The measured delays of a group. All are zero until there are measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    /// The round trip within which a quorum answers.
    pub round_trip: Duration,
    /// The round trip within which all nodes answer that answer at all.
    pub farthest: Duration,
    /// The time within which a quorum makes a write durable. It includes the wait for the sync before.
    pub write: Duration,
}

impl Delays {
    /// The time from the command of a follower to its outcome: to the leader and back, and one round of replication.
    pub(crate) fn commit(self) -> Duration {
        2 * self.round_trip + self.write
    }

    /// Limits the delays. Otherwise a cluster that was paused for a minute would have timeouts of minutes afterwards.
    pub(crate) fn bounded(self) -> Self {
        Delays {
            round_trip: self.round_trip.min(ROUND_TRIP_MAX),
            farthest: self.farthest.min(ROUND_TRIP_MAX),
            write: self.write.min(WRITE_MAX),
        }
    }
}

/// The configured times of a group, and its measured delays. The examples are for the default options.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timeouts {
    pub(crate) heartbeat: Duration,
    pub(crate) election_min: Duration,
    pub(crate) election_max: Duration,
    pub(crate) delays: Delays,
}

/// Contact.
impl Timeouts {
    /// Whether a peer answers, if its last answer to this leader came at `contact`. The followers wait for their leader
    /// about as long. So a leader that steps down for lack of answers does so when they elect the next one.
    pub(crate) fn answers(&self, now: Instant, contact: Instant) -> bool {
        now.since(contact) < self.election_max + 2 * self.delays.round_trip
    }

    /// The time until a quorum can have answered a message. Its silence counts only after that.
    pub(crate) fn first_answer(&self) -> Duration {
        self.delays.round_trip
    }

    /// The same for the farthest peer.
    pub(crate) fn last_answer(&self) -> Duration {
        self.delays.farthest
    }

    /// Unanswered entries count as lost after this time. Sending all of them again is expensive, so the leader waits
    /// for several heartbeats, and for its farthest peer.
    pub(crate) fn resend(&self) -> Duration {
        self.election_min.max(4 * self.heartbeat) + self.delays.farthest
    }
}

/// Elections.
impl Timeouts {
    /// The bounds of the random election timeout. Candidates that begin within a round trip split the vote, so the
    /// width of the range grows with the round trip, too.
    pub(crate) fn election(&self) -> (Duration, Duration) {
        (self.election_min + self.delays.round_trip, self.election_max + 3 * self.delays.round_trip)
    }

    /// The longest random delay after a hint that the leader is gone, such as a closed connection. All followers get
    /// the hint at the same time, and the first candidate needs two round trips for its pre-vote and its vote.
    pub(crate) fn election_after_hint(&self) -> Duration {
        self.heartbeat + 2 * self.delays.round_trip
    }

    /// The other voters wait this much longer after a leader has resigned. Its successor asks for votes only when its
    /// own vote is on disk, and a node that campaigned before that would split the vote.
    pub(crate) fn head_start_of_successor(&self) -> Duration {
        self.delays.write
    }

    /// The length of the leader's lease for its tasks, counted from the last round that a quorum answered. The answers
    /// to one heartbeat must extend it until those to the next one arrive. It spans four round trips, because ours is a
    /// median, and single ones of busy nodes are several times longer.
    pub(crate) fn tenure(&self) -> Duration {
        self.election_max.max(4 * self.delays.round_trip + 2 * self.heartbeat)
    }
}

/// Commits.
impl Timeouts {
    /// Lengthens a wait that spans one commit. The times of commits vary by a factor of two.
    pub(crate) fn with_commit(&self, usual: Duration) -> Duration {
        usual + 2 * self.delays.commit()
    }

    /// A healthy peer answers and stores the whole log within this time. A leader waits that long for its successor in
    /// a leadership transfer, and before it first reports on the health of the others.
    pub(crate) fn catch_up(&self) -> Duration {
        self.with_commit(self.election_max)
    }

    /// A leader waits this long for the answers to a roll call, the heartbeat before a change of the voters. A busy
    /// node must not miss it, and a hung one delays each change of the voters by it.
    pub(crate) fn roll_call(&self) -> Duration {
        self.with_commit(self.election_min) + self.delays.farthest
    }

    /// A voter that stops waits this long until another node has its vote: 2 s, and up to 5 s with longer timeouts. If
    /// the leader hangs, that takes an election, perhaps a second one after a tie, and the new leader's roll call. No
    /// stop has time for more.
    pub(crate) fn vote_given_away(&self) -> Duration {
        (2 * self.election().1 + self.roll_call()).clamp(Duration::from_secs(2), Duration::from_secs(5))
    }

    /// The pause after an urgent leadership transfer. Writes wait during each one, so failing ones get a tenth of the
    /// time.
    pub(crate) fn between_transfers(&self) -> Duration {
        10 * self.catch_up()
    }

    /// The farthest peer needs this time to store an entry. It counts as caught up although it lacks younger ones.
    pub(crate) fn replication(&self) -> Duration {
        self.delays.farthest + self.delays.write
    }

    /// The disk of a leader is stuck if it lacks a committed entry for this time. Equally slow disks end their syncs at
    /// different times, so it gets the time of one write in addition.
    pub(crate) fn stuck_disk(&self) -> Duration {
        self.election_max + self.delays.write
    }

    /// A node is behind if one entry takes it this long: 2 s. The verdict takes it out of the load balancer, so a
    /// single slow fsync must not suffice.
    pub(crate) fn lag(&self) -> Duration {
        self.with_commit(5 * self.election_max)
    }

    /// A link between two running voters is missing if it has been down for this time: 7 s. After a restart of one of
    /// them, the other may wait 3 s for its last dial to fail, and then pause for 2 s.
    pub(crate) fn missing_link(&self) -> Duration {
        Duration::from_secs(5) + self.lag()
    }

    /// Apply is stuck if it stands still for this time while another node is further: 10 s. A node also stands still
    /// alone while it writes a snapshot, which takes seconds.
    pub(crate) fn stuck_apply(&self) -> Duration {
        5 * self.lag()
    }
}

/// The lease of a process, on which all its locks depend, if a command takes `commit`. It must last until the next
/// renewal has its outcome, although the holder gives its locks up after two thirds of it.
pub(crate) fn presence(usual: Duration, commit: Duration) -> Duration {
    usual.max(3 * commit + usual / 4)
}

/// How long a node waits before it takes a database's write token from a silent holder, if its own request took
/// `commit`. The holder must first apply that request, and then commit its answer.
pub fn last_chance(usual: Duration, commit: Duration) -> Duration {
    usual + 2 * commit
}

/// A link counts as silent, and may be replaced, if an echo (a ping) gets no answer within this time. A new link that
/// falls silent again may only have very little bandwidth, so each such *relapse* doubles the wait.
pub(crate) fn echo(election_max: Duration, relapses: u32, round_trip: Duration) -> Duration {
    election_max * (1 << relapses) + round_trip.min(ECHO_ROUND_TRIP_MAX)
}

/// The time between two heartbeats for an idle learner. It is no option, because both sides must agree on it.
pub(crate) const LEARNER_REST: Duration = Duration::from_secs(1);
/// Timeouts adapt to round trips up to this. It is twice the longest one that we support without tuning.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// An echo on a link with little bandwidth waits behind data, so it may take much longer.
const ECHO_ROUND_TRIP_MAX: Duration = Duration::from_secs(5);
/// A disk that takes this long counts as hung. We support fsyncs of 2 s without tuning, and a write may wait for three
/// of them.
pub(crate) const WRITE_MAX: Duration = Duration::from_secs(6);
