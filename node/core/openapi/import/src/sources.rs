//! The files of a description, and the target of a reference among them.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use graticule_node_openapi::{Fault, Json, VALUES_MAX, pointer};
use percent_encoding::percent_decode_str;

use crate::error::{Cause, ImportError};
use crate::source::{Source, has_extension};

/// The folder of a description.
pub trait Files {
    /// Reads a file, or more than [`SOURCE_BYTES_MAX`] of it. `path` is relative, and has no segment `.` or `..`.
    fn read(&mut self, path: &str) -> io::Result<Vec<u8>>;
}

/// The files that have been read.
pub(crate) struct Sources<'f> {
    files: Option<&'f mut dyn Files>,
    pub(crate) main: Rc<Source>,
    by_path: BTreeMap<String, Rc<Source>>,
    bytes: usize,
    values: usize,
    /// The text that was read to resolve references. An object that replaces many references repeats its own each time.
    reference_bytes: usize,
}

/// A position in a file.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) source: Rc<Source>,
    pub(crate) pointer: String,
}

impl<'f> Sources<'f> {
    pub(crate) fn new(
        path: &str,
        bytes: &[u8],
        files: Option<&'f mut dyn Files>,
    ) -> Result<Self, ImportError> {
        let length = bytes.len();
        if length > SOURCE_BYTES_MAX {
            return Err(ImportError::in_file(path, TOO_LARGE));
        }
        let main = Rc::new(Source::parse(path, bytes)?);
        let by_path = BTreeMap::from([(path.to_owned(), Rc::clone(&main))]);
        Ok(Self { files, values: main.root.count(), main, by_path, bytes: length, reference_bytes: 0 })
    }

    pub(crate) fn count(&self) -> usize {
        self.by_path.len()
    }

    pub(crate) fn is_main(&self, site: &Site) -> bool {
        Rc::ptr_eq(&site.source, &self.main)
    }

    /// Returns the position that `reference` names when it is written at `from`. There may be no value at it.
    pub(crate) fn target(&mut self, from: &Site, reference: &str) -> Result<Site, ImportError> {
        let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let identifiers = from.source.identifiers();
        let own = identifiers.resource_around(&from.pointer);
        let (source, resource) = if uri.is_empty() {
            (Rc::clone(&from.source), own)
        } else {
            let base = pointer::get(&from.source.root, own).and_then(|schema| schema["$id"].as_str());
            self.reference_bytes += base.map_or(0, str::len);
            match identifiers.resource(uri, base.unwrap_or_default()) {
                Some(resource) => (Rc::clone(&from.source), resource),
                None => (self.file(from, uri)?, ""),
            }
        };
        let pointer = match pointer::of_reference(&format!("#{fragment}")) {
            Some(pointer) => {
                // Most authors mean the whole file by `#/components`, even below an `$id`.
                let inner = format!("{resource}{pointer}");
                let is_inner = !resource.is_empty() && pointer::get(&source.root, &inner).is_some();
                if is_inner || !uri.is_empty() { inner } else { pointer }
            }
            None => source
                .identifiers()
                .anchor(resource, fragment)
                .ok_or_else(|| from.dangling(reference))?
                .to_owned(),
        };
        self.reference_bytes += reference.len() + pointer.len();
        if self.reference_bytes > REFERENCE_BYTES_MAX {
            let limit = REFERENCE_BYTES_MAX >> 20;
            return Err(from.error(Fault::TooMany { what: "MiB of references", limit }));
        }
        Ok(Site { source, pointer })
    }

    fn file(&mut self, from: &Site, uri: &str) -> Result<Rc<Source>, ImportError> {
        let shown = || Fault::excerpt(uri);
        if is_url(uri) {
            return Err(from.error(Cause::Url(shown())));
        }
        let path = join(&from.source.path, uri);
        if let Some(source) = path.as_ref().and_then(|path| self.by_path.get(path)) {
            return Ok(Rc::clone(source));
        }
        let files = self.files.as_mut().ok_or_else(|| from.error(Cause::OtherFile(shown())))?;
        let path = path.ok_or_else(|| from.error(Cause::OutsideFolder(shown())))?;
        if self.by_path.len() == FILES_MAX {
            return Err(from.error(Fault::TooMany { what: "files", limit: FILES_MAX }));
        }
        let bytes = files
            .read(&path)
            .map_err(|error| from.error(Cause::Unreadable { path: shown(), reason: error.to_string() }))?;
        self.bytes += bytes.len();
        if self.bytes > SOURCE_BYTES_MAX {
            return Err(from.error(TOO_LARGE));
        }
        let parse = if has_extension(&path, &["md", "txt"]) { Source::prose } else { Source::parse };
        let source = Rc::new(parse(&path, &bytes)?);
        self.values += source.root.count();
        if self.values > SOURCE_VALUES_MAX {
            return Err(from.error(Fault::TooManyValues));
        }
        self.by_path.insert(path, Rc::clone(&source));
        Ok(source)
    }
}

impl Site {
    pub(crate) fn value(&self) -> Option<&Json> {
        pointer::get(&self.source.root, &self.pointer)
    }

    pub(crate) fn child(&self, key: &str) -> Self {
        Self { source: Rc::clone(&self.source), pointer: pointer::child(&self.pointer, key) }
    }

    /// Returns what tells this position from all others.
    pub(crate) fn key(&self) -> String {
        format!("{}\0{}", self.source.path, self.pointer)
    }

    pub(crate) fn error(&self, cause: impl Into<Cause>) -> ImportError {
        self.source.error(&self.pointer, cause)
    }

    pub(crate) fn dangling(&self, reference: &str) -> ImportError {
        self.error(Fault::DanglingReference(Fault::excerpt(reference)))
    }
}

pub(crate) fn is_url(uri: &str) -> bool {
    uri.starts_with("//") || uri.split(['/', '#']).next().is_some_and(|first| first.contains(':'))
}

/// Returns the path of the file that `uri` names in the file `from`, or `None` if it is outside the folder.
fn join(from: &str, uri: &str) -> Option<String> {
    // Authors on Windows write backslashes.
    let relative = percent_decode_str(uri).decode_utf8_lossy().replace('\\', "/");
    if relative.starts_with('/') {
        return None;
    }
    let mut segments: Vec<_> = from.split('/').collect();
    segments.pop();
    for segment in relative.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop()?,
            name => segments.push(name),
        }
    }
    Some(segments.join("/"))
}

/// The maximum size of all files. They are larger than their bundle, which has no indentation and no comments.
pub const SOURCE_BYTES_MAX: usize = 64 << 20;
const SOURCE_VALUES_MAX: usize = 2 * VALUES_MAX;
const REFERENCE_BYTES_MAX: usize = 64 << 20;
const FILES_MAX: usize = 10_000;
const TOO_LARGE: Cause = Cause::SourcesTooLarge { mebibytes: SOURCE_BYTES_MAX >> 20 };
