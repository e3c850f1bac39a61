//! Automatic certificates: orders them from CAs, and copies them between the nodes that may have them.
//!
//! `graticule_node_acme_core` decides. The records are used only on a thread of their own, because there can be many, and
//! handshakes depend on nothing here but the table of certificates.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_control::issuers::Dialer;
use graticule_node_control::peers::Mesh;

mod authority;
mod calls;
mod copying;
mod dns01;
mod files;
mod handle;
mod jobs;
mod leadership;
mod order;
mod report;
mod state;
mod transport;

pub use authority::Authority;
pub use handle::{Acme, AcmeSetup};
pub(crate) use report::{DomainState, report};

/// Takes part in ordering and copying until the future is dropped.
pub fn run(acme: Arc<Acme>, mesh: Rc<Mesh>, dialer: Dialer) -> impl Future<Output = ()> {
    // Before any task runs, so that no peer takes this node for one without certificates.
    let responder = Rc::new(calls::Responder(Arc::clone(&acme)));
    let _ = mesh.certificates.set(Rc::<calls::Responder>::downgrade(&responder));
    let copier = Rc::new(copying::Copier::new(Arc::clone(&acme), Rc::clone(&mesh)));
    let orderer = Rc::new(order::Orderer::new(acme, mesh, dialer));
    async move {
        tokio::join!(
            leadership::run(&orderer, &copier),
            leadership::offer(&orderer),
            copier.pass_on_renewals()
        );
        drop(responder);
    }
}
