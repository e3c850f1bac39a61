//! A terminal console for the whole fleet: events update a state, and a view renders it.
//!
//! [`State`](state::State) and all its parts are pure, so that tests can compare screens as text.

pub mod connection;
pub mod console;
pub mod description;
pub mod filter;
pub mod fleet;
pub mod history;
pub mod keys;
pub mod lookups;
pub mod options;
pub mod recording;
pub mod screens;
pub mod state;
pub mod subscriptions;
mod text;
pub mod theme;
pub mod view;
