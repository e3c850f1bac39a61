//! Edits the fields of JSON text, and leaves all other bytes unchanged.
