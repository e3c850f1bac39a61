//! Learns which certificates other regions have, so that a node without the key of a host can redirect to HTTPS.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::RegionName;
use graticule_node_acme_core::{Answer, Call};
use graticule_node_control::peers::{Link, Mesh};
use graticule_node_runtime::task::Background;
use graticule_node_tls::certificates::CertifiedNames;
use tokio::time::{Instant, sleep};

use super::calls::{call_peer, peers};
use super::uploads::Uploads;

/// Does nothing without an HTTPS listener, and waits until a host is restricted.
pub(super) async fn run(uploads: &Uploads, mesh: &Mesh) {
    let Some(certificates) = &uploads.certificates else { return };
    let is_needed = |_: &u64| uploads.shared.snapshot().policy.restricted_domains.exist();
    let _ = uploads.shared.published().wait_for(is_needed).await;
    let thread = match Background::start("certified names", uploads.threads) {
        Ok(thread) => thread,
        Err(error) => return tracing::error!(%error, "cannot start the thread that lists certificates"),
    };
    let mut known = BTreeMap::<RegionName, CertifiedNames>::new();
    loop {
        let began = Instant::now();
        let own = certificates.clone();
        let names = thread.run(move || own.certified_names()).await.ok();
        uploads.certified_names.send_replace(names);
        let pause = (began.elapsed() * 50).max(INTERVAL_MIN);

        let mut by_region = BTreeMap::<RegionName, Vec<Rc<Link>>>::new();
        for link in peers(mesh).into_iter().filter(|link| link.peer.region != uploads.region) {
            by_region.entry(link.peer.region.clone()).or_default().push(link);
        }
        let answers = join_all(by_region.iter().map(|(region, links)| ask(links, known.get(region)))).await;
        known.extend(by_region.into_keys().zip(answers).filter_map(|(region, names)| Some((region, names?))));
        certificates.set_elsewhere(known.clone());
        sleep(pause).await;
    }
}

/// Returns the names of the first node that has an HTTPS listener, unless they are the `known` ones.
async fn ask(links: &[Rc<Link>], known: Option<&CertifiedNames>) -> Option<CertifiedNames> {
    let call = Call::ListNames { digest: known.map_or(0, CertifiedNames::digest) };
    for link in links {
        match call_peer(link, &call).await {
            Some(Answer::Names(hashes)) => return Some(CertifiedNames::from_hashes(hashes)),
            Some(Answer::Done) => break,
            _ => {}
        }
    }
    None
}

const INTERVAL_MIN: Duration = Duration::from_secs(2);
