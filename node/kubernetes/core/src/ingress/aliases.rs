//! `server-alias` and `from-to-www-redirect`: further names of a host.

use std::collections::BTreeSet;

use graticule_node_policy::policy::HostPattern;

use super::annotations::{Annotations, items};
use crate::model::Host;

#[derive(Clone)]
pub(super) struct Alias {
    pub(super) host: Host,
    pub(super) main: Host,
    /// Whether it redirects to `main`. Otherwise, it has the same paths.
    pub(super) is_redirect: bool,
}

impl Alias {
    /// Returns those that an Ingress with these hosts asks for.
    pub(super) fn read_all(annotations: &mut Annotations<'_>, hosts: &BTreeSet<Host>) -> Vec<Self> {
        let mut aliases = Vec::new();
        let names =
            items(annotations.text("server-alias").unwrap_or_default()).flat_map(str::split_whitespace);
        for name in names {
            // Of several servers with one name, nginx takes the first.
            match hosts.first() {
                Some(main) if aliases.len() < ALIASES_MAX && name.parse::<HostPattern>().is_ok() => {
                    aliases.push(Self { host: Host::new(name), main: main.clone(), is_redirect: false });
                }
                _ => annotations.differ(format!(
                    "`server-alias`: some names are not served; expected up to {ALIASES_MAX} hosts or wildcards"
                )),
            }
        }
        if annotations.flag("from-to-www-redirect") == Some(true) {
            for main in hosts.iter().filter(|host| !host.is_any() && host.wildcard_labels().is_none()) {
                let other =
                    main.as_str().strip_prefix("www.").map_or_else(|| format!("www.{main}"), str::to_owned);
                aliases.push(Self { host: Host::new(&other), main: main.clone(), is_redirect: true });
            }
        }
        aliases
    }
}

const ALIASES_MAX: usize = 64;
