//! Lists this node's certificates that the list of domains does not describe.

use std::time::{SystemTime, UNIX_EPOCH};

use graticule_node_api::NodeCertificate;
use graticule_node_control::own_certificates::OwnCertificates;
use graticule_node_tls::certificates::Certificates;

use super::AdminState;

/// Returns those that expire first. Takes a while with many files: call this on the background thread.
pub(super) fn list(state: &AdminState) -> Vec<NodeCertificate> {
    let OwnCertificates { mesh, ingress, admin } = &state.domains.certificates;
    let now_s = state.clock.wall_s();
    let describe = |kind: &str, name: String, expires: SystemTime| {
        let expires = expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        NodeCertificate { kind: kind.to_owned(), name, state: validity(expires, now_s).to_owned(), expires }
    };
    let mut all = Vec::from_iter(
        mesh.as_ref().map(|identity| describe("mesh", state.peers.node.to_string(), identity.not_after())),
    );
    for (kind, certificates) in [("ingress", ingress), ("admin", admin)] {
        let files = certificates.iter().flat_map(Certificates::expiries);
        all.extend(files.map(|(name, expires)| describe(kind, name, expires)));
    }
    all.extend(state.domains.uploads.unused().into_iter().map(|(name, expires)| NodeCertificate {
        kind: "upload".to_owned(),
        name,
        state: "unused".to_owned(),
        expires,
    }));
    all.sort_by_key(|certificate| certificate.expires);
    all.truncate(CERTIFICATES_MAX);
    all
}

fn validity(expires_s: u64, now_s: u64) -> &'static str {
    match expires_s.saturating_sub(now_s) {
        0 => "expired",
        1..EXPIRING_S => "expiring",
        _ => "valid",
    }
}

/// From here on, the problem `certificate-expires` is a warning.
const EXPIRING_S: u64 = 14 * 86_400;
const CERTIFICATES_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_expiring_in_its_last_two_weeks() {
        let states = [9, 10, 11, 10 + EXPIRING_S].map(|expires_s| validity(expires_s, 10));
        assert_eq!(states, ["expired", "expired", "expiring", "valid"]);
    }
}
