//! Finds the parameters in a request, and takes their values apart according to their styles.

use std::borrow::Cow;

use graticule_node_openapi::{Location, Operation, Parameter, Style};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use crate::request::Request;

mod shape;

pub(crate) use shape::Shape;

/// The parameters of one request. Names are decoded, and values are not.
pub(crate) struct Parameters<'r> {
    request: &'r Request<'r>,
    operation: &'r Operation,
    path_values: &'r [&'r str],
    /// Returns the shape of the operation's parameter at an index.
    shape_at: &'r dyn Fn(usize) -> Option<&'r Shape>,
    query: Vec<Pair<'r>>,
    cookies: Vec<Pair<'r>>,
}

type Pair<'r> = (Cow<'r, str>, Cow<'r, str>);

/// A value that is not written in its style, with the detail for the client.
pub(crate) struct Malformed(pub(crate) &'static str);

impl<'r> Parameters<'r> {
    pub(crate) fn new(
        request: &'r Request<'r>,
        operation: &'r Operation,
        path_values: &'r [&'r str],
        shape_at: &'r dyn Fn(usize) -> Option<&'r Shape>,
    ) -> Self {
        let is_used = |location| operation.parameters.iter().any(|parameter| parameter.location == location);
        let mut query = Vec::new();
        if is_used(Location::Query) {
            let pairs = request.query.split('&').filter(|pair| !pair.is_empty()).map(split_pair);
            query.extend(pairs.map(|(name, value)| (decode(name, Location::Query), value.into())));
        }
        let mut cookies = Vec::new();
        if is_used(Location::Cookie) {
            for line in request.header_values("cookie").map(String::from_utf8_lossy) {
                for (name, value) in line.split(';').map(split_pair) {
                    let value = value.trim();
                    let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
                    cookies
                        .push((name.trim().to_owned().into(), unquoted.unwrap_or(value).to_owned().into()));
                }
            }
        }
        Self { request, operation, path_values, shape_at, query, cookies }
    }

    /// Returns how many names the search for one parameter compares.
    pub(crate) fn count(&self) -> usize {
        self.query.len() + self.cookies.len() + self.request.headers.len()
    }

    pub(crate) fn is_required(&self, parameter: &Parameter) -> bool {
        parameter.required
            && !(parameter.location == Location::Header && (self.request.is_gateway_header)(&parameter.name))
    }

    /// Returns the values of a parameter as strings, or arrays and objects of them. There is none if it is absent, and
    /// there are several for a repeated header or cookie.
    pub(crate) fn values(&self, parameter: &Parameter, shape: &Shape) -> Result<Vec<Value>, Malformed> {
        let name = parameter.name.as_str();
        match parameter.location {
            Location::Path => {
                self.path_value(name).map(|text| in_path(text, parameter, shape)).into_iter().collect()
            }
            Location::Header => {
                let mut lines: Vec<_> =
                    self.request.header_values(name).map(String::from_utf8_lossy).collect();
                if lines.len() > 1 && (shape.is_array() || shape.is_object()) {
                    lines = vec![lines.join(",").into()];
                }
                lines.iter().map(|line| delimited(line, ',', parameter, shape)).collect()
            }
            Location::Query => self.in_pairs(&self.query, parameter, shape),
            Location::Cookie => self.in_pairs(&self.cookies, parameter, shape),
        }
    }

    /// Returns the other reading of a list whose commas are all encoded: one item that contains them.
    pub(crate) fn as_one_item(&self, parameter: &Parameter) -> Option<Value> {
        let Parameter { name, location, style, explode, .. } = parameter;
        let text = match style {
            Style::Form if !explode => {
                let pairs = if *location == Location::Cookie { &self.cookies } else { &self.query };
                let mut own = pairs.iter().filter(|(own, _)| own == name);
                &*own.next().filter(|_| own.next().is_none())?.1
            }
            Style::Simple if *location == Location::Path => self.path_value(name)?,
            Style::Label if !explode => self.path_value(name)?.strip_prefix('.')?,
            Style::Matrix if !explode => self.path_value(name)?.split_once('=')?.1,
            _ => return None,
        };
        let item = decode(text, *location);
        (item.contains(',') && !text.contains(',')).then(|| vec![Value::from(item)].into())
    }

    fn path_value(&self, name: &str) -> Option<&'r str> {
        let at = self.operation.variables.iter().position(|variable| variable == name)?;
        self.path_values.get(at).copied()
    }

    /// Returns whether `key` may belong to another parameter than `map`, which takes all other names.
    fn is_of_another(&self, map: &Parameter, key: &str) -> bool {
        self.operation.parameters.iter().enumerate().any(|(at, other)| {
            let is_spread = other.explode && other.style != Style::DeepObject && other.name != map.name;
            let may_have = |shape: &Shape| shape.is_object() && (shape.has_member(key) || shape.is_map());
            other.location == map.location
                && (owns(other, key) || is_spread && (self.shape_at)(at).is_some_and(may_have))
        })
    }

    fn in_pairs(
        &self,
        pairs: &[Pair<'_>],
        parameter: &Parameter,
        shape: &Shape,
    ) -> Result<Vec<Value>, Malformed> {
        let Parameter { name, location, style, explode, .. } = parameter;
        let text = |value: &str| Value::from(decode(value, *location));
        let own: Vec<_> = pairs.iter().filter(|(own, _)| own == name).map(|(_, value)| &**value).collect();
        if *style == Style::DeepObject {
            let mut nested = Value::Null;
            for (key, value) in pairs {
                if let Some(path) = key.strip_prefix(name.as_str()).and_then(|rest| rest.strip_prefix('[')) {
                    let path = path.strip_suffix(']').ok_or(NOT_IN_STYLE)?;
                    insert(&mut nested, &path.split("][").collect::<Vec<_>>(), text(value))?;
                }
            }
            if !nested.is_null() {
                return if own.is_empty() { Ok(vec![nested]) } else { Err(REPEATED) };
            }
        } else if *explode && shape.is_object() && own.is_empty() {
            let mut object = Value::Null;
            for (key, value) in pairs {
                if shape.has_member(key) || shape.is_map() && !self.is_of_another(parameter, key) {
                    insert(&mut object, &[key], text(value))?;
                }
            }
            return Ok(if object.is_null() { Vec::new() } else { vec![object] });
        }
        let delimiter = match style {
            Style::SpaceDelimited => ' ',
            Style::PipeDelimited => '|',
            _ => ',',
        };
        match own[..] {
            [] => Ok(Vec::new()),
            [one] if *explode && (shape.is_scalar() || !shape.is_array()) => Ok(vec![text(one)]),
            _ if *explode && shape.is_array() => Ok(vec![own.into_iter().map(text).collect()]),
            // Backends differ in which they use. Browsers repeat cookies for several paths.
            [_, _, ..] if *location == Location::Query => Err(REPEATED),
            _ => own.into_iter().map(|one| delimited(one, delimiter, parameter, shape)).collect(),
        }
    }
}

/// Returns whether `key` is the name of `parameter`, or that of a member in the style `deepObject`.
fn owns(parameter: &Parameter, key: &str) -> bool {
    key.strip_prefix(parameter.name.as_str())
        .is_some_and(|rest| rest.is_empty() || parameter.style == Style::DeepObject && rest.starts_with('['))
}

fn in_path(text: &str, parameter: &Parameter, shape: &Shape) -> Result<Value, Malformed> {
    match parameter.style {
        Style::Label => {
            let text = text.strip_prefix('.').ok_or(NOT_IN_STYLE)?;
            // Until 3.0.3, the specification had dots also without `explode`.
            let has_dots = parameter.explode || !text.contains(',') && !text.contains("%2C");
            delimited(text, if has_dots { '.' } else { ',' }, parameter, shape)
        }
        Style::Matrix => {
            let decoded = decode(text, Location::Path);
            let is_decoded = !text.starts_with(';');
            let text = if is_decoded { &decoded.replace('%', "%25") } else { text };
            let text = text.strip_prefix(';').ok_or(NOT_IN_STYLE)?;
            if parameter.explode && shape.is_object() {
                return delimited(text, ';', parameter, shape);
            }
            let values = text.split(';').map(split_pair).map(|(name, value)| {
                if decode(name, Location::Path) == parameter.name { Ok(value) } else { Err(NOT_IN_STYLE) }
            });
            match &values.collect::<Result<Vec<_>, _>>()?[..] {
                all if parameter.explode && shape.is_array() => {
                    Ok(all.iter().map(|one| decode(one, Location::Path)).collect())
                }
                [one] => delimited(one, ',', parameter, shape),
                _ => Err(REPEATED),
            }
        }
        _ => delimited(text, ',', parameter, shape),
    }
}

/// Reads a value whose items or members, if it has any, are separated by `delimiter`.
fn delimited(text: &str, delimiter: char, parameter: &Parameter, shape: &Shape) -> Result<Value, Malformed> {
    let location = parameter.location;
    let decoded = decode(text, location);
    if !shape.is_array() && !shape.is_object() || shape.is_scalar() && !decoded.contains(delimiter) {
        return Ok(decoded.into());
    }
    // Many clients also encode the delimiters.
    let parts: Vec<Cow<'_, str>> = match text {
        "" => Vec::new(),
        _ if text.contains(delimiter) => text.split(delimiter).map(|part| decode(part, location)).collect(),
        _ => decoded.split(delimiter).map(Cow::from).collect(),
    };
    if shape.is_array() {
        return Ok(parts.into_iter().collect());
    }
    let mut object = Value::Object(Map::new());
    if parameter.explode {
        for part in &parts {
            let (name, value) = part.split_once('=').ok_or(NOT_IN_STYLE)?;
            insert(&mut object, &[name], value.into())?;
        }
    } else {
        for pair in parts.chunks(2) {
            let [name, value] = pair else { return Err(NOT_IN_STYLE) };
            insert(&mut object, &[name], (**value).into())?;
        }
    }
    Ok(object)
}

/// Puts `value` at `path`. An empty name, as in `a[]`, and a repeated one make an array.
fn insert(target: &mut Value, path: &[&str], value: Value) -> Result<(), Malformed> {
    if path.len() > shape::DEPTH_MAX * 2 {
        return Err(NOT_IN_STYLE);
    }
    match (path, &mut *target) {
        ([], Value::Null) => *target = value,
        ([] | [""], Value::Array(items)) => items.push(value),
        ([], Value::String(_)) => *target = vec![target.take(), value].into(),
        (["", ..], Value::Null) => {
            *target = Value::Array(Vec::new());
            insert(target, path, value)?;
        }
        (["", rest @ ..], Value::Array(items)) => {
            // `a[][x]=1&a[][y]=2` is one item, and a second `x` begins the next.
            if items.last().is_none_or(|last| last.get(rest[0]).is_some() && rest.len() == 1) {
                items.push(Value::Null);
            }
            let last = items.len() - 1;
            insert(&mut items[last], rest, value)?;
        }
        ([name, rest @ ..], Value::Null | Value::Object(_)) => insert(&mut target[*name], rest, value)?,
        _ => return Err(NOT_IN_STYLE),
    }
    Ok(())
}

fn split_pair(pair: &str) -> (&str, &str) {
    pair.split_once('=').unwrap_or((pair, ""))
}

fn decode(text: &str, location: Location) -> Cow<'_, str> {
    match location {
        Location::Header => text.trim_matches([' ', '\t']).into(),
        Location::Query if text.contains('+') => {
            percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned().into()
        }
        _ => percent_decode_str(text).decode_utf8_lossy(),
    }
}

const REPEATED: Malformed = Malformed("must not be repeated");
const NOT_IN_STYLE: Malformed = Malformed("is not written in the style of the parameter");
