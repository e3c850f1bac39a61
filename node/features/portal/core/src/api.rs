//! What the portal derives from the description of an API: its public address, search results and an example.

use graticule_node_openapi::Operation;

use crate::view::Api;

impl<'a> Api<'a> {
    /// Returns the operations that are not internal, in the author's order.
    pub(crate) fn operations(&self) -> Vec<&'a Operation> {
        let mut operations: Vec<_> =
            self.description.operations().iter().filter(|operation| !operation.is_internal).collect();
        operations.sort_by_key(|operation| operation.rank);
        operations
    }

    /// Returns the link of its deprecation as a client of the API would resolve it.
    pub(crate) fn deprecation_url(&self) -> Option<String> {
        let link = self.deprecation_link?;
        let is_path = link.starts_with('/') && !link.starts_with("//");
        Some(if is_path { format!("{}{link}", self.origin.as_ref()?) } else { link.to_owned() })
    }

    pub(crate) fn title(&self) -> &'a str {
        let title = self.description.title();
        if title.trim().is_empty() { self.name } else { title }
    }

    /// Returns what precedes the paths of operations. Without an origin, it is a path.
    pub(crate) fn base_url(&self) -> String {
        format!(
            "{}{}",
            self.origin.as_deref().unwrap_or_default(),
            self.description.base_path(self.path_prefix)
        )
    }

    /// Returns the operations that have all `words`, or `None` if the API is no result. Those that have a word only in their
    /// tags or their description come last.
    ///
    /// Words in the names of the API count for all its operations. If it has all words, no operation stands out.
    pub(crate) fn search(&self, words: &[&str]) -> Option<Vec<&'a Operation>> {
        let names =
            format!("{} {} {}", self.name, self.title(), self.scope.unwrap_or_default()).to_lowercase();
        let words =
            words.iter().map(|word| self.without_origin(word)).map(|word| (word, word.to_lowercase()));
        let others: Vec<_> = words.filter(|(_, lower)| !names.contains(lower)).collect();
        if others.is_empty() {
            return Some(Vec::new());
        }
        let base_path = self.description.base_path(self.path_prefix);
        let matches = |operation: &Operation, prose: &str| {
            let Operation { method, path, name, summary, .. } = operation;
            let text = format!("{method} {base_path}{path} {name} {summary} {prose}").to_lowercase();
            others.iter().all(|(word, lower)| text.contains(lower) || self.is_path_of(word, operation))
        };
        let (mut found, rest): (Vec<_>, Vec<_>) =
            self.operations().into_iter().partition(|operation| matches(operation, ""));
        found.extend(rest.into_iter().filter(|operation| matches(operation, &operation.prose)));
        let about = self.description.about().to_lowercase();
        (!found.is_empty() || others.iter().all(|(_, lower)| about.contains(lower))).then_some(found)
    }

    /// Returns the path of a URL of this API, or else the word. A path loses its query.
    fn without_origin<'w>(&self, word: &'w str) -> &'w str {
        let path = self.origin.as_deref().and_then(|origin| word.strip_prefix(origin));
        let word = path.filter(|path| path.starts_with('/')).unwrap_or(word);
        if word.starts_with('/') { word.split('?').next().unwrap_or(word) } else { word }
    }

    /// Returns whether a request for `path`, which has values in place of variables, can reach the operation.
    fn is_path_of(&self, path: &str, operation: &Operation) -> bool {
        let reaches = |path: &str| {
            let found = self.description.find(self.path_prefix, operation.method, path);
            found.is_ok_and(|found| found.operation.index == operation.index)
        };
        // Results show their paths without the base.
        path.starts_with('/')
            && (reaches(path) || reaches(&[self.description.base_path(self.path_prefix), path].concat()))
    }

    /// Returns a command that calls an operation that only reads and needs no input, if there is one.
    pub(crate) fn curl(&self, key: &str) -> Option<String> {
        let needs_nothing = |operation: &&Operation| {
            operation.method == "GET"
                && operation.variables.is_empty()
                && operation.parameters.iter().all(|parameter| !parameter.required)
                && operation.body.as_ref().is_none_or(|body| !body.required)
        };
        let operations = self.operations().into_iter().filter(needs_nothing);
        let url =
            format!("{}{}", self.base_url(), operations.min_by_key(|operation| operation.deprecated)?.path);
        let globbing = if url.contains(['{', '[']) { " --globoff" } else { "" };
        let header = quote(&format!("x-api-key: {key}"));
        self.origin.is_some().then(|| format!("curl{globbing} -H {header} {}", quote(&url)))
    }
}

/// Quotes a word for a POSIX shell.
fn quote(word: &str) -> String {
    format!("'{}'", word.replace(char::is_control, "").replace('\'', r"'\''"))
}
