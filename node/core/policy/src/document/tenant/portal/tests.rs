//! Tests of `[portal]`.
