//! Validates requests against an OpenAPI description.
