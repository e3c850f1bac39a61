//! Tests of reading, matching and comparing descriptions.
