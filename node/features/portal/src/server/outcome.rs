//! Applies the command of a form, and says what has become of it.

use graticule_node_portal_core::applications::{Command, Field};
use graticule_node_portal_core::form::{Fields, Submission};
use graticule_node_portal_core::route::Action;
use serde::{Deserialize, Serialize};

use super::random;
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

/// Applies the command of a form at this node, unless a copy of the form has done so at any node.
pub(super) async fn apply(member: &Member, action: &Action, fields: &Fields, command: Command) -> Outcome {
    let Ok(random) = random() else { return Failure::internal().into() };
    let submission = Submission::of(&member.keys, action, fields, random);
    let state = &member.visit.server.applications;
    match Box::pin(applications::apply(state, &member.actor(), command, submission)).await {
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
