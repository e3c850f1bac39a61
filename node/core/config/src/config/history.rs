//! `[history]`: the replicated history of the fleet's documents.

use graticule_node_base::signer_key::SignerKey;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{required, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{parsed, values};

settings! {
    /// The settings for the history of the fleet's documents.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct HistoryConfig {
        /// The public keys of the signers that may sign every document, including the fleet document.
        root: Vec<SignerKey> = required("[\"ed25519:..\"]", keys);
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
