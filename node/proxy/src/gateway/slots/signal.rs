//! Tells the parts of a request whether it is still permitted.

use std::cell::Cell;
use std::task::{Context, Waker};

use graticule_node_atomics::Moment;
use graticule_node_base::Revocation;

/// Tells the parts of a request that it is revoked. Only requests that need one have one.
#[derive(derive_more::Debug, Default)]
#[debug("RevocationSignal {{ standing: {standing:?}, .. }}")]
pub(crate) struct RevocationSignal {
    pub(super) standing: Cell<Standing>,
    pub(super) is_graceful: Cell<bool>,
    /// Wakes the task that sends the request's body, which is not the one of the slot.
    pub(super) upload: Cell<Option<Waker>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Standing {
    #[default]
    Permitted,
    /// It is no longer permitted, but may finish until then, so that a change of the rules fails no short request.
    Reprieved { cause: Revocation, until: Moment },
    /// It is ending. Its task is aborted at `deadline`, which is `None` once that has happened.
    Revoked { cause: Revocation, deadline: Option<Moment> },
}

impl RevocationSignal {
    /// Returns why the request is revoked, if it is.
    #[inline]
    pub(crate) fn cause(&self) -> Option<Revocation> {
        if let Standing::Revoked { cause, .. } = self.standing.get() { Some(cause) } else { None }
    }

    /// Returns why the request is no longer permitted, also while it may still finish.
    #[inline]
    pub(crate) fn objection(&self) -> Option<Revocation> {
        match self.standing.get() {
            Standing::Permitted => None,
            Standing::Reprieved { cause, .. } | Standing::Revoked { cause, .. } => Some(cause),
        }
    }

    /// Wakes the task that sends the request's body when the request is revoked.
    pub(crate) fn wake_upload(&self, cx: &Context<'_>) {
        self.upload.set(Some(cx.waker().clone()));
    }
}
