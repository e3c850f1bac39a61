//! The developer portal of tenants.
