//! Edits the documents of tenants as JSON, for the tenant API, and names the side effects of a change.
//!
//! Apart from consumers, their keys, domains, APIs, values and closed routes, the edits know no key of a document. The
//! policy crate validates the result.

mod apis;
mod applications;
mod balances;
mod closed_routes;
mod domains;
mod edit;
mod json;
mod pointer;
mod precondition;
mod revocation;
mod rollback;
mod side_effects;
mod text;
mod transplant;
mod values;

pub use apis::{DEFAULT_PREFIX, PATH_PREFIX, apis};
pub use applications::{ApplicationEdit, ApplicationError, Operation, key_id, vacant_lineage};
pub use balances::{FoldedTopUp, fold_top_ups, unfold_top_up};
pub use closed_routes::{
    backends_of, close_routes, closed_rule, condition_of, is_refusal, is_same_rule, only_closes_routes,
    refusing_networks,
};
pub use domains::{PROOFS, has_match_for, has_own_hosts, has_same_hosts, set_proof};
pub use edit::{Action, Edit, EditError, Target, consumers, keys};
pub use graticule_node_reader::source::is_managed;
pub use json::{InvalidValue, Object, parse_object};
pub use pointer::pointer_of;
pub use precondition::{Precondition, entity_tag};
pub use revocation::{
    credentials, digest_of, is_from_controller, is_suspended, keep_expiries, remove_credentials,
    restrictions_of,
};
pub use rollback::{Reach, keep_in_rollback};
pub use side_effects::{SideEffect, side_effects};
pub use text::{from_toml, to_toml, unmanaged};
pub use transplant::transplant;
pub use values::{METADATA, OWNER, TOP_UP_MEMORY_S, TOP_UPS, bind_top_ups, date_billing_day, date_top_ups};
