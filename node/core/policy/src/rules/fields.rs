//! `fields`: the rules for the members of JSON bodies, and which of them apply to a request.

use std::sync::Arc;

use graticule_geo::CountrySets;
use graticule_node_base::Reason;
use graticule_node_fields::{Action, EditError, Options, RULES_MAX, Rule, edit};
use graticule_node_reader::diagnostics::Location;
use graticule_node_reader::key;
use graticule_node_reader::shape::Key;
use smallvec::SmallVec;

use super::explanation::{APPLIES, Explanation, Phase};
use super::route_policy::{Comparison, Loss, Protection, RoutePolicy, Scope, Section};
use super::{Gate, GateRoute, Inherited, MatchedRoutes, MediaTypePattern};
use crate::digest::{Canonical, Digest};
use crate::effect::Effect;

mod coverage;
mod exception;
mod privacy;
mod reading;

pub(crate) use coverage::FieldCoverage;
pub(crate) use exception::Exception;
pub use exception::FieldClient;
pub use privacy::make_private;

/// The rules of a route. It inherits each key by itself, so that its rules for requests leave those for responses in force.
#[derive(Debug, Clone)]
pub struct Fields {
    request: Option<Inherited<FieldRules>>,
    response: Option<Inherited<FieldRules>>,
    /// The media types whose bodies pass unread.
    pass_types: Vec<MediaTypePattern>,
    /// Limits a body as it arrives, and after it is decoded.
    body_bytes_max: u32,
    /// The digest of all that decides which values are hidden.
    digest: Digest,
}

/// The rules for one direction; at least one.
#[derive(Debug)]
struct FieldRules {
    rules: Vec<Rule>,
    /// The `unless` of each rule.
    exceptions: Vec<Option<Exception>>,
    /// Where each rule is written.
    locations: Vec<Location>,
    /// Whether its table has `lifts = ["fields"]`.
    is_lifted: bool,
    /// Whether some rules are those of a table above.
    is_combined: bool,
    digest: Digest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Direction {
    Request,
    Response,
}

/// What is done with one body, for one client.
#[derive(Debug, Clone)]
pub struct FieldEdits {
    direction: Direction,
    /// Several, if the path resembles those of other routes.
    steps: SmallVec<[Step; 1]>,
}

#[derive(Debug, Clone)]
struct Step {
    fields: Arc<Fields>,
    /// One bit for each rule whose `unless` holds.
    skipped: u64,
}

impl RoutePolicy for Fields {
    const DECLARED: Key = key!(
        "fields",
        "Removes, masks and changes fields of JSON bodies.",
        table(reading::FieldKeys::KEYS).or_false()
    );
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        if let Some(entry) = section.table.entry(Self::KEY) {
            route.fields = reading::read(section, &entry.node, route.fields.as_deref()).map(Arc::new);
        }
        section.update_depth(Self::KEY, &mut route.depths.fields);
    }

    fn effect(change: Comparison<'_>) -> Effect {
        match [change.old, change.new].map(GateRoute::field_rules) {
            [None, None] => Effect::Neutral,
            [None, Some(_)] => Effect::Narrows,
            [Some(_), None] => Effect::Widens,
            [Some(old), Some(new)] if old.digest == new.digest => Effect::Neutral,
            [Some(old), Some(new)] => Effect::narrows_if(new.covers(old)),
        }
    }

    fn protection() -> Protection {
        Protection::Similar(losses, |depths| depths.fields)
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let Explanation { gate, routes, request, .. } = *explanation;
        let no_sets = CountrySets::default();
        let sets = request.whereabouts.map_or(&no_sets, |whereabouts| whereabouts.sets);
        let client = FieldClient::hypothetical(request);
        for (direction, phase) in
            [(Direction::Request, Phase::RequestFields), (Direction::Response, Phase::ResponseFields)]
        {
            for written in gate.field_tables(routes).filter_map(|fields| fields.rules(direction)) {
                let FieldRules { rules, exceptions, .. } = &written.table;
                for (rule, exception) in rules.iter().zip(exceptions) {
                    let (result, reason) = match exception
                        .as_ref()
                        .map(|unless| (unless, unless.obstacle(&client, sets)))
                    {
                        None => (APPLIES, String::new()),
                        Some((unless, None)) => ("passes", format!(" is skipped: the client is {unless}")),
                        Some((unless, Some(obstacle))) => (APPLIES, format!(" unless {unless}: {obstacle}")),
                    };
                    let detail = format!("{}: {rule}{reason}", direction.into_str());
                    explanation.add(phase, Self::KEY, written.route(), result, detail);
                }
            }
        }
    }
}

fn losses(protected: &GateRoute, other: &GateRoute) -> Vec<Loss> {
    let Some(required) = protected.field_rules() else { return Vec::new() };
    let actual = other.field_rules();
    let mut found = Vec::new();
    for direction in [Direction::Request, Direction::Response] {
        let Some(written) = required.rules(direction) else { continue };
        let kept = actual.and_then(|fields| fields.rules(direction));
        for (rule, exception) in written.table.rules.iter().zip(&written.table.exceptions) {
            let is_kept = kept.is_some_and(|kept| kept.table.has(rule, exception.as_ref()));
            if !is_kept && !matches!(rule.action(), Action::Rename(_)) {
                found.push(Loss::with_detail(format!("fields.{}", direction.into_str()), rule));
            }
        }
    }
    if actual
        .is_some_and(|fields| fields.pass_types.iter().any(|pattern| !required.pass_types.contains(pattern)))
    {
        found.push(Loss::of("fields.pass_types"));
    }
    found
}

impl Fields {
    fn rules(&self, direction: Direction) -> Option<&Inherited<FieldRules>> {
        match direction {
            Direction::Request => self.request.as_ref(),
            Direction::Response => self.response.as_ref(),
        }
    }

    pub(crate) fn is_combined(&self) -> bool {
        self.request.iter().chain(&self.response).any(|written| written.table.is_combined)
    }

    pub(crate) fn exceptions(&self) -> impl Iterator<Item = &Exception> {
        self.request.iter().chain(&self.response).flat_map(|written| &written.table.exceptions).flatten()
    }

    /// Returns whether it certainly hides all that `other` does.
    fn covers(&self, other: &Self) -> bool {
        let covers = |direction| {
            other
                .rules(direction)
                .is_none_or(|old| self.rules(direction).is_some_and(|new| new.table.covers(&old.table)))
        };
        covers(Direction::Request)
            && covers(Direction::Response)
            && self.pass_types.iter().all(|pattern| other.pass_types.contains(pattern))
    }
}

impl FieldRules {
    /// Returns whether one of its rules hides at least what `rule` does, at least as often.
    fn has(&self, rule: &Rule, exception: Option<&Exception>) -> bool {
        let mut all = self.rules.iter().zip(&self.exceptions);
        all.any(|(own, unless)| own.covers(rule) && Exception::is_within(unless.as_ref(), exception))
    }

    /// Adds the rules `above` that it lacks. Where the result would be a guess, they stay lost, which is a hazard: if
    /// values move, or if it has another rule for the same place.
    fn inherit(mut self, above: &Self) -> Self {
        let is_missing = |(at, rule): &(usize, &Rule)| {
            !self.has(rule, above.exceptions[*at].as_ref())
                && self.rules.iter().all(|own| own.at() != rule.at())
        };
        let missing: Vec<_> = above.rules.iter().enumerate().filter(is_missing).collect();
        let fits = self.rules.len() + missing.len() <= RULES_MAX;
        if self.is_lifted || missing.is_empty() || !fits || self.moves_values() || above.moves_values() {
            return self;
        }
        // They come last, so that no own rule can undo them.
        for (at, rule) in missing {
            self.rules.push(rule.clone());
            self.exceptions.push(above.exceptions[at].clone());
            self.locations.push(above.locations[at]);
        }
        self.is_combined = true;
        self.digest = Canonical::default().bytes(&self.digest.0).bytes(&above.digest.0).digest();
        self
    }

    /// Finds the rules of `other` among its own, in their order. No value may move in another way.
    fn covers(&self, other: &Self) -> bool {
        let mut remaining = other.rules.iter().zip(&other.exceptions).peekable();
        for (rule, exception) in self.rules.iter().zip(&self.exceptions) {
            let is_match = remaining.peek().is_some_and(|&(old, old_exception)| {
                let is_as_often = Exception::is_within(exception.as_ref(), old_exception.as_ref());
                let is_more_often = !Exception::is_within(old_exception.as_ref(), exception.as_ref());
                rule.covers(old) && is_as_often && !(is_more_often && rule.moves_values())
            });
            if is_match {
                remaining.next();
            } else if rule.moves_values() {
                return false;
            }
        }
        remaining.peek().is_none()
    }

    fn moves_values(&self) -> bool {
        self.rules.iter().any(Rule::moves_values)
    }
}

impl FieldEdits {
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Leaves out the rules that let a media type pass, which has no parameters.
    pub fn exempt(&mut self, media_type: &[u8]) {
        self.steps.retain(|step| !step.fields.pass_types.iter().any(|pattern| pattern.matches(media_type)));
    }

    pub fn body_bytes_max(&self) -> usize {
        self.steps.iter().map(|step| step.fields.body_bytes_max as usize).min().unwrap_or(0)
    }

    /// Returns the edited body. `id` is that of the tenant.
    pub fn apply(&self, body: &[u8], id: &str, output_bytes_max: usize) -> Result<Vec<u8>, EditError> {
        let refuses_similar_names = self.direction == Direction::Request;
        let mut edited: Option<Vec<u8>> = None;
        for Step { fields, skipped } in &self.steps {
            let rules = fields.rules(self.direction).map_or(&[][..], |written| &written.table.rules);
            let options = Options { skipped: *skipped, id, output_bytes_max, refuses_similar_names };
            edited = Some(edit(edited.as_deref().unwrap_or(body), rules, options)?);
        }
        Ok(edited.unwrap_or_else(|| body.to_vec()))
    }
}

impl GateRoute {
    /// Returns its table, unless that has only settings for the routes below.
    #[inline]
    pub fn field_rules(&self) -> Option<&Arc<Fields>> {
        self.fields.as_ref().filter(|fields| fields.request.is_some() || fields.response.is_some())
    }
}

impl Gate {
    /// Returns whether rules for fields apply to a request or its response.
    #[inline]
    pub fn has_fields(&self, routes: &MatchedRoutes) -> bool {
        self.route(routes.exact).field_rules().is_some()
            || !routes.similar.is_empty() && self.field_tables(routes).next().is_some()
    }

    /// Returns whether rules for fields apply to the response.
    pub fn has_response_fields(&self, routes: &MatchedRoutes) -> bool {
        self.field_tables(routes).any(|fields| fields.response.is_some())
    }

    /// Returns whether the rules for fields depend on the client.
    pub fn has_field_exceptions(&self, routes: &MatchedRoutes) -> bool {
        self.field_exceptions(routes).next().is_some()
    }

    /// Returns what is done with the body of a request or response. A path that resembles those of other routes gets
    /// their rules too. It is ambiguous if the rules of two routes would each move values away from those of the other.
    pub fn field_edits(
        &self,
        routes: &MatchedRoutes,
        direction: Direction,
        client: &FieldClient,
        sets: &CountrySets,
    ) -> Result<FieldEdits, Reason> {
        let mut tables: SmallVec<[(&Arc<Fields>, &FieldRules); 2]> = SmallVec::new();
        for fields in self.field_tables(routes) {
            let Some(rules) = fields.rules(direction).map(|written| &written.table) else { continue };
            match tables.iter_mut().find(|(_, known)| known.digest == rules.digest) {
                Some((known, _)) if fields.pass_types.len() < known.pass_types.len() => *known = fields,
                Some(_) => {}
                None => tables.push((fields, rules)),
            }
        }
        if tables.len() > 1 {
            tables.sort_by_key(|(_, rules)| rules.moves_values());
            if tables[tables.len() - 2].1.moves_values() {
                return Err(Reason::BadRequest);
            }
        }
        let holds = |exception: &Exception| exception.obstacle(client, sets).is_none();
        let step = |(fields, rules): (&Arc<Fields>, &FieldRules)| {
            let exceptions = rules.exceptions.iter().rev();
            let skipped =
                exceptions.fold(0, |bits, unless| bits << 1 | u64::from(unless.as_ref().is_some_and(holds)));
            Step { fields: Arc::clone(fields), skipped }
        };
        Ok(FieldEdits { direction, steps: tables.into_iter().map(step).collect() })
    }

    /// Returns the digest by which two nodes compare their rules for a request.
    #[inline]
    pub(crate) fn fields_digest(&self, routes: &MatchedRoutes) -> Option<Digest> {
        if routes.similar.is_empty() {
            return self.route(routes.exact).field_rules().map(|fields| fields.digest);
        }
        let digests = self.field_tables(routes).map(|fields| fields.digest);
        digests.reduce(|all, next| {
            if all == next { all } else { Canonical::default().bytes(&all.0).bytes(&next.0).digest() }
        })
    }

    pub(crate) fn field_exceptions<'g>(
        &'g self,
        routes: &'g MatchedRoutes,
    ) -> impl Iterator<Item = &'g Exception> {
        self.field_tables(routes).flat_map(|fields| fields.exceptions())
    }

    /// Returns the exceptions of all routes, each once.
    pub(crate) fn all_field_exceptions(&self) -> impl Iterator<Item = &Exception> {
        let tables = self.all_routes().filter_map(|route| route.fields.as_deref());
        let mut lists: Vec<_> =
            tables.flat_map(|fields| fields.request.iter().chain(&fields.response)).collect();
        lists.sort_by_key(|written| (&written.path_prefix, written.table.digest.0));
        lists.dedup_by(|a, b| Arc::ptr_eq(a, b));
        lists.into_iter().flat_map(|written| &written.table.exceptions).flatten()
    }

    fn field_tables<'g>(&'g self, routes: &'g MatchedRoutes) -> impl Iterator<Item = &'g Arc<Fields>> {
        self.applying(routes, |depths| depths.fields).filter_map(|(_, route)| route.field_rules())
    }
}

#[cfg(test)]
mod tests;
