//! Applies the command of a form, and says what has become of it.

use graticule_node_portal_core::applications::{Command, Field};
use serde::{Deserialize, Serialize};

use super::reply::Failure;
use super::visit::Member;
use crate::applications::{self, Error};

/// What has become of a form. Nodes send it to each other.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Outcome {
    Applied {
        application: String,
        /// The secret of a new key.
        key: Option<String>,
        is_granted: bool,
        is_confirmed: bool,
    },
    Invalid {
        field: Field,
        message: String,
    },
    Failed {
        status: u16,
        message: String,
    },
}

/// Applies a command at this node.
pub(super) async fn apply(member: &Member, command: Command) -> Outcome {
    match Box::pin(applications::apply(&member.visit.server.applications, &member.actor(), command)).await {
        Ok(applied) => Outcome::Applied {
            application: applied.application,
            key: applied.key.map(|key| key.secret),
            is_granted: applied.is_granted,
            is_confirmed: applied.unconfirmed_nodes.is_empty(),
        },
        Err(Error::Invalid { field, message }) => Outcome::Invalid { field, message },
        Err(error) => Failure::from(error).into(),
    }
}

impl From<Failure> for Outcome {
    fn from(failure: Failure) -> Self {
        Self::Failed { status: failure.status, message: failure.message }
    }
}
