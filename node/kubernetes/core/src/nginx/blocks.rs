//! `block-user-agents` and `block-referers`, whose items are the keys of a `map` of nginx.

/// Returns the regular expression for the values that a list blocks.
pub(super) fn regex(list: &str) -> Option<String> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    let choices: Vec<_> =
        items.map(|item| choice(&item.trim_matches(['"', '\'']).replace(r"\\", r"\"))).collect();
    (!choices.is_empty()).then(|| choices.join("|"))
}

fn choice(item: &str) -> String {
    if let Some(regex) = item.strip_prefix("~*") {
        format!("(?i:{regex})")
    } else if let Some(regex) = item.strip_prefix('~') {
        format!("(?:{regex})")
    } else {
        let escaped = |sign: char| r"\.+*?()|[]{}^$".contains(sign).then_some('\\').into_iter().chain([sign]);
        format!("(?i:^{}$)", item.trim_start_matches('\\').chars().flat_map(escaped).collect::<String>())
    }
}

/// Each key with the header that it tests.
pub(super) const KEYS: [(&str, &str); 2] =
    [("block-user-agents", "user-agent"), ("block-referers", "referer")];
