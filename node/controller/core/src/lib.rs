//! Translates Kubernetes resources into tenants and statuses.

mod digest;
pub mod model;
mod resources;
mod settings;

pub use resources::{BackendError, Port, Resources};
pub use settings::{CONTROLLER_NAME, PLAN_LABEL, REGIONS_ANNOTATION, Settings};
