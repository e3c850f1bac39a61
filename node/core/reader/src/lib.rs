//! Reads TOML as people write it, and reports every mistake with its location.

pub mod declaration;
pub mod diagnostics;
mod duplicate_key;
pub mod forms;
mod keys;
pub mod look_alike;
mod nesting_limit;
pub mod network_readers;
pub mod plain_value;
pub mod shape;
pub mod source;
pub mod source_text;
pub mod suggestions;
pub mod table_reader;
pub mod toml_tree;
pub mod value_readers;
