//! Tests the start with a history, whose documents are read while their signatures are checked.

use graticule_node_config::config::HistoryConfig;
use graticule_node_consensus::history::Contents;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_control::history::{PreparedNode, prepare};

use super::*;

/// Starts a node whose history has the tenants `acme` and `beta`; `beta` names a life. Returns the ids in its first
/// snapshot, and whether it has saved that life.
async fn start_with_beta(is_changed_after_signing: bool) -> (Vec<String>, bool) {
    let home = Home::new(&[]);
    home.issue("node-1", "eu");
    let key = SigningKey::create(&home.path("root.key")).unwrap();
    let history =
        HistoryConfig { root: vec![key.public()], stage_time: Duration::from_secs(10), replace_voters: true };
    let config = NodeConfig { history: Some(history), ..home.config("node-1", &[]) };
    let sign = |path: &str, version, text: String| {
        key.sign(&"atlas".parse().unwrap(), path.parse().unwrap(), version, Some(Contents(text.into())))
            .unwrap()
    };
    let backend = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let text = |id| tenant(id, &["DE"], &[("eu", backend.local_addr().unwrap())]);
    let beta_text = format!("# life: second\n{}", text("beta"));
    let mut beta = sign("tenants/beta.toml", 5, beta_text.clone());
    if is_changed_after_signing {
        beta.contents = Some(Contents(format!("{beta_text}\n").into()));
    }
    let documents =
        vec![sign("fleet.toml", 3, FLEET.to_owned()), sign("tenants/acme.toml", 5, text("acme")), beta];
    let prepared = PreparedNode { name: config.name.clone(), data: config.data.clone(), is_voter: true };
    prepare(&World::system(), &[prepared], documents).unwrap();

    let node = start_node(config).await.unwrap();
    let ids = node.shared().snapshot().policy.tenants.iter().map(|tenant| tenant.id.to_string()).collect();
    node.data_directory().flush().await;
    let lives = std::fs::read_to_string(home.path("node-1/data/lives")).unwrap_or_default();
    (ids, lives.contains("second"))
}

#[test]
fn document_with_an_invalid_signature_is_never_in_force_and_leaves_no_trace() {
    run(async {
        assert_eq!(start_with_beta(false).await, (vec!["acme".to_owned(), "beta".to_owned()], true));
        assert_eq!(start_with_beta(true).await, (vec!["acme".to_owned()], false));
    });
}
