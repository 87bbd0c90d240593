//! Deliberate bugs, called mutants. Each one removes a safeguard, and the simulator or a test must notice that.
//!
//! Mutants exist only with the cargo feature `mutants`. Without this feature, `mutant!` is the constant `false`.
//!
//! Each description begins with its subsystem, and states the bug, not the correct behaviour. "Paper" and "thesis" are
//! those of Raft. `GLOSSARY.md` has all terms; these are the frequent ones:
//!
//! * *Tenure*: a leader's lease for running the application's leader tasks.
//! * *Presence*: the lease of a process, on which all its locks depend.
//! * *Round*: one numbered heartbeat of the leader. A *question* is a follower's ReadIndex request. A *roll call* is
//!   the round before a change of the voters.
//! * *Promise*: under "Lease", a voter's word not to elect another leader for a while. Under "Bootstrap", a node's
//!   durable choice of the first voters.
//! * *Bookmark*: the last command that an on-disk state machine has applied. An *image* is its whole state as one file.
//! * *Pages*: the replicated SQLite file. Its *ledger* decides which commits count, and its *holder* has the write
//!   token.
//! * *Clones*: processes on a copied data directory. A *generation* counts the starts of a node.
//! * *Namesakes*: separate clusters with the same cluster id.
//! * *Memory*: a cluster without data directories.

/// Declares the mutants. Each has a description of the bug, a variant, and a name for the command line.
#[cfg(feature = "mutants")]
macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)*
        }

        impl Mutant {
            pub const ALL: &'static [Mutant] = &[$(Mutant::$name,)*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Mutant::$name => $text,)*
                }
            }
        }
    };
}

#[cfg(feature = "mutants")]
mutants! {
    /// Raft: a node answers vote requests before term and vote are durable. It writes both only with the next entries.
    VoteNotPersisted = "vote-not-persisted",
    /// Raft: a leader commits entries of earlier terms by counting replicas (paper 5.4.2, Figure 8).
    OwnTermCommit = "own-term-commit",
    /// Raft: a node acknowledges entries that its disk has not confirmed. As leader, it counts them for the commit.
    AckBeforeDurable = "ack-before-durable",
    /// Raft: a voter compares only the lengths of the logs, not their last terms (paper 5.4.1).
    VoteTermNotCompared = "vote-term-not-compared",
    /// Raft: a voter compares a candidate's log only with the durable part of its own.
    VoteComparesDurable = "vote-compares-durable",
    /// Raft: a node votes for a second candidate in the same term (paper 5.2).
    SecondVote = "second-vote",
    /// Raft: a node forgets its durable vote when it starts (paper 5.2).
    VoteForgottenAtStart = "vote-forgotten-at-start",
    /// Raft: a candidate counts its own vote before that vote is durable.
    OwnVoteAtOnce = "own-vote-at-once",
    /// Raft: a granted pre-vote counts as a vote (thesis 9.6).
    PromiseCountsAsVote = "promise-counts-as-vote",
    /// Raft: a refused vote counts as granted.
    RefusalCountsAsVote = "refusal-counts-as-vote",
    /// Raft: a vote of an earlier term counts in the current one (paper 5.1).
    StaleVoteCounted = "stale-vote-counted",
    /// Raft: half of the voters elect a leader (paper 5.2).
    HalfElects = "half-elects",
    /// Raft: half of the voters commit an entry (paper 5.3).
    HalfCommits = "half-commits",
    /// Raft: a node does not adopt a higher term that it sees (paper 5.1).
    HigherTermNotAdopted = "higher-term-not-adopted",
    /// Raft: a node accepts entries from the leader of an earlier term (paper 5.1).
    StaleLeaderObeyed = "stale-leader-obeyed",
    /// Raft: answers to an earlier leadership count in the current one (paper 5.1; thesis 6.4).
    StaleAcknowledgementCounted = "stale-acknowledgement-counted",
    /// Raft: a leader begins a change of the configuration before the last one is committed (thesis 4.3).
    ChangeNotAwaited = "change-not-awaited",
    /// Raft: a configuration takes effect only when the next one is in the log (thesis 4.1).
    ConfigurationLate = "configuration-late",
    /// Raft: a leader ends a joint configuration before that configuration is committed (thesis 4.3).
    JointConfigurationLeftEarly = "joint-configuration-left-early",
    /// Raft: in a joint configuration, a majority of the new voters decides alone (thesis 4.3).
    OldVotersIgnored = "old-voters-ignored",
    /// State machines: the session of a removed node stays open, and its build still counts.
    RemovedNodeRemembered = "removed-node-remembered",
    /// Raft: a leader sends no snapshot to a peer that needs forgotten entries.
    SnapshotNotOffered = "snapshot-not-offered",
    /// Raft: a node begins its log anew after a snapshot that it does not need.
    NeedlessSnapshotTaken = "needless-snapshot-taken",
    /// Snapshots: a node continues its log after the snapshot of another node, but keeps its own state.
    StateNotReplaced = "state-not-replaced",
    /// Snapshots: a node writes the state itself instead of its frozen copy, and applies commands meanwhile.
    StateNotFrozen = "state-not-frozen",
    /// Raft: a follower that has lost its leader campaigns without asking for pre-votes (thesis 9.6).
    PreVoteSkipped = "pre-vote-skipped",
    /// Raft: a node in contact with its leader grants pre-votes and votes to others (thesis 4.2.3).
    StickinessIgnored = "stickiness-ignored",
    /// Raft: a leader without contact to a quorum does not step down (thesis 6.2).
    CheckQuorumSkipped = "check-quorum-skipped",
    /// Raft: a follower does not compare the term of `prev` with its own log (paper 5.3).
    PrevTermNotChecked = "prev-term-not-checked",
    /// Raft: a follower rewrites entries that it already has, and cuts off everything after them (paper 5.3).
    MatchingEntriesTruncate = "matching-entries-truncate",
    /// Raft: a follower commits entries that may differ from those the leader has committed (paper 5.3).
    LeaderCommitBelieved = "leader-commit-believed",
    /// Raft: a follower acknowledges all its durable entries, also those that may differ from the leader's.
    AckBeyondProof = "ack-beyond-proof",
    /// Raft: a new leader gets acknowledgements for entries that were compared only with the previous leader's log.
    ObligationKept = "obligation-kept",
    /// Raft: when a write completes late, its entries count as durable although they were cut off in the meantime.
    PendingWritesNotClipped = "pending-writes-not-clipped",
    /// Raft: a late refusal moves `next_index` back below what the peer has acknowledged.
    LateRefusalBelieved = "late-refusal-believed",
    /// Raft: a node assumes at its start that its whole log is committed and applied.
    AppliedAssumedAtStart = "applied-assumed-at-start",
    /// Raft: entries that were read back for a peer are applied, even if they are not the next ones to apply.
    FetchedAppliedAnywhere = "fetched-applied-anywhere",

    /// Raft: committed entries still count towards `uncommitted_bytes_max`.
    RoomNotReturned = "room-not-returned",
    /// Raft: a node that must not campaign does not restart its election timer. The expired deadline keeps it awake.
    TimerNotRestarted = "timer-not-restarted",
    /// Reads: a leader answers a read without asking a quorum (thesis 6.4).
    ReadWithoutRound = "read-without-round",
    /// Reads: a node ignores every read index that it gets.
    ReadAnswersIgnored = "read-answers-ignored",
    /// Reads: a read is confirmed by heartbeats that were sent before the read arrived (thesis 6.4).
    ReadJoinsEarlierRound = "read-joins-earlier-round",
    /// Reads: a leader uses its commit index before it has committed an entry of its own term (thesis 6.4).
    ReadBeforeOwnCommit = "read-before-own-commit",
    /// Reads and forwards: a restarted node numbers its messages from 1 again, so late answers match new questions.
    NumbersBeginAgain = "numbers-begin-again",

    /// Storage: recovery does not sync what it recovered.
    RecoverySyncSkipped = "recovery-sync-skipped",
    /// Storage: the directory is not synced after a new segment was created.
    SegmentNameNotSynced = "wal-segment-name-not-synced",
    /// Storage: the log repeats a failed sync, and believes the second result.
    FailedSyncRetried = "wal-failed-sync-retried",
    /// Storage: when the log is opened, it is read from the page cache instead of the medium.
    CacheNotDropped = "wal-cache-not-dropped",
    /// Storage: recovery leaves the bytes after a torn end in place.
    TornTailKept = "wal-torn-tail-kept",
    /// Storage: recovery finds only the beginning of a batch, and the log continues without ending this batch.
    TornBatchNotClosed = "wal-torn-batch-not-closed",
    /// Storage: recovery does not check that a record continues the one before it.
    LinkNotChecked = "wal-link-not-checked",
    /// Storage: recovery accepts records from an earlier use of the segment's file.
    UseNumberNotChecked = "wal-use-number-not-checked",
    /// Storage: recovery cuts off an invalid record as torn, although a later batch proves that it was synced.
    DamageCutAsTorn = "wal-damage-taken-for-torn",
    /// Storage: an idle log gets no empty batch at its end.
    IdleRecordSkipped = "wal-idle-record-skipped",
    /// Storage: term and vote are written after the records of their batch.
    HardStateAfterRecords = "wal-hard-state-after-records",
    /// Storage: term and vote have only one slot, so each write overwrites the current ones.
    SingleHardStateSlot = "wal-single-hard-state-slot",
    /// Storage: recovery accepts a log that ends before the last synced batch.
    SyncedBatchIgnored = "wal-synced-batch-ignored",
    /// Storage: recovery returns entries that later ones have replaced.
    SpliceDoesNotCut = "wal-splice-does-not-cut",
    /// Storage: the checksum of a record is not verified when the record is read back.
    FetchNotVerified = "wal-fetch-not-verified",
    /// Storage: the new identity file replaces the old one before the new bytes are durable.
    IdentityNotSynced = "wal-identity-not-synced",
    /// Storage: a piece of a snapshot is not synced.
    SnapshotNotSynced = "wal-snapshot-not-synced",

    /// State machines: a command that was already applied is applied again.
    SessionDedupSkipped = "session-dedup-skipped",
    /// Sessions: a session remembers only its highest command number, with the reply.
    HighestNumberOnly = "highest-number-only",
    /// Sessions: a session forgets a command number as soon as it records the next command.
    NumbersForgottenEarly = "numbers-forgotten-early",
    /// State machines: a command is applied although some node cannot read it.
    UnreadableApplied = "unreadable-applied",
    /// State machines: one node is forgotten when the others decide whether all can read a command.
    NodeForgotten = "node-forgotten",
    /// State machines: a node that goes back to an older build does not announce it.
    RollbackUnannounced = "rollback-unannounced",
    /// State machines: each node uses the version of its own build instead of the one that is in force.
    VersionOfTheBuild = "version-of-the-build",
    /// State machines: a field that the build does not know is dropped silently.
    FieldDropped = "field-dropped",

    /// Outcomes: if the leader refuses one forward (a message with commands), all sent commands count as refused.
    RefusalHitsAll = "refusal-hits-all",
    /// Outcomes: when the leader changes, commands that were sent to the old leader count as never sent.
    EarlierCopyForgotten = "earlier-copy-forgotten",
    /// Outcomes: a command without an answer is reported as not committed at its deadline.
    TimeOutIsNotCommitted = "time-out-is-not-committed",
    /// Outcomes: a command that is sent again gets a new number.
    RetryUnderNewNumber = "retry-under-new-number",
    /// Outcomes: a forward that is sent again gets a new number, so its leader may append it twice.
    ForwardNumberedAnew = "forward-numbered-anew",
    /// Outcomes: each outcome goes to the oldest waiting command, even if it names another command.
    OutcomesInOrder = "outcomes-in-order",
    /// Proposals: the last command of a batch is answered first.
    OutcomesReversed = "outcomes-reversed",

    /// Bootstrap: a node announces its promise to form a cluster before the promise is durable.
    PromiseSaidEarly = "promise-said-early",
    /// Bootstrap: a cluster forms while the promise of one member is missing.
    PromiseMissing = "promise-missing",
    /// Bootstrap: a node that gives up a promise keeps its id, and can promise another set of nodes.
    SecondPromise = "second-promise",

    /// SWIM: an older opinion about a member replaces a newer one.
    OlderOpinionTaken = "swim-older-opinion-taken",
    /// SWIM: a member does not refute what others say about it (SWIM paper, section 4.2).
    RefutationSkipped = "swim-refutation-skipped",
    /// SWIM: a node adopts what others say about it.
    OthersOpinionAdopted = "swim-own-word-yielded",
    /// SWIM: all process starts of a node have the same generation.
    GenerationRepeated = "swim-generation-repeated",
    /// SWIM: a tombstone is forgotten after one second.
    TombstoneForgotten = "swim-tombstone-forgotten",
    /// SWIM: a suspicion never ends.
    SuspicionEndless = "swim-suspicion-endless",
    /// SWIM: a member that does not answer a probe is declared dead immediately (SWIM paper, section 4.2).
    SuspicionSkipped = "swim-suspicion-skipped",
    /// SWIM: no other member is asked to ping a silent one (SWIM paper, section 3.1).
    IndirectProbesSkipped = "swim-indirect-probes-skipped",
    /// SWIM: a node answers pings that are meant for another node, and its answers are believed.
    PingTargetIgnored = "swim-ping-target-ignored",
    /// SWIM: an isolated node declares the others dead, and gossips this.
    IsolationIgnored = "swim-isolation-ignored",
    /// SWIM: an isolated node gossips which members it considers dead.
    GivenUpGossiped = "swim-unreachable-said",
    /// SWIM: an update is sent only once (SWIM paper, section 4.1).
    UpdateSentOnce = "swim-update-sent-once",
    /// SWIM: news travels only with probes and their answers.
    GossipSkipped = "swim-gossip-skipped",
    /// SWIM: a node whose own probes fail gives its suspects no more time (Lifeguard).
    OwnFailuresIgnored = "swim-own-failures-ignored",
    /// SWIM: a node never tries to reach dead members again.
    LostNeverAsked = "swim-lost-never-asked",
    /// SWIM: a node leaves without telling the others.
    LeaveUnsaid = "swim-leave-unsaid",
    /// SWIM: a suspicion does not wait for the end of an announced restart.
    RestartNotAwaited = "swim-restart-not-awaited",
    /// SWIM: the size of a datagram is not limited (SWIM paper, section 4.1).
    DatagramUnbounded = "swim-datagram-unbounded",

    /// Messages: a sender does not say that messages may be lost.
    GapUnreported = "messages-gap-unreported",
    /// Messages: a peer gets a broadcast twice, as a member and as a sender.
    MessageRepeated = "messages-delivered-twice",

    /// Links: a node waits forever for a peer to prove itself.
    ProofAwaitedForEver = "proof-awaited-for-ever",
    /// Links: a peer that has greeted is trusted, even if it belongs to another cluster.
    UuidNotCompared = "uuid-not-compared",
    /// Links: a greeting with another cluster id is accepted.
    ClusterIdNotCompared = "cluster-id-not-compared",
    /// SWIM: a datagram with another cluster id is accepted.
    ClusterTagNotCompared = "cluster-tag-not-compared",
    /// SWIM: the messages per sender are not limited.
    AnswersUnlimited = "answers-unlimited",
    /// SWIM: an answer may be longer than its question, even if the asker's address is not verified.
    AnswersLong = "answers-long",

    /// Wire: the checksum of a frame is not verified.
    FrameChecksumSkipped = "frame-checksum-skipped",

    /// Tenure: begins at once, although an earlier one may not have ended.
    TenureAtOnce = "tenure-at-once",
    /// Tenure: a late answer makes it longer, although it has ended.
    TenureRevived = "tenure-revived",
    /// Tenure: counts from an answer of the quorum, not from the question.
    TenureFromAnswer = "tenure-from-answer",
    /// Tenure: begins at once because an earlier leader ended its tenure, although there was another one in between.
    TenureHandedOverAgain = "tenure-handed-over-again",
    /// Locks: a process uses its locks until its presence ends, not only for two thirds of that time.
    HeldUntilTheEnd = "held-until-the-end",
    /// Locks: a renewal counts from its commit, not from its sending.
    RenewalCountedFromCommit = "renewal-counted-from-commit",
    /// Locks: a process whose presence has ended gets a lock.
    ExpiredWaiterServed = "expired-waiter-served",
    /// Keys: a write counts although its writer has lost the hold that it depends on.
    FenceIgnored = "fence-ignored",
    /// State machines: a fenced command is applied although its sender has lost the hold.
    CommandFenceIgnored = "command-fence-ignored",
    /// Events: a subscriber is not told that a snapshot has covered events.
    EventGapUntold = "event-gap-untold",
    /// State on disk: after a start, a machine applies the commands again that its bookmark includes.
    BookmarkIgnored = "bookmark-ignored",
    /// State on disk: a snapshot counts, and frees the log, before the machine has synced its commands.
    LogFreedBeforeStateSynced = "log-freed-before-state-synced",
    /// State on disk: a node keeps a snapshot of the leader before it has an image with its commands.
    SnapshotKeptWithoutImage = "snapshot-kept-without-image",
    /// State on disk: a machine continues although it lacks commands that the snapshot covers.
    MissingStateUsed = "missing-state-used",
    /// State on disk: a leader stays although its state lacks room, or is not usable.
    LeaderWithoutStateStays = "leader-without-state-stays",
    /// State on disk: a machine applies entries that the log of its node does not hold durably.
    StateAheadOfLog = "state-ahead-of-log",
    /// State on disk: a transfer continues in the middle of another image.
    ImagesMixed = "images-mixed",
    /// Pages: a connection keeps its cache whenever the change counter is equal, also after a lost commit.
    CacheKept = "pages-cache-kept",
    /// Pages: the ledger accepts a commit of the holder that does not follow the last one.
    PredecessorIgnored = "pages-predecessor-ignored",
    /// Pages: a reader sees the pending commits of its process.
    PendingBlocksRead = "pages-pending-blocks-read",
    /// Pages: a writer shows its program a pending row, as by a duplicate key, which readers cannot find yet.
    PendingRowNotAwaited = "pages-pending-row-not-awaited",
    /// Pages: a writer builds on a hidden commit that is still pending.
    HiddenCommitSeen = "pages-hidden-commit-seen",
    /// Pages: a writer's reads count as proved, although another process has committed meanwhile.
    StaleReadsProved = "pages-stale-reads-proved",
    /// Pages: a rollback does not say that the transaction has read a commit that was then lost.
    LostReadsBelieved = "pages-lost-reads-believed",
    /// Pages: an answer is confirmed, although an open transaction has read a commit that was then lost.
    LostReadsUncounted = "pages-lost-reads-uncounted",
    /// Pages: the commits behind one with an unknown outcome count as not committed.
    LaterCommitNotCommitted = "pages-later-commit-not-committed",
    /// Pages: a patch ignores the commits that are under way before it.
    PatchOfOldBlocks = "pages-patch-of-old-blocks",
    /// Pages: a transaction may write although another one has committed since it read.
    OutdatedViewWritten = "pages-outdated-view-written",
    /// Pages: the next writer builds on pending commits that have failed.
    LostCommitsKept = "pages-lost-commits-kept",
    /// Pages: a commit with an unknown outcome is reported as not committed.
    UnknownIsNotCommitted = "pages-unknown-is-not-committed",
    /// Pages: a commit without changes succeeds at once.
    EmptyCommitSkipsLog = "pages-empty-commit-skips-log",
    /// Pages: no process takes the token from a silent holder.
    SilentHolderStays = "pages-silent-holder-stays",
    /// Pages: a transaction keeps the write lock however long others wait.
    SlowHolderStays = "pages-slow-holder-stays",
    /// Pages: a commit lacks the new blocks that its transaction has not written.
    HolesNotFilled = "pages-holes-not-filled",
    /// Pages: a truncation within a block leaves the bytes after it.
    CutBytesKept = "pages-cut-bytes-kept",
    /// Pages: a checkpoint overwrites the main file before the manifest durably names the copy.
    MainFileWrittenEarly = "pages-main-file-written-early",
    /// Pages: a checkpoint ends without a sync of the main file.
    MainFileNotSynced = "pages-main-file-not-synced",
    /// Pages: the store reports a sync without syncing its journal.
    JournalNotSynced = "pages-journal-not-synced",
    /// Pages: staged blocks and the copy of a checkpoint are not synced.
    BlocksNotSynced = "pages-blocks-not-synced",
    /// Pages: an image lacks the staged blocks.
    StagedBlocksNotExported = "pages-staged-blocks-not-exported",
    /// Pages: a checkpoint overwrites blocks that older readers still need.
    OldReadersNotSaved = "pages-old-readers-not-saved",
    /// Pages: the cache keeps the old content of a block that a checkpoint overwrites.
    CachedBlockKept = "pages-cached-block-kept",
    /// Pages: the checksum of a block is not verified when the block is read.
    BlockNotVerified = "pages-block-not-verified",
    /// Pages: a checkpoint deletes no files.
    OldFilesKept = "pages-old-files-kept",
    /// Pages: an orderly stop leaves the last commits out of the main file.
    ClosedWithoutCheckpoint = "pages-closed-without-checkpoint",
    /// Shards: a shard counts although a process with another number of shards holds an older one.
    RivalShardsIgnored = "rival-shards-ignored",
    /// Schedules: a due time counts as done as soon as its run has begun.
    BegunCountsAsDone = "begun-counts-as-done",
    /// Schedules: a changed expression runs the due times that have passed since the last run of the old one.
    ChangedScheduleCatchesUp = "changed-schedule-catches-up",
    /// Rate limits: a process spends a permit before its turn.
    TurnTakenEarly = "turn-taken-early",
    /// Rate limits: a process may spend its permits at any later time.
    PermitsKept = "permits-kept",
    /// Watches: the list of the present keys counts as complete after its first page.
    ListCountsAsWhole = "list-counts-as-whole",
    /// Watches: a revision counts as seen after its first change.
    RevisionSeenEarly = "revision-seen-early",
    /// Watches: a watcher whose keys have not changed for long counts as too far behind.
    QuietWatcherLeftBehind = "quiet-watcher-left-behind",
    /// Leader: the log's time continues with the clock of the new leader, not with the last entry.
    LogTimeFromClock = "log-time-from-clock",
    /// State machine: a snapshot does not contain the deadlines.
    DeadlineForgotten = "deadline-forgotten",
    /// Leader: appends no entry when a deadline comes.
    DeadlineWithoutEntry = "deadline-without-entry",
    /// State machine: one replica forgets a command, but answers as if it had applied it.
    ApplyForgets = "apply-forgets",
    /// Leader: resigns before its successor has all entries.
    SuccessorNotAwaited = "successor-not-awaited",
    /// Leader: accepts commands while it hands over.
    CommandsDuringHandover = "commands-during-handover",
    /// Leader: waits forever for a successor that does not catch up.
    HandoverWithoutEnd = "handover-without-end",
    /// Leader: hands over to a node that says that it cannot lead.
    UnfitSuccessor = "unfit-successor",
    /// Leader: stays although its disk hangs.
    StuckLeaderStays = "stuck-leader-stays",
    /// Leader: stays although its storage is full.
    FullLeaderStays = "full-leader-stays",
    /// Leader: stays although its state machines have halted.
    HaltedLeaderStays = "halted-leader-stays",
    /// Repair: a node with a damaged store may found a new cluster.
    DamagedNodeFounds = "damaged-node-founds",
    /// Repair: a node gives its damaged store up while that still has a vote.
    StoreGivenUpEarly = "store-given-up-early",
    /// Clones: a node forgets the generations of its peers when it restarts.
    GenerationsForgotten = "generations-forgotten",
    /// Clones: a node accepts a lower generation of a peer.
    GenerationNotCompared = "generation-not-compared",
    /// Clones: a node accepts a second process with the same generation.
    NonceNotCompared = "nonce-not-compared",
    /// Clones: a leader accepts a peer that lacks entries which it has acknowledged.
    LostEntriesIgnored = "lost-entries-ignored",
    /// Clones: a process keeps its id after a peer has refused it as outdated.
    OutdatedIdKept = "outdated-id-kept",
    /// Lease: lasts as long as the leader believes that it leads.
    LeaseWithoutEnd = "lease-without-end",
    /// Lease: counts from the answer of a voter, not from the question.
    LeaseFromAnswer = "lease-from-answer",
    /// Lease: assumes that all clocks run at the same speed.
    LeaseWithoutDrift = "lease-without-drift",
    /// Lease: a new leader serves reads before its first commit.
    LeaseBeforeOwnCommit = "lease-before-own-commit",
    /// Reads: the question of a learner counts toward the quorum.
    AskingLearnerCounted = "asking-learner-counted",
    /// Reads: the leader and the asker count as a quorum of any joint configuration.
    AskerSufficesWhileJoint = "asker-suffices-while-joint",
    /// Reads: a question of another term counts toward the quorum.
    AskerTermIgnored = "asker-term-ignored",
    /// Reads: a new leader answers a question before its first commit.
    AskerBeforeOwnCommit = "asker-before-own-commit",
    /// Reads: an answer confirms reads that began after its question was sent.
    LaterReadAnswered = "later-read-answered",
    /// Reads: a round that was under way confirms a read that has begun later.
    MarkJoinsEarlierRound = "mark-joins-earlier-round",
    /// Reads: a leader hands over before the reads that have already run are confirmed.
    HandoverSkipsRound = "handover-skips-round",
    /// Lease: a voter forgets its promise when it learns of a higher term.
    PromiseEndsWithTerm = "promise-ends-with-term",
    /// Lease: a voter that has just started votes immediately.
    PromiseForgottenAtStart = "promise-forgotten-at-start",
    /// Recovery: a node of the old cluster continues after it has met the recovered one.
    RecoveryIgnored = "recovery-ignored",
    /// Recovery: ids and tokens continue where the log ends.
    NumbersRepeated = "numbers-repeated",
    /// Builds: commands wait for a node that runs another program.
    OddNodeAwaited = "odd-node-awaited",
    /// Recovery: a node does not dial a member that is said to belong to a later cluster.
    SuccessorNotDialled = "successor-not-dialled",
    /// Recovery: a node without data stops when it meets the recovered cluster, as a node with data does.
    EmptyNodeRefused = "empty-node-refused",
    /// Namesakes: a node keeps the members of another cluster in its list.
    ForeignersAdmitted = "foreigners-admitted",
    /// Namesakes: a new node joins the first cluster that calls, and not the cluster of its seeds.
    SeedsIgnored = "seeds-ignored",
    /// Memory: a node keeps a cluster whose voters have ended.
    LostClusterKept = "lost-cluster-kept",
    /// Memory: a node takes silent voters for ended ones.
    SilenceTakenForLoss = "silence-taken-for-loss",
    /// Bootstrap: empty nodes found a cluster although a seed is silent.
    SilenceTakenForNoCluster = "silence-taken-for-no-cluster",
    /// Stopping: the only voter keeps its vote, although a learner runs.
    NeededVoteKept = "needed-vote-kept",
    /// Stopping: the leader counts on voters that have stopped already.
    StoppedVotersCounted = "stopped-voters-counted",
    /// Voters: the leader does not wait for its roll call, and counts on nodes that have not answered.
    RollCallIgnored = "roll-call-ignored",
    /// Voters: a vote never moves to a better node unless its voter is gone.
    VotesNeverReturn = "votes-never-return",
    /// Voters: the zones make no difference.
    ZonesIgnored = "zones-ignored",
    /// Memory: absence from a partial answer of DNS counts as proof of death.
    PartialAnswerBelieved = "partial-answer-believed",
    /// Bootstrap: empty nodes do not wait for a running cluster to find them.
    FoundedAtOnce = "founded-at-once",
    /// A learner expects heartbeats at the rate of a voter.
    RestNotAwaited = "rest-not-awaited",
    /// Health: a voter counts as sound although it stores no entries.
    LagIgnored = "lag-ignored",
    /// Health: nothing reports a node that asks for more voters than the cluster has.
    GrowthUnreported = "growth-unreported",
    /// Health: a running node never reads its old files.
    OldFilesNotVerified = "old-files-not-verified",
    /// Health: a leader stops if it cannot read applied entries for a peer.
    OldDamageFatal = "old-damage-fatal",
    /// Health: a node reports damage in its old files, but takes no snapshot.
    DamageNotHealed = "damage-not-healed",
    /// Health: a node leads although its date is outvoted.
    WrongDateLeads = "wrong-date-leads",
    /// Health: a leader writes its own date into the log, although that is outvoted.
    WrongDateWritten = "wrong-date-written",
    /// Pages: a slow node takes the write lock, although other nodes write.
    SlowWriterAdmitted = "pages-slow-writer-admitted",
    /// Slowness: the wait for votes includes the syncs, and never grows.
    ElectionOutrunsDisk = "slow-election-outruns-disk",
    /// Slowness: the other voters campaign while the successor of a leader still stores its vote.
    SuccessorOutrun = "slow-successor-outrun",
    /// Slowness: no wait allows for the measured round trips and writes.
    DelaysIgnored = "slow-delays-ignored",
    /// Slowness: a leader stays although it is much slower than its followers.
    SlowLeaderStays = "slow-leader-stays",
    /// Slowness: a slow leader hands over to a node that was slow when it led.
    YieldForgotten = "slow-yield-forgotten",
    /// Slowness: no problem names a slow node.
    SlownessUnreported = "slow-node-unreported",
    /// Slowness: a node stays ready although the leader does not hear it.
    UnheardNodeReady = "slow-unheard-node-ready",
    /// Slowness: a dead link stays until the transport gives it up.
    SilentLinkKept = "slow-silent-link-kept",
    /// Keys: a node accepts a datagram although its tag is wrong.
    TagNotChecked = "tag-not-checked",
    /// Keys: a node accepts the same datagram again.
    RepeatAccepted = "repeat-accepted",
    /// Keys: a node uses the same nonce for all its datagrams.
    NonceRepeated = "nonce-repeated",
    /// Keys: a node with a key accepts messages without one.
    PlaintextAccepted = "plaintext-accepted",
    /// Keys: a node trusts the dialler of a stream before its first record proves that it has the key.
    UnprovenTrusted = "unproven-trusted",
}

#[cfg(feature = "mutants")]
impl std::fmt::Display for Mutant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(feature = "mutants")]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no mutant named {0:?}: crates/core/src/base/mutants.rs has the names")]
pub struct UnknownMutant(String);

#[cfg(feature = "mutants")]
impl std::str::FromStr for Mutant {
    type Err = UnknownMutant;

    fn from_str(text: &str) -> Result<Self, UnknownMutant> {
        Mutant::ALL.iter().copied().find(|mutant| mutant.name() == text).ok_or_else(|| UnknownMutant(text.to_owned()))
    }
}

#[cfg(feature = "mutants")]
pub use planting::{Planted, is_planted, plant};

#[cfg(feature = "mutants")]
mod planting {
    use std::cell::Cell;

    use super::Mutant;

    std::thread_local! {
        /// Each thread has its own mutant, because a simulated cluster runs on one thread.
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Dropping this value restores the previous mutant.
    #[must_use]
    #[derive(Debug)]
    pub struct Planted(Option<Mutant>);

    impl Drop for Planted {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }

    /// Activates `mutant` for all code on this thread. `None` restores the correct code.
    pub fn plant(mutant: Option<Mutant>) -> Planted {
        Planted(PLANTED.replace(mutant))
    }

    #[inline]
    pub fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }
}

/// The hook of a mutant. Each form takes one line, so that the code around it shows only the protocol:
///
/// * `mutant!(Name)` is true if this mutant is active on this thread.
/// * `mutant!(Name => statement)` runs the statement only with the mutant.
/// * `mutant!(Name skips statement)` runs the statement only without it.
macro_rules! mutant {
    ($mutant:ident) => {{
        #[cfg(feature = "mutants")]
        let is_active = $crate::base::mutants::is_planted($crate::base::mutants::Mutant::$mutant);
        #[cfg(not(feature = "mutants"))]
        let is_active = false;
        is_active
    }};
    ($mutant:ident => $bug:expr) => {
        if mutant!($mutant) {
            $bug;
        }
    };
    ($mutant:ident skips $safeguard:expr) => {
        if !mutant!($mutant) {
            $safeguard;
        }
    };
}

pub(crate) use mutant;
