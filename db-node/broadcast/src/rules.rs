//! Named safety rules. With the `breakable` feature, mutation tests disable one at a time and expect a
//! violation. Without it, the switches compile away.

/// A safety rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// A slot is durable before it is acknowledged.
    DurableBeforeAcknowledged,
    /// A slot is committed by a majority of all members.
    CommitByMajority,
    /// Only acknowledgements in the accepted epoch count.
    AcknowledgedInThisEpoch,
    /// A promise is durable before it is sent.
    DurableBeforePromised,
    /// After a promise, a member stores nothing of a lower epoch.
    NothingStoredAfterPromise,
    /// An epoch starts from the promises of a majority of all members.
    PromisesOfMajority,
    /// The initial log is chosen by accepted epoch first, and by length second.
    HighestEpochFirst,
    /// A member accepts an epoch only with its entire initial log.
    NeverClaimWithLess,
    /// The acceptance and the initial log are durable before the epoch is acknowledged.
    DurableBeforeClaimed,
    /// Accepting an epoch truncates the divergent suffix of the log.
    DropWhatDiffers,
    /// A turn belongs to an incarnation, not just to a member.
    TurnsOfIncarnations,
    /// Only its owner assigns a slot.
    OnlyTheOwnerAssigns,
    /// The requests of a truncated slot become pending again.
    DroppedIsPendingAgain,
    /// A read round needs a majority.
    ReadByMajority,
    /// An answer to an earlier incarnation's read round does not count.
    ReadOfThisIncarnation,
    /// A read covers the epoch's initial log even before the acceptance is durable.
    ReadFloorAtEpochStart,
    /// A read waits for the log to reach its slot, even where a snapshot has taken the state further.
    ReadWithinTheLog,
    /// Only disks in the voter list count in quorums.
    OnlyListedDisksCount,
    /// A membership change waits until the previous one is committed in an epoch that a quorum has accepted.
    OneListChangeAtATime,
    /// Bootstrap requires all members to confirm that they are empty.
    FoundedByAll,
    /// A member bound to a bootstrap initiator joins no competing group.
    FoundersAreBound,
    /// An owner clamps slot timestamps to near the median clock.
    TimeNearTheMedian,
    /// Slot timestamps never decrease.
    TimeNeverGoesBack,
    /// The requests of a sender are sequenced in order, without a gap.
    InTheSendersOrder,
    /// Once a request of a later incarnation of a sender is sequenced, none of an earlier one is.
    SupersededNeverSequenced,
    /// A log adopts a snapshot's base only in the donor's epoch or a later one.
    SnapshotOfNoLaterEpoch,
    /// The driver increments the incarnation at each start.
    RaisedAtEachStart,
}

impl Rule {
    /// All rules.
    pub const ALL: [Rule; 27] = [
        Rule::DurableBeforeAcknowledged,
        Rule::CommitByMajority,
        Rule::AcknowledgedInThisEpoch,
        Rule::DurableBeforePromised,
        Rule::NothingStoredAfterPromise,
        Rule::PromisesOfMajority,
        Rule::HighestEpochFirst,
        Rule::NeverClaimWithLess,
        Rule::DurableBeforeClaimed,
        Rule::DropWhatDiffers,
        Rule::TurnsOfIncarnations,
        Rule::OnlyTheOwnerAssigns,
        Rule::DroppedIsPendingAgain,
        Rule::ReadByMajority,
        Rule::ReadOfThisIncarnation,
        Rule::ReadFloorAtEpochStart,
        Rule::ReadWithinTheLog,
        Rule::OnlyListedDisksCount,
        Rule::OneListChangeAtATime,
        Rule::FoundedByAll,
        Rule::FoundersAreBound,
        Rule::TimeNearTheMedian,
        Rule::TimeNeverGoesBack,
        Rule::InTheSendersOrder,
        Rule::SupersededNeverSequenced,
        Rule::SnapshotOfNoLaterEpoch,
        Rule::RaisedAtEachStart,
    ];
}

/// A rule for changing the group's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ResizeRule {
    /// A commit needs a majority of the list at its slot, not of the cluster file.
    CommitByListInForce,
    /// Promises are counted under the best log's list, not the coordinator's own.
    PromisesByBestList,
    /// A read needs a majority of the reader's list, not of the cluster file.
    ReadByListInForce,
    /// The size changes only after the previous change is committed.
    OneResizeAtATime,
    /// The size changes only in an epoch that a quorum has accepted.
    ResizeInEstablishedEpoch,
    /// A member id that is added again continues its generations.
    GenerationOutlivesRetirement,
    /// A retirement leaves a live, up-to-date quorum.
    RetirementLeavesQuorum,
    /// An empty member that hears of a group takes no part in a bootstrap.
    NoBootstrapBesideAGroup,
}

/// A rule of either kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(not(feature = "breakable"), allow(dead_code, reason = "no rule can be disabled"))]
pub(crate) enum AnyRule {
    Core(Rule),
    Resize(ResizeRule),
}

impl From<Rule> for AnyRule {
    fn from(rule: Rule) -> Self {
        AnyRule::Core(rule)
    }
}

impl From<ResizeRule> for AnyRule {
    fn from(rule: ResizeRule) -> Self {
        AnyRule::Resize(rule)
    }
}

/// The enforced rules: all of them, except in mutation tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RuleSet {
    #[cfg(feature = "breakable")]
    pub(crate) disabled: Option<AnyRule>,
}

impl RuleSet {
    #[cfg(feature = "breakable")]
    pub(crate) fn enforces(self, rule: impl Into<AnyRule>) -> bool {
        self.disabled != Some(rule.into())
    }

    #[cfg(not(feature = "breakable"))]
    #[inline(always)]
    pub(crate) fn enforces(self, _rule: impl Into<AnyRule>) -> bool {
        true
    }
}
