//! The safety rules of leases. Tests of this crate disable one at a time, to show that each is needed.

/// A rule, with its number in `docs/contributing/leases.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Rule 1: a reign begins when the first entry of the term is committed.
    ReignBeginsWithCommit,
    /// Rule 2: only an ask that names this reign gets leases.
    AskNamesReign,
    /// Rule 3: an ask that is not newer than the last one is dropped.
    LateAskIsDropped,
    /// Rule 4: the larger of the reported and the granted portion counts.
    LargerPortionCounts,
    /// Rule 5: all counted portions fit into the budget.
    PortionsFit,
    /// Rule 5: no lease grows until the leader knows all of them.
    Freeze,
    /// Rule 6: a majority confirms the leader between a decision and its answer.
    AnswerIsConfirmed,
    /// Rule 7: the log lists a node before it gets leases.
    HoldersAreLogged,
    /// Rule 8: only the answer to the last ask is accepted.
    OnlyLastAnswer,
    /// Rule 9: a lease runs from the time at which its ask was sent.
    LeaseRunsFromAsk,
    /// Rule 10: an ask is whole only if the reign knows all other leases of the node.
    WholeMeansAll,
    /// Rule 11: a larger portion adds only the tokens that its grant carries.
    OnlyGrantedTokens,
    /// Rule 12: unspent tokens are taken only while their room is still counted for their node.
    UnspentNamesGrant,
    /// Rule 13: the reserve fits into the burst that is counted for nobody.
    ReserveFits,
}

/// Returns whether a rule is enforced. Outside of tests, all are.
#[cfg(not(test))]
pub(super) const fn enforced(_: Rule) -> bool {
    true
}

#[cfg(test)]
pub(super) fn enforced(rule: Rule) -> bool {
    DISABLED.get() != Some(rule)
}

#[cfg(test)]
thread_local! {
    pub(super) static DISABLED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}
