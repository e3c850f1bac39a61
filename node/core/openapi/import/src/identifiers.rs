//! The `$id` and `$anchor` of the schemas in a file, by which references of OpenAPI 3.1 may name them.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_openapi::{Json, pointer};

/// A *resource* is a schema with an `$id`, or the whole file. It is named by its pointer.
#[derive(Default)]
pub(crate) struct Identifiers {
    /// The resources by their `$id`.
    ids: BTreeMap<String, String>,
    resources: BTreeSet<String>,
    /// The pointers of schemas by their resource and `$anchor`.
    anchors: BTreeMap<(String, String), String>,
}

impl Identifiers {
    pub(crate) fn of(root: &Json) -> Self {
        let mut identifiers = Self::default();
        identifiers.collect(root, &mut String::new(), 0);
        identifiers
    }

    /// Returns the innermost resource around the value at `pointer`.
    pub(crate) fn resource_around<'p>(&self, pointer: &'p str) -> &'p str {
        if self.resources.is_empty() {
            return "";
        }
        let mut ancestors = std::iter::successors(Some(pointer), |pointer| Some(pointer.rsplit_once('/')?.0));
        ancestors.find(|ancestor| self.resources.contains(*ancestor)).unwrap_or_default()
    }

    /// Returns the resource whose `$id` is `uri`, as it is or relative to `base`.
    pub(crate) fn resource(&self, uri: &str, base: &str) -> Option<&str> {
        let relative = || {
            let folder = match uri.strip_prefix('/') {
                Some(_) => &base[..base.match_indices('/').nth(2)?.0],
                None => &base[..=base.rfind('/')?],
            };
            self.ids.get(&format!("{folder}{}", uri.trim_start_matches("./")))
        };
        self.ids.get(uri).or_else(relative).map(String::as_str)
    }

    pub(crate) fn anchor(&self, resource: &str, name: &str) -> Option<&str> {
        self.anchors.get(&(resource.to_owned(), name.to_owned())).map(String::as_str)
    }

    /// The enclosing resource is the first `resource_bytes` of `at`.
    fn collect(&mut self, value: &Json, at: &mut String, mut resource_bytes: usize) {
        let length = at.len();
        if length > POINTER_BYTES_MAX || self.resources.len() + self.anchors.len() >= IDENTIFIERS_MAX {
            return;
        }
        if let Some(id) = value["$id"].as_str().filter(|id| id.len() <= POINTER_BYTES_MAX) {
            self.ids.entry(id.trim_end_matches('#').to_owned()).or_insert_with(|| at.clone());
            self.resources.insert(at.clone());
            resource_bytes = length;
        }
        for name in ["$anchor", "$dynamicAnchor"].into_iter().filter_map(|key| value[key].as_str()) {
            self.anchors.insert((at[..resource_bytes].to_owned(), name.to_owned()), at.clone());
        }
        let mut visit = |key: &str, child: &Json| {
            if matches!(child, Json::Object(_) | Json::Array(_)) {
                pointer::push(at, key);
                self.collect(child, at, resource_bytes);
                at.truncate(length);
            }
        };
        value.members().for_each(|(key, member)| visit(key, member));
        value.items().iter().enumerate().for_each(|(index, item)| visit(&index.to_string(), item));
    }
}

/// The maximum length of the pointer of anything but data.
pub(crate) const POINTER_BYTES_MAX: usize = 4096;
const IDENTIFIERS_MAX: usize = 20_000;
