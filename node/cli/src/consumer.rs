//! `graticule consumer key`: generates an API key, and its entry in a tenant's document.

use graticule_node_policy::policy::ConsumerName;

use super::token::Secret;
use super::{Failure, output};

/// Manage the consumers of tenants.
#[derive(Debug, clap::Subcommand)]
pub(super) enum ConsumerCommand {
    /// Generate an API key, and the digest that goes into the tenant's document
    Key {
        /// Name of the consumer. Without it, only the digest is printed, as a line for a list of keys
        name: Option<ConsumerName>,
        /// Print the key and its digest as JSON
        #[arg(long)]
        json: bool,
    },
}

/// Writes the entry to standard output, and the key itself, which is stored nowhere, to standard error.
pub(super) fn run(ConsumerCommand::Key { name, json }: &ConsumerCommand) -> Result<(), Failure> {
    let Secret { text: key, sha256 } = Secret::generate::<KEY_BYTES>("gk_")?;
    if *json {
        return output::print_json(&serde_json::json!({ "key": key, "sha256": sha256 }));
    }
    output::print_error(format_args!("the key, which is shown only once: {key}"));
    output::print_appendable(&entry(name.as_ref(), &sha256));
    Ok(())
}

/// Returns the table of a consumer with one key. Without a name, returns a line for a list of keys.
fn entry(name: Option<&ConsumerName>, sha256: &str) -> String {
    match name.map(ConsumerName::as_str) {
        Some(name) if name.contains('.') => format!("[consumers.\"{name}\"]\nkeys = [\"{sha256}\"]"),
        Some(name) => format!("[consumers.{name}]\nkeys = [\"{sha256}\"]"),
        None => sha256.to_owned(),
    }
}

const KEY_BYTES: usize = 24;

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::tenant;
    use graticule_node_policy::document::check_tenant;
    use graticule_node_reader::source::Source;

    use super::*;

    #[test]
    fn entry_can_be_appended_to_a_document_even_if_the_name_has_a_dot() {
        let document = tenant("acme", &["DE"], &[("eu", "127.0.0.1:1".parse().unwrap())]);
        for name in ["mobile-app", "app.v2"] {
            let entry = entry(Some(&name.parse().unwrap()), &"ab".repeat(32));
            let source = Source::new("acme.toml", format!("access = \"consumers\"\n{document}{entry}"));
            let (checked, found) = check_tenant(&source, None);
            assert!(checked.is_some(), "{name}: {found:?}");
        }
        assert_eq!(entry(None, "abcd"), "abcd");
    }
}
