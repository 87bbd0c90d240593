//! Rare situations that the simulator must reach, each with a name.
//!
//! The simulator proves nothing about code that it never reaches. A call of [`sometimes`] marks the code of a rare
//! situation, and the simulator counts these calls. In any other program, the call only tests a flag.
//!
//! A cargo feature would save that test. But cargo unites features, so it would compile this crate and all above it a
//! second time for the simulator, and would put the counting into each program that is built beside it.
//!
//! `GLOSSARY.md` has the terms of the descriptions. The frequent ones are:
//!
//! * *Tail*: the last entries of a log. It is *torn* if a crash has interrupted its write.
//! * *Window*: the entries that a leader has sent to a peer, and that are not acknowledged.
//! * *Forward*: the message that takes commands to the leader.
//! * *Presence*: the lease of a process, on which all its locks depend. *Tenure*: a leader's lease for running leader
//!   tasks.
//! * *Promise*: a new node's durable choice of the *set* of first voters.
//! * *Link*: a connection to a peer. It is *unproven* until its handshake. A *stranger* is a node outside the
//!   configuration, or of another cluster.
//! * *Image*: the whole state of an on-disk state machine as one file.
//! * *Ledger*: the replicated state that decides which commits of a database count. *Staged blocks* are the parts of a
//!   large transaction, sent before its commit.
//! * *Store*: a node's identity, vote, log and snapshots on disk.

use std::cell::Cell;

/// Declares the enum. Each variant has a sentence that describes it.
macro_rules! situations {
    ($($name:ident: $text:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Situation {
            $(#[doc = $text] $name,)*
        }

        impl Situation {
            pub const ALL: &'static [Situation] = &[$(Situation::$name,)*];

            pub fn describe(self) -> &'static str {
                match self {
                    $(Situation::$name => $text,)*
                }
            }
        }
    };
}

situations! {
    // Elections.
    LeaderElected: "a leader was elected",
    PreVoteRefusedForTheLeader: "a node in contact with its leader refused a pre-vote",
    PreVoteAfterContactLost: "a node whose leader was silent granted a pre-vote",
    PreVoteRefusedForItsLog: "a pre-vote was refused because the candidate's log was behind",
    VoteRefusedForTheLeader: "a node in contact with its leader refused a vote",
    VoteRefusedForItsLog: "a vote was refused because the candidate's log was behind",
    VoteGivenToAnother: "a vote was refused because the voter had voted for another candidate in that term",
    CandidatesMet: "a candidate asked another candidate of the same term for its vote",
    CandidateFollowed: "a candidate received AppendEntries from the leader of its own term",
    ElectionUndecided: "an election ended without a leader",
    LeaderMetHigherTerm: "a leader learned of a higher term",
    QuorumLost: "a leader stepped down because it had lost contact with a quorum",
    SuccessorCampaigned: "a leader resigned and its successor campaigned immediately",
    LeadershipHandedOver: "a leader resigned to a successor that had all its entries",
    HandoverGivenUp: "a leader continued, because its successor did not catch up in time",
    UnfitLeaderHandedOver: "a leader began to hand over because of its disk or its state machines",
    LowerTermAnswered: "AppendEntries of a lower term were refused",

    // Changes of the configuration.
    Joined: "a node joined a cluster that had been formed without it",
    LearnersChanged: "a leader changed only the learners of its configuration",
    VotersChanged: "a leader began a change of the voters",
    ChangeOfAnotherEnded: "a leader ended a change that another leader had begun",
    RemovedNodeOutdated: "a node came back after its removal, with a build that could not read the log any more",
    LeaderRemoved: "a leader stepped down because it was no longer a voter",
    ChangeCutOff: "a change of the configuration was undone, because its entry was cut off",
    HalfAgreed: "only one half of a joint configuration agreed, so the leader or candidate had to wait",
    OutsiderVoted: "a node voted that its own log did not name as a voter",
    VoteGivenAway: "a voter that stopped gave its vote to another node first",

    // Replication.
    TailCutOff: "a durable but uncommitted tail was cut off",
    UnwrittenTailCutOff: "a tail was cut off before it was durable",
    WriteOutlivedItsEntries: "entries were cut off while they were being written",
    GapRefused: "a follower refused AppendEntries that would have left a gap in its log",
    ConflictRefused: "a follower refused AppendEntries because its previous entry had another term",
    RefusalOvertaken: "a follower dropped a refusal that had become obsolete before it was sent",
    LateRefusalIgnored: "a leader ignored a refusal that told it nothing new",
    CopyOfEntries: "a follower received entries that it already had",
    LeaderHasNoRoom: "a leader refused commands because too many bytes were uncommitted",
    WindowFull: "a leader stopped sending because a peer's window was full",
    WindowTakenForLost: "a leader assumed that the entries it had sent to a silent peer were lost",
    FetchedToReplicate: "a leader read entries back from storage to send them to a peer",
    FetchedToApply: "a node read committed entries back from storage to apply them",

    // Commit and apply.
    OlderEntriesCommitted: "an entry of the leader's own term committed entries of earlier terms with it",
    OlderEntriesWaited: "a quorum held an entry of an earlier term, and the leader did not commit it by counting",
    TermOfItsNoop: "a leadership ended after it had appended only its no-op",
    CommittedBeforeOwnDisk: "a leader committed an entry that its own disk did not hold yet",
    CommitNotProved: "a follower received a commit index beyond the entries that it knew to match the leader's",
    ApplyHeldBack: "apply paused because of its byte limit",
    AppliedBeforeDurable: "an entry was handed to apply before the node's own disk held it",

    // Sessions.
    SessionReplaced: "the new session of a restarted node closed its old one",
    SessionAskedTwice: "a late or repeated request to open a session had no effect",
    CommandSentAgain: "a node sent commands to the same leader again because no answer had arrived",
    ResubmitFoundOutcome: "the outcome of a resubmitted command was already known",
    ForwardRefused: "a node refused commands that a peer had forwarded to it",
    ForwardTakenOnce: "a repeated forward was answered but not appended again",
    CommandOfTheNewBuild: "all nodes applied a command that only the new build can read",
    CommandUnreadable: "a command was refused because some node could not read it",
    BackToTheOldBuild: "a node went back to the old build before the last node was upgraded",
    CommandOfSeveralFrames: "a command that was longer than a frame was applied",
    BatchSplit: "only a part of a batch of commands got its outcomes",
    CommitNewsWaitedInVain: "a commit index waited for a command that did not come",
    NeverSent: "a command expired and was provably not committed",

    // Locks.
    PresenceExpired: "the presence of a process ended, because it was not renewed",
    WriteAfterTheHold: "a write was refused because its writer had lost the lock or the leadership",
    CommandAfterTheHold: "a fenced command was refused because its sender had lost the lock or the leadership",
    EventsMissed: "a subscriber was told that it had missed events",
    SubscriberMoved: "a subscriber got its next event from another process",
    ShardsOfTwoNumbers: "processes that disagreed about the number of shards held some at the same time",
    ShareMoved: "a process gave one of its tasks to another one that had fewer",
    LocksGivenUp: "a process gave up its locks, because its last renewal was too old",

    // Reads.
    ReadConfirmed: "a quorum confirmed a read",
    ReadsShared: "one round of answers confirmed several reads",
    ReadWithoutRound: "a leader and the asking peer were a quorum for a read",
    QuestionsOverlapped: "a node asked for a read index before its last question was answered",
    ReadByLease: "a leader confirmed a read by its lease",
    LeaseRanOutUnseen: "a leader was elected while the one before it still believed that it led, with leases on",
    ReadWaitedForNoop: "a read waited until the leader had committed an entry of its own term",
    ReadGivenUp: "a leadership ended with unanswered reads",
    ReadAskedElsewhere: "a node refused a peer's read because it did not lead or had too many reads waiting",

    // Bootstrap and links.
    Promised: "a node promised to form a cluster",
    PromiseResumed: "a node restarted with a promise on its disk",
    PromiseGivenUp: "a node gave up its promise and took a new id",
    IdGivenUpForAnother: "a node without a promise took a new id because another node had given up their common set",
    PromiseStoodInTheWay: "a node waited because the set that it had given up could still form",
    FormedOnTheWordOfAnother: "a node learned from a formed one that all members had promised",
    JoinOnly: "a node met a cluster that had formed without it",
    LinkReplaced: "a peer dialled again while its older link was still open",
    LinkToAnEarlierProcess: "a link turned out to lead to an earlier process of the peer",
    AddressOfAnother: "a node dialled an address that now belonged to another node",
    SecondWay: "a node dialled a peer to which it already had a link",
    ProofLate: "a link was closed because its peer had not proved itself in time",
    SilenceMadeRoom: "an unproven link was closed to make room for a newer one",
    GuestMadeRoom: "a node outside the configuration lost its link to make room for another one",
    UnfinishedMadeRoom: "a stranger lost its link because unfinished messages took too much memory",
    UnprovenDropped: "a message was dropped because its sender had not proved its cluster",

    SilentLinkClosed: "a link was closed because the other side had accepted it but never answered",
    MessageCutInTheMiddle: "a connection ended in the middle of a message",
    FrameInHole: "a frame was too large for a path that carried smaller ones",
    DatagramInHole: "a datagram was too large for a path that carried smaller ones",
    QueueOfALinkFull: "a link was closed because its queue was full",
    InboxFull: "a process stopped reading because too much input was waiting for its event loop",
    LogAtItsLimit: "a log had reached its size limit",

    // Processes and clocks.
    CrashBetweenOutputs: "a process crashed between two outputs of one step",
    LeaderEndedInWrite: "a leader crashed between a write and its sync",
    LeaderEndedWithRequests: "a leader crashed with unanswered requests",
    EndedWhileApplying: "a process crashed while it was applying commands",
    EndedWhileStopping: "a process crashed during an orderly stop",
    EndedWhileStandingStill: "a process crashed while it was paused",
    PowerLostAfterRecovery: "a machine lost power soon after its process had recovered",
    DiedInRecovery: "a process crashed during recovery",
    DiedInRecoveryAgain: "a process crashed during recovery, and so did the next one",
    LeaderWokeAfterFailOver: "a paused leader woke up after another leader had been elected",
    FormerLeaderAskedToRead: "a leader that already had a successor received a read",
    FormerLeaderAskedToWrite: "a leader that already had a successor received a command",
    WriteEndedInPause: "a write became durable while its process was paused",
    ClockOfALeaderJumped: "the monotonic clock of a leader jumped forward",
    ClockOfALeaderStoodStill: "the monotonic clock of a leader stopped for a while",
    WallClockOfALeaderWentBack: "the wall clock of a leader went back",
    DiskOfALeaderFailed: "a write or sync of a leader failed",
    LeaderToldToStop: "a leader was told to stop",
    LeaderBrokenForGood: "a leader broke permanently",
    LedFromOutside: "a node outside the healthy majority stayed its leader until the rest was healed",
    PowerLostEverywhere: "all machines lost power while all processes were running",
    CommittedBeyondAHalt: "entries were committed after a command on which a state machine had panicked",
    EveryReplicaHalted: "apply had halted on all running replicas",
    OneReplicaHalted: "apply had halted on exactly one replica",
    SnapshotTaken: "a node wrote a snapshot",
    LogFreed: "a node deleted the oldest part of its log",
    SegmentReused: "a node used the file of a freed segment again",
    LogWithoutItsBeginning: "a node started with a log whose beginning was deleted",
    AppliedDuringASnapshot: "a node applied commands while it wrote a snapshot",
    SnapshotGivenUp: "a snapshot could not be written",
    DamagedSnapshotSkipped: "a snapshot was damaged, so the node started without it",
    StateFromSnapshot: "a node started with the state of a snapshot",
    SnapshotOffered: "a leader offered its snapshot, because a peer needed entries that it had forgotten",
    TransferContinued: "a node continued to receive a snapshot where it had stopped",
    SnapshotAwaitedImage: "a snapshot from the leader waited for the image of a machine on disk",
    SnapshotAwaitedSync: "a node's own snapshot waited until a machine on disk had synced",
    CommandSkippedOnDisk: "a machine on disk skipped a command that its state included",
    StateWaitedForLog: "a machine on disk waited until its own log held a committed command",
    StateUnusable: "the state of a machine on disk was missing or damaged",
    BacklogFull: "apply waited, because a machine on disk was far behind",
    ImageImported: "a machine on disk imported the image of a peer",
    ImageChanged: "the transfer of an image began again with another image",
    PieceOfOldStateCopied: "a piece of an image was copied from the old state of the receiver",
    PieceOfImageKept: "a piece of an image was not sent, because the receiver had it",
    SnapshotInstalled: "a node continued with a snapshot from another node",
    DiedBeforeTheLogBegan: "a process ended after it kept the snapshot of another node, before its log began anew",
    StrangerRefused: "a node of one cluster refused a node of another",
    AddressOfAnotherCluster: "two nodes of different clusters restarted with swapped addresses",
    NamesakesMet: "two clusters met that had formed separately under the same cluster id",
    WrongClusterIdRefused: "a start was refused because the data belonged to another cluster",
    AskedTwiceAtOnce: "the outcome of a command was requested twice at the same time",
    NoMajorityFormed: "the faults ended before a majority had formed a cluster",

    // The page store.
    TokenTaken: "a process took the write token from a silent holder",
    PredecessorRefused: "the ledger refused a commit of the holder, because it did not follow the last one",
    CommitsOverlapped: "a commit of pages was sent while an earlier one was under way",
    CommitsGrouped: "one command committed several transactions",
    PendingCommitRead: "a writer read a pending commit",
    PendingCommitAwaited: "a transaction waited for a pending commit that it builds on",
    AwaitedCommitLost: "a transaction failed, because its awaited commit was lost",
    PendingRowAwaited: "a writer waited before it showed a row of a pending commit to its program",
    ReadBesidePending: "a reader began while its process had a pending commit",
    HeadMovedBesidePending: "a process applied another commit while its own was still under way",
    UnknownCommitHappened: "a commit appeared after its caller was told that the outcome is unknown",
    CounterRepeated: "a connection found its cached change counter in another version of the file",
    SlowWriterRefused: "a slow node refused a write, so that the other nodes stay quick",
    SlowHolderRevoked: "a transaction lost the write lock, because it had held up others",
    StagedBlocksCommitted: "a large transaction was committed from staged blocks",
    LargeCommitWithoutRoom: "a large commit was refused before its first chunk, for lack of space",
    StagedBlocksImported: "an image brought the staged blocks of an unfinished commit",
    SavedBlockRead: "an old reader read a block that a checkpoint had saved for it",
    OldReaderEnded: "a checkpoint ended an old reader, because too much had changed",
    CheckpointAwaited: "commands waited for a checkpoint that was overdue",
    CheckpointWithoutRoom: "a step of a checkpoint met a full disk",
    CheckpointResumed: "a page store started with an unfinished checkpoint",

    // Gossip.
    MemberIsolated: "a SWIM member could reach no other member",
    MembersCrashedTogether: "several SWIM members crashed at the same time",
    AddressTakenOver: "a new member got the address of a crashed one",
    MemberMoved: "a member came back at another address",
    PairCut: "two members could reach each other only through others",
    MembersSlow: "SWIM members paused repeatedly, for up to a few probe intervals",
    TroubleMixed: "SWIM members stopped, started, paused and were cut off at the same time",
    DatagramsReplayed: "old datagrams arrived again, some of them from addresses that had not sent them",
    TenureBegan: "a leader began its tenure",
    TenureRanOut: "a leader stepped down because its tenure was over",
    DeadlineCame: "a deadline of a state machine passed",

    // Attacks.
    HostileLinkClosed: "a node closed a link of the attacker that had proved nothing",
    HostileDatagramDropped: "a node dropped and counted an invalid datagram of the attacker",
    OldGossipReplayed: "the attacker repeated an old datagram",
    WithoutTheKey: "a node refused something that was not sealed with its key",
    OldKeyGone: "a node accepted only the new key after a change of the key",

    // Storage.
    TornTailCut: "recovery cut off a torn tail",
    TornSegmentBoundary: "the torn tail was in the segment after the one in which the log ended",
    DamagedStoreRefused: "a damaged store was refused with an error that names the file",
    StoreBegunBesideDamage: "a node began a new store beside a damaged one",
    StoreRepaired: "a node took the place of its old self, and gave the damaged store up",
    LatentDamageHealed: "a running node replaced a damaged file from its memory",
    OldEntriesUnreadable: "a leader could not read applied entries for a peer",
    ForeignerForgotten: "a node forgot a member that had joined another cluster with the same cluster id",
    YieldedToRecovered: "a node with data stopped, because it met a cluster that was recovered or restored later",
    EmptyNodeBeganAgain: "a node without data gave up a cluster that had no leader",
    LostClusterGivenUp: "a node stopped, because most voters of its cluster in memory had ended",
    SilentSeedAwaited: "empty nodes founded no cluster, because the address of a seed was silent",
    VoterBehind: "a voter answered the leader, but did not store its entries in time",
    DiskRolledBack: "a node started from an old copy of its own disk",
    DiskCloned: "a node started from an old copy of the disk of another node",
    OutdatedIdGivenUp: "a process on an old copy of a disk took a new id",
    LastBatchRotten: "the last synced batch was damaged before any record followed it, so no single node could notice",
    DiskReplacedForGood: "a new node on an empty disk had taken the place of a voter",
    WipedVoter: "the disk of a voter was replaced by an empty one",
    NoRoomAtLeader: "the log of a leader had no room to grow",
    NoRoomAtFollower: "the log of a follower had no room to grow",
    RoomAgain: "a full log had room again",
    NoDescriptorForSegment: "a log had to wait for a file descriptor for its next segment",
}

/// How often each situation was reached, in the order of [`Situation::ALL`].
pub type Counts = [u64; Situation::ALL.len()];

// Each thread counts for itself, because a simulated cluster runs on one thread.
std::thread_local! {
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
    static COUNTS: [Cell<u64>; Situation::ALL.len()] = const { [const { Cell::new(0) }; Situation::ALL.len()] };
}

#[inline]
pub fn sometimes(situation: Situation) {
    sometimes_if(true, situation);
}

/// Marks a situation that has no branch of its own, so that the code around it shows only the protocol.
#[inline]
pub fn sometimes_if(is_reached: bool, situation: Situation) {
    // The flag comes first, so that the optimiser can skip the caller's condition.
    if IS_COUNTING.get() {
        add(is_reached, situation);
    }
}

#[cold]
#[inline(never)]
fn add(is_reached: bool, situation: Situation) {
    COUNTS.with(|counts| counts[situation as usize].update(|count| count + u64::from(is_reached)));
}

/// Runs `work`, and counts the situations that it reaches on this thread.
pub fn counted<T>(work: impl FnOnce() -> T) -> (T, Counts) {
    let take = || COUNTS.with(|counts| std::array::from_fn(|at| counts[at].take()));
    // An earlier run may have ended with a panic.
    take();
    (with_counting(true, work), take())
}

/// Runs `work` without counting the situations that it reaches.
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    with_counting(false, work)
}

fn with_counting<T>(is_counting: bool, work: impl FnOnce() -> T) -> T {
    let before = IS_COUNTING.replace(is_counting);
    let result = work();
    IS_COUNTING.set(before);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reached_situations_of_the_counted_work_count() {
        sometimes(Situation::Joined);
        assert_eq!(COUNTS.with(|counts| counts[Situation::Joined as usize].get()), 0);
        let ((), counts) = counted(|| {
            uncounted(|| sometimes(Situation::Joined));
            sometimes_if(false, Situation::Joined);
            sometimes(Situation::QuorumLost);
        });
        assert_eq!((counts[Situation::QuorumLost as usize], counts.iter().sum()), (1, 1));
    }
}
