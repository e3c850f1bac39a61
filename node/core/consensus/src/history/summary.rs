//! Describes a change in a few lines, which outlive the texts that it has replaced.

use graticule_node_policy::document::changes::changes;

use super::catalogue::Catalogue;
use super::entry::Revision;
use super::permission::versions;

/// Returns what a change does, as `graticule plan` says it.
pub fn summary(catalogue: &Catalogue, revisions: &[Revision]) -> Vec<String> {
    let [Some(old), Some(new)] = versions(catalogue, revisions) else { return Vec::new() };
    let changes = changes(&old, &new);
    let lines = changes
        .iter()
        .take(LINES_MAX)
        .map(|change| change.to_string().chars().take(LINE_CHARS_MAX).collect());
    let more = changes.len().saturating_sub(LINES_MAX);
    lines.chain((more > 0).then(|| format!("and {more} more"))).collect()
}

const LINES_MAX: usize = 12;
const LINE_CHARS_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, GERMANY, founded};

    #[test]
    fn summary_names_the_tenant_and_the_meaning() {
        let root = Author::new(1);
        let lines = summary(&founded(&root), &[root.revise("acme", 2, [GERMANY, BOTH])]);
        assert_eq!(lines, ["tenant acme: us no longer allowed"]);
    }

    #[test]
    fn summary_of_a_large_change_counts_the_rest() {
        let root = Author::new(1);
        let revisions: Vec<_> =
            (10..40).map(|number| root.revise(&format!("t{number}"), 1, [BOTH, ""])).collect();
        let lines = summary(&founded(&root), &revisions);
        assert_eq!((lines[0].as_str(), &lines[12..]), ("tenant t10: added", &["and 18 more".to_owned()][..]));
    }
}
