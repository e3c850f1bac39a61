//! The call log and the daily totals of a serving node.
