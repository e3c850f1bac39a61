//! `[history]`: the replicated history of the fleet's documents.

use std::time::Duration;

use graticule_node_base::signer_key::SignerKey;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, required, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, duration, parsed, values};

settings! {
    /// The settings for the history of the fleet's documents.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct HistoryConfig {
        /// The public keys of the signers that may sign every document, including the fleet document.
        root: Vec<SignerKey> = required("[\"ed25519:..\"]", keys);
        /// How long each stage of a rollout has to last without a complaint while this node is the leader.
        stage_time: Duration = default(Duration::from_secs(10), duration(STAGE_TIME_MIN..=STAGE_TIME_MAX));
        /// Whether this node takes part in the automatic replacement of voters.
        replace_voters: bool = default(true, boolean);
    }
}

fn keys(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<SignerKey>> {
    let keys = values(KEYS_MAX, parsed)(diagnostics, node)?;
    if keys.is_empty() {
        let help = "`graticule signer new FILE` creates a key and prints its public part";
        diagnostics.error_with(node.location, "expected at least one public key", help);
    }
    Some(keys)
}

const KEYS_MAX: usize = 16;
/// Two intervals of the reports by which the leader judges a stage.
const STAGE_TIME_MIN: Duration = Duration::from_secs(1);
/// The revocation of a key waits at most a minute for a rollout of its tenant, so both stages must fit into that.
const STAGE_TIME_MAX: Duration = Duration::from_secs(25);
