//! Whether a change of the documents permits more, which decides whether it needs a staged rollout.

/// The effect of a change on permissions: where requests may be served, recorded or received, how many
/// are admitted, and how much of client addresses may be recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It permits something that was not permitted before, or it is not certain that it does not.
    Widens,
    /// It permits more of the requests of a content rule, but nothing that the tenant, its plan or its routes forbid,
    /// except one ACME challenge. Such a change needs no stages, but a rollback never makes one.
    Opens,
    /// It only forbids something.
    Narrows,
    /// It does not affect permissions.
    Neutral,
}

impl Effect {
    /// Returns the effect of the same change to what only a content rule has.
    pub(crate) fn within_rule(self) -> Self {
        if self == Self::Widens { Self::Opens } else { self }
    }

    /// Returns `Narrows` if the new version is known to permit nothing further, otherwise `Widens`.
    pub(crate) fn narrows_if(is_within: bool) -> Self {
        if is_within { Self::Narrows } else { Self::Widens }
    }
}
