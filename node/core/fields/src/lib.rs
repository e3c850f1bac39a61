//! Edits the fields of JSON text, and leaves all other bytes unchanged.
//!
//! [`edit`] has the effect of applying its rules one after another, but reads the text once and builds no tree.

mod editor;
mod mask;
mod name;
mod pointer;
mod rule;
mod scanner;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod trace;

pub use editor::{EditError, Options, RULES_MAX, begins_container, edit};
pub use pointer::{Pointer, PointerError};
pub use rule::{Action, Rule, RuleError};
pub use scanner::DEPTH_MAX;
pub use trace::{Child, Outcome, Trace};
