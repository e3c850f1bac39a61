//! Why a person cannot see or change an application, in words for that person.

use graticule_node_editing::ApplicationError;
use graticule_node_policy::policy::TenantId;
use graticule_node_portal_core::applications::{APPLICATIONS_PER_TEAM_MAX, Field, KEYS_PER_APPLICATION_MAX};

use crate::backend::PortalEditError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// A field of the form has a mistake.
    #[error("{message}")]
    Invalid { field: Field, message: String },
    /// Another team's application looks like one that does not exist.
    #[error("There is no such application or key in your teams.")]
    NotFound,
    #[error("This portal is no longer available here.")]
    TenantGone,
    #[error("Only an admin can do this.")]
    AdminOnly,
    #[error("This portal is read-only. Ask its operator to make the change.")]
    ReadOnly,
    /// The command contradicts the present state, or exceeds a limit.
    #[error("{0}")]
    Conflict(String),
    #[error("No server that can save changes is reachable. Try again later.")]
    CannotSign,
    #[error("{0}")]
    Unavailable(String),
    /// A concurrent change has come first. The new application has to continue this lineage instead, or to begin one.
    #[error("Other changes kept coming first, and nothing has changed. Try again.")]
    OtherLineage(Option<String>),
}

impl Error {
    /// Returns the HTTP status of the page that reports it.
    pub(crate) fn status(&self) -> u16 {
        match self {
            Self::AdminOnly => 403,
            Self::NotFound | Self::TenantGone => 404,
            Self::ReadOnly | Self::Conflict(_) => 409,
            Self::Invalid { .. } => 422,
            Self::CannotSign | Self::Unavailable(_) | Self::OtherLineage(_) => 503,
        }
    }

    pub(super) fn invalid(field: Field, message: impl Into<String>) -> Self {
        Self::Invalid { field, message: message.into() }
    }

    pub(super) fn internal() -> Self {
        Self::Unavailable("The server has an internal error. Try again later.".to_owned())
    }

    pub(super) fn unsaved() -> Self {
        Self::Unavailable(
            "The change cannot be saved now, and nothing has changed. Try again later.".to_owned(),
        )
    }

    pub(super) fn full() -> Self {
        Self::Conflict(
            "This portal has no room for more. Delete unused applications or keys, and try again later."
                .to_owned(),
        )
    }

    /// Converts the error, and logs what only the operator can mend.
    pub(super) fn of_edit(error: PortalEditError, tenant: &TenantId) -> Self {
        match error {
            PortalEditError::TenantGone => Self::TenantGone,
            PortalEditError::NotManaged => Self::ReadOnly,
            PortalEditError::DocumentFull => Self::full(),
            PortalEditError::Busy => Self::unsaved(),
            PortalEditError::Application(error) => error.into(),
            PortalEditError::Outdated => Self::Conflict(
                "This form was sent before, and has had its effect then. Nothing was changed now.".to_owned(),
            ),
            PortalEditError::Unavailable => Self::Unavailable(
                "The change was not confirmed in time, and may still take effect. Reload the page before you try again.".to_owned(),
            ),
            PortalEditError::Refused(reason) => {
                tracing::warn!(%tenant, reason, "cannot publish a change of the portal");
                Self::Conflict("The gateway has refused this change. Its operator finds the reason in the log.".to_owned())
            }
        }
    }
}

impl From<ApplicationError> for Error {
    fn from(error: ApplicationError) -> Self {
        Self::Conflict(match error {
            ApplicationError::NotFound => return Self::NotFound,
            ApplicationError::OtherLineage(lineage) => return Self::OtherLineage(lineage),
            ApplicationError::ExpiresEarlier => {
                return Self::invalid(
                    Field::Expiry,
                    "The key expires earlier, and cannot be extended. Issue a new key.",
                );
            }
            ApplicationError::NameTaken => "The application exists already. Reload the page.".to_owned(),
            ApplicationError::TeamFull => {
                format!("A team has at most {APPLICATIONS_PER_TEAM_MAX} applications. Delete one first.")
            }
            ApplicationError::TooManyKeys => {
                format!(
                    "An application has at most {KEYS_PER_APPLICATION_MAX} keys, including expired ones. Revoke one first."
                )
            }
            ApplicationError::TooManyScopes => {
                "The application has too many scopes. Withdraw or cancel one first.".to_owned()
            }
            ApplicationError::AlreadyGranted(scope) => {
                format!("Access to \u{201c}{scope}\u{201d} is already granted.")
            }
            ApplicationError::AlreadyRequested(scope) => {
                format!("Access to \u{201c}{scope}\u{201d} is already requested.")
            }
            ApplicationError::NotRequested(_) => {
                "This request is no longer open. Someone has decided or cancelled it.".to_owned()
            }
            ApplicationError::NotGranted(_) => "The application no longer has this access.".to_owned(),
        })
    }
}
