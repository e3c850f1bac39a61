//! `acme_challenge`: the content rule for one HTTP-01 challenge, which a CA fetches from anywhere and without credentials.

use graticule_node_http::path::is_acme_token_path;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::value_readers::boolean;
use http::Method;

use crate::condition::ContentCondition;

/// Returns whether a rule has the key, and reports one that would exempt more than the challenge.
pub(super) fn read(table: &Table<'_>, condition: &ContentCondition) -> bool {
    let Some(written) = table.optional("acme_challenge", boolean).filter(|written| written.value) else {
        return false;
    };
    // With `cors`, preflight requests would select the rule too.
    let is_exact = condition.path.as_deref().is_some_and(is_acme_token_path)
        && condition.methods == [Method::GET]
        && ["rewrite", "cors"].into_iter().all(|key| table.entry(key).is_none());
    if !is_exact {
        let help = "write `path = \"/.well-known/acme-challenge/TOKEN\"` and `methods = [\"GET\"]`, without `rewrite` or `cors`";
        table.diagnostics().error_with(written.location, "this rule is about more than one challenge", help);
    }
    is_exact
}
