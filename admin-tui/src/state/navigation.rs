//! Switches between screens by the commands that the operator types.

use graticule_node_api::WhyQuery;

use super::State;
use crate::screens::{SCREENS, Screen};
use crate::subscriptions::RequestFilter;

impl State {
    /// Switches to the screen that `command` names. The arguments of `why` describe a request, and those
    /// of `requests` filter requests. Returns an error message if the screen or an argument is invalid.
    pub fn go(&mut self, command: &str) -> Result<(), String> {
        let mut words = command.split_whitespace();
        let screen = find_screen(words.next().unwrap_or_default())?;
        match SCREENS[screen].name {
            "requests" => self.filter_requests(RequestFilter::parse(words)?),
            "why" if let Some(tenant) = words.next() => {
                self.why = Some(why(tenant, words)?);
                self.fleet.why = None;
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

#[cfg(test)]
mod tests {
    use graticule_node_api::List;

    use crate::state::tests::{keys, press};
    use crate::view::testing;

    #[test]
    fn arguments_of_why_may_have_any_order() {
        let query = |command| testing::state_after(command, []).subscriptions().why.unwrap();
        assert_eq!(query("why acme eu-1 /a 192.0.2.1"), query("why acme 192.0.2.1 /a eu-1"));
    }

    #[test]
    fn why_keeps_its_answer_until_another_request_is_described() {
        let mut state = testing::state("why acme");
        state.go("nodes").unwrap();
        state.go("why").unwrap();
        assert!(state.fleet.why.is_some() && state.subscriptions().why.unwrap().tenant == "acme");
        state.go("why globex").unwrap();
        assert!(state.fleet.why.is_none());
    }

    #[test]
    fn invalid_or_ambiguous_command_does_not_leave_the_screen() {
        let mut state = testing::state("nodes");
        for command in ["", "t", "why acme Not_A_Node", "requests colour=red"] {
            assert!(state.go(command).is_err(), "{command}");
            assert_eq!(state.screen().name, "nodes");
        }
    }

    #[test]
    fn opening_the_current_screen_adds_no_step_back() {
        let mut state = testing::state("fleet");
        let _ = press(&mut state, ":nodes\n:nodes\n\u{1b}");
        assert_eq!(state.screen().name, "fleet");
    }

    #[test]
    fn each_screen_keeps_its_own_filter() {
        let mut state = testing::state("nodes");
        let _ = press(&mut state, "/us-\n:tenants\n");
        assert_eq!(keys(&state), ["acme", "globex"]);
        let _ = press(&mut state, "\u{1b}");
        assert_eq!(keys(&state), ["us-east-1"]);
    }

    #[test]
    fn requests_are_only_watched_while_their_screen_is_open() {
        let mut state = testing::state("requests tenant=acme");
        state.go("nodes").unwrap();
        let subscriptions = state.subscriptions();
        assert!(!subscriptions.lists.contains(&List::Requests) && subscriptions.requests.tenant.is_none());
    }
}
