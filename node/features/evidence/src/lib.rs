//! The chain of signed records that a node keeps.
