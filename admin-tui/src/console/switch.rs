//! Finds the fleet that the operator switches to.

use graticule_cli_common::AccessOptions;
use graticule_cli_common::contexts::Contexts;
use graticule_node_api::client_tls;

use crate::connection::{Access, AccessError};
use crate::description::joined;
use crate::options::Options;
use crate::state::State;

/// Why the console stays with its fleet.
#[derive(Debug, thiserror::Error)]
pub(super) enum SwitchError {
    #[error("a drain or cordon has no result yet; switch when it has")]
    ChangePending,
    #[error("there are no contexts; define them in ~/.config/graticule/contexts.toml")]
    NoContexts,
    /// With the names of all contexts.
    #[error("type :context NAME; there are {}", joined(.0))]
    NoName(Vec<String>),
    /// The context or one of its files is missing or invalid.
    #[error(transparent)]
    Unusable(#[from] AccessError),
}

/// Returns the access to a context and an empty state for it. `-` is the fleet that the console was started with.
pub(super) fn switch(state: &State, options: &Options, name: &str) -> Result<(State, Access), SwitchError> {
    if name.is_empty() {
        let file = Contexts::path().filter(|path| path.exists());
        let known = file.as_deref().map(Contexts::read).transpose().map_err(AccessError::Target)?;
        let names: Vec<_> = known.unwrap_or_default().contexts.into_keys().collect();
        return Err(if names.is_empty() { SwitchError::NoContexts } else { SwitchError::NoName(names) });
    }
    let options = options_for(options, name);
    let (access, is_read_only) = options.access()?;
    // The connection would end the console for this.
    client_tls(access.authorities.as_deref()).map_err(AccessError::Authorities)?;
    let mut state = state.without_fleet();
    state.set_context(options.fleet.context, is_read_only);
    Ok((state, access))
}

/// `--token` and `--admin-ca` belong to the first fleet, whereas `--read-only` holds for all.
fn options_for(options: &Options, name: &str) -> Options {
    if name == "-" || options.fleet.context.as_deref() == Some(name) {
        return options.clone();
    }
    Options {
        fleet: AccessOptions { context: Some(name.to_owned()), ..AccessOptions::default() },
        ..options.clone()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn credentials_of_the_first_fleet_go_to_no_other() {
        let first =
            Options::parse_from("tui --context one --token secret --admin-ca ca.pem --read-only".split(' '));
        let other = options_for(&first, "two");
        assert!(other.fleet.token.is_none() && other.fleet.admin_ca.is_none() && other.read_only);
        for name in ["-", "one"] {
            assert_eq!(options_for(&first, name).fleet.token.as_deref(), Some("secret"));
        }
    }
}
