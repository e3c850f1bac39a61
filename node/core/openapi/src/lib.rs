//! The operations of an OpenAPI description, and the changes between two.
