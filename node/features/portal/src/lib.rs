//! The developer portal: its server, the applications of its users, and the client of the providers with which they sign in.

mod applications;
pub mod backend;
mod oidc;
pub mod origin;
pub mod secrets;
mod server;

pub use applications::{Applications, NameStore};
pub use server::PortalServer;
