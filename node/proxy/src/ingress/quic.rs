//! QUIC connections of clients, and the HTTP/3 frames on their request streams.
//!
//! A worker drives the state machines of the QUIC library itself. They never leave its thread, so streams need none of
//! the locks and channels of the library's own shell.

mod connection;
mod driver;
mod group;
mod input;
mod leftovers;
mod path;
mod port;
mod stream;

pub(super) use connection::QuicConnection;
pub(super) use driver::Driver;
pub use group::GroupMember;
pub(super) use input::{InputError, RequestInput};
pub(super) use port::{Datagram, Port, now};
pub(super) use stream::{Flushed, RequestStream};
