//! The steps of an import: parse, bundle, and read the result as a node does.

use graticule_node_openapi::{Description, Dialect};

use crate::bundle::{Bundle, bundle};
use crate::error::{Cause, ImportError};
use crate::sources::{Files, Sources};
use crate::{marks, warnings};

/// A bundled description.
#[derive(Debug)]
pub struct Imported {
    /// Its text is the file to store.
    pub description: Description,
    /// The number of files that were read.
    pub files: usize,
    pub warnings: Vec<String>,
}

/// What the caller's own check of a bundle has found.
#[derive(Debug)]
pub struct Objection {
    /// The JSON pointer of the value in the bundle.
    pub pointer: String,
    pub problem: String,
}

/// A further check of a bundle, which returns warnings or an error. The import adds the file and place to each.
pub type Review = fn(&Description) -> Result<Vec<Objection>, Objection>;

/// Imports a description that is one text. Errors call it `name`. Bytes that it gets by value are not copied.
pub fn import_text(name: &str, bytes: impl Into<Vec<u8>>) -> Result<Imported, ImportError> {
    run(Sources::new(name, &bytes.into(), None)?, |_| Ok(Vec::new()))
}

/// Imports the description whose main file has `bytes`, and the path `name` among `files`.
pub fn import(
    name: &str,
    bytes: &[u8],
    files: &mut dyn Files,
    review: Review,
) -> Result<Imported, ImportError> {
    run(Sources::new(name, bytes, Some(files))?, review)
}

fn run(mut sources: Sources<'_>, review: Review) -> Result<Imported, ImportError> {
    // The version comes first, because the references of anything else would be misread.
    Dialect::of(&sources.main.root).map_err(|invalid| sources.main.error(&invalid.pointer, invalid.fault))?;
    let Bundle { root, origins } = bundle(&mut sources)?;
    let text = root.to_string_as_written();
    drop(root);
    let located = |pointer: &str, cause: Cause| match origins.site(pointer) {
        Some(site) if !pointer.is_empty() => site.error(cause),
        _ => ImportError::in_file(&sources.main.path, cause),
    };
    let objected =
        |objection: &Objection| located(&objection.pointer, Cause::Objection(objection.problem.clone()));
    let description = Description::read(text.as_bytes())
        .map_err(|invalid| located(&invalid.pointer, invalid.fault.into()))?;
    drop(text);
    let objections = review(&description).map_err(|objection| objected(&objection))?;
    let document = description.document();
    let mut warnings = warnings::of(&description, &document);
    let objection = |(pointer, problem): (String, &str)| Objection { pointer, problem: problem.to_owned() };
    let marks: Vec<_> = marks::ineffective(&document).into_iter().map(objection).collect();
    drop(document);
    for (subject, found) in [("internal parts", marks), ("schemas", objections)] {
        warnings.extend(found.iter().take(OBJECTIONS_MAX).map(|objection| objected(objection).to_string()));
        if found.len() > OBJECTIONS_MAX {
            let more = found.len() - OBJECTIONS_MAX;
            warnings.push(format!("{more} more warnings about {subject} are not shown"));
        }
    }
    Ok(Imported { description, files: sources.count(), warnings })
}

/// The number of warnings with a place that are shown for each subject. Each takes another pass over its file.
const OBJECTIONS_MAX: usize = 5;
