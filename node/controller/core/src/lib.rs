//! Translates Kubernetes resources into tenants and statuses.
