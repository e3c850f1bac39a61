//! Switches between screens by the commands that the operator types.

use graticule_node_api::WhyQuery;

use super::State;
use crate::screens::{SCREENS, Screen};
use crate::wanted::RequestFilter;

impl State {
    /// Switches to the screen that `command` names. The arguments of `why` describe a request, and those
    /// of `requests` filter requests. Returns an error message if the screen or an argument is invalid.
    pub fn go(&mut self, command: &str) -> Result<(), String> {
        let mut words = command.split_whitespace();
        let screen = find_screen(words.next().unwrap_or_default())?;
        match SCREENS[screen].name {
            "requests" => self.filter_requests(RequestFilter::parse(words)?),
            "why" if let Some(tenant) = words.next() => {
                (self.why, self.fleet.why) = (Some(why(tenant, words)?), None);
            }
            _ => {}
        }
        if screen != self.screen {
            self.history.push(std::mem::replace(&mut self.screen, screen));
        }
        Ok(())
    }

    /// Applies a filter to the known requests and to future ones.
    fn filter_requests(&mut self, filter: RequestFilter) {
        self.fleet.requests.items.retain(|(_, request)| filter.admits(&request.item));
        self.requests = filter;
    }
}

/// Returns the position of a screen, or an error message that lists all screens.
fn find_screen(name: &str) -> Result<usize, String> {
    Screen::find(name).ok_or_else(|| {
        let names: Vec<_> = SCREENS.iter().map(|screen| screen.name).collect();
        format!("there is no screen `{name}`; there are {}", names.join(", "))
    })
}

/// Parses the arguments of `why`: a tenant, then an address, a path and an edge node in any order.
fn why<'w>(tenant: &str, words: impl Iterator<Item = &'w str>) -> Result<WhyQuery, String> {
    let mut query = WhyQuery { tenant: tenant.to_owned(), ..WhyQuery::default() };
    for word in words {
        if word.starts_with('/') {
            query.path = Some(word.to_owned());
        } else if let Ok(address) = word.parse() {
            query.ip = Some(address);
        } else {
            let edge = word.parse().map_err(|_| {
                format!(
                    "invalid argument `{word}`; expected an address, a path that begins with /, or a node"
                )
            })?;
            query.edge = Some(edge);
        }
    }
    Ok(query)
}
