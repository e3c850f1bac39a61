//! The formats and queries of the call log and the daily totals.
