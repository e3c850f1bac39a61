//! `model_api` and `prompt`: routes whose requests go to the providers of models instead of a pool.

use graticule_node_base::template::Template;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::shape::Key;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, text};
use graticule_node_reader::{key, keys};

use super::explanation::{Explanation, Phase};
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use super::{Gate, GateRoute};
use crate::effect::Effect;

#[derive(Debug)]
pub enum ModelRoute {
    /// The endpoints of both formats are below the route's prefix.
    Api,
    Prompt(Prompt),
}

keys! {
    /// The messages that a model gets for the variables of a request.
    #[derive(Debug)]
    pub struct Prompt {
        /// One of the tenant's `models`.
        pub model: String = text().required("\"chat\"");
        /// The template of the system message.
        pub system: Option<Template> = string(template).optional();
        /// The template of the user's message, with variables as `{{name}}`.
        pub user: Template = string(template).required("\"{{text}}\"");
    }
}

impl RoutePolicy for ModelRoute {
    const DECLARED: Key = key!(
        "model_api",
        "Serves the endpoints of language models.",
        boolean().otherwise("as on the route above, or off")
    );
    const SCOPE: Scope = Scope::Routes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.model, Self::KEY, |node| {
            boolean(section.diagnostics(), node).map(|_| Self::Api)
        });
    }

    /// Requests go to other recipients, whether the key is added or removed.
    fn effect(_: Comparison<'_>) -> Effect {
        Effect::Widens
    }

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let written = explanation.route().model.as_ref().filter(|written| matches!(written.table, Self::Api));
        explanation.applies(Phase::Prepare, Self::KEY, written, |_| {
            "the request's `model` selects the providers".to_owned()
        });
    }
}

impl RoutePolicy for Prompt {
    const DECLARED: Key = key!("prompt", "Serves a prompt template.", table(Self::KEYS).or_false());
    const SCOPE: Scope = Scope::Routes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        let diagnostics = section.diagnostics();
        let enabled = |key| section.table.entry(key).filter(|entry| entry.node.as_boolean() != Some(false));
        if enabled(ModelRoute::KEY).is_none() {
            section.replace(&mut route.model, Self::KEY, |node| {
                Self::read(diagnostics, node).map(ModelRoute::Prompt)
            });
        } else if let Some(entry) = enabled(Self::KEY) {
            diagnostics.error_with(
                entry.location,
                "`model_api` and `prompt` in one route",
                "give each a path of its own",
            );
        }
    }

    /// Other messages permit nothing, and the providers of other models are compared with the residency rules.
    fn effect(change: Comparison<'_>) -> Effect {
        if change.old.prompt().is_some() && change.new.prompt().is_some() {
            Effect::Neutral
        } else {
            Effect::Widens
        }
    }

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let route = explanation.route();
        if let Some(prompt) = route.prompt() {
            explanation.applies(Phase::Prepare, Self::KEY, route.model.as_ref(), |_| {
                format!("asks the model `{}`", prompt.model)
            });
        }
    }
}

impl GateRoute {
    pub fn prompt(&self) -> Option<&Prompt> {
        match &self.model.as_ref()?.table {
            ModelRoute::Api => None,
            ModelRoute::Prompt(prompt) => Some(prompt),
        }
    }
}

impl Gate {
    #[inline(never)]
    pub(crate) fn leads_to_models(&self, path: &str) -> bool {
        self.route(self.match_routes(path).exact).model.is_some()
    }
}

fn template(diagnostics: &Diagnostics, node: &Node) -> Option<Template> {
    let written = text(diagnostics, node)?;
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let mut braced = written.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
    if !written.contains("{{") && braced.any(|(name, _)| is_name(name)) {
        diagnostics.warn(
            node.location,
            "a name in single braces is not replaced",
            "write a variable as `{{name}}`",
        );
    }
    Template::parse(&written).map_err(|error| diagnostics.error(node.location, error.to_string())).ok()
}
