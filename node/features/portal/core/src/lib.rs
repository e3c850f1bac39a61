//! The sessions, forms and pages of the developer portal.

pub mod applications;
pub mod keepers;
pub mod names;
pub mod oidc;
pub mod seal;
pub mod session;
