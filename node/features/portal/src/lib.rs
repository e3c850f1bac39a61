//! The part of the developer portal that calls other servers: the client of the providers with which users sign in.

mod oidc;

pub use oidc::{Identity, Issuer, Providers, SignInError};
