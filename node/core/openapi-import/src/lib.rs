//! Bundles the files of an OpenAPI description into one.
