//! Tests of plans and shared pools.
