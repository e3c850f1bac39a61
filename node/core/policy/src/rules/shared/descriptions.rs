//! Compiles each description of an API once, however many tenants name it and however often documents are reloaded.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use graticule_node_base::encoding::decode;
use graticule_node_openapi::{BYTES_MAX, Description, breaking_changes};
use graticule_node_reader::diagnostics::Location;
use graticule_node_validation::{Formats, SchemaError, Validator};

use super::file_reader::{DescriptionUse, FileReader};
use crate::digest::Digest;

/// A description with everything that is derived from it.
#[derive(Debug)]
pub struct CompiledApi {
    /// The digest of its file.
    pub digest: Digest,
    pub description: Description,
    /// One for each value of [`Formats`].
    validators: [OnceLock<Result<Validator, SchemaError>>; 2],
    /// The first comparison with another description, which is usually the same for all tenants.
    comparison: OnceLock<Comparison>,
}

#[derive(Debug)]
struct Comparison {
    old: Digest,
    prefix: Box<str>,
    breaking: Arc<[String]>,
}

/// The reason why the file of a description cannot be used.
#[derive(Debug, Clone)]
pub(crate) enum DescriptionError {
    Unreadable(String),
    Invalid { digest: Digest, location: Location, message: String },
}

/// The file of a description.
#[derive(Debug, Clone)]
pub(crate) struct DescriptionFile {
    pub(crate) digest: Digest,
    /// `None` if it is [unchanged](DescriptionUse::Unchanged).
    pub(crate) api: Option<Arc<CompiledApi>>,
}

/// The [version](FileReader::version) of a file, and the digest of its contents.
type Version = (u64, Digest);

type Loaded = Result<DescriptionFile, DescriptionError>;

/// The descriptions that documents name. Between loads, it keeps none alive.
#[derive(Debug, Default)]
pub(super) struct Descriptions {
    /// The files of the load in progress.
    loaded: RefCell<BTreeMap<Box<str>, Loaded>>,
    /// The files of this load and of the last one.
    versions: RefCell<BTreeMap<Box<str>, Option<Version>>>,
    compiled: RefCell<BTreeMap<Digest, Result<Weak<CompiledApi>, DescriptionError>>>,
}

impl CompiledApi {
    /// Returns the validator. It exists if a route validates requests with this description and these formats.
    #[inline]
    pub fn validator(&self, formats: Formats) -> Option<&Validator> {
        self.validators[formats as usize].get()?.as_ref().ok()
    }

    pub(crate) fn compile_validator(&self, formats: Formats) -> Result<&Validator, &SchemaError> {
        self.validators[formats as usize].get_or_init(|| Validator::new(&self.description, formats)).as_ref()
    }

    /// Returns in words what clients of `old` can no longer do on the route with this prefix.
    pub(crate) fn breaking_changes(&self, old: &Self, prefix: &str) -> Arc<[String]> {
        let compare = || -> Arc<[String]> {
            let changes = breaking_changes(&old.description, &self.description, prefix);
            changes.iter().map(ToString::to_string).collect()
        };
        let first = self.comparison.get_or_init(|| Comparison {
            old: old.digest,
            prefix: prefix.into(),
            breaking: compare(),
        });
        if first.old == old.digest && *first.prefix == *prefix {
            Arc::clone(&first.breaking)
        } else {
            compare()
        }
    }
}

impl DescriptionError {
    /// Returns the digest of the file, if it could be read.
    pub(crate) fn digest(&self) -> Option<Digest> {
        if let Self::Invalid { digest, .. } = self { Some(*digest) } else { None }
    }
}

impl Descriptions {
    /// Returns whether this load or the last one has used the file as a description.
    pub(super) fn has(&self, path: &str) -> bool {
        self.versions.borrow().contains_key(path)
    }

    pub(super) fn get(&self, reader: &dyn FileReader, path: &str) -> Loaded {
        if let Some(loaded) = self.loaded.borrow().get(path) {
            return loaded.clone();
        }
        let version = reader.version(path);
        let loaded = self.load(reader, path, version);
        self.versions.borrow_mut().insert(path.into(), version.zip(digest_of(&loaded)));
        self.loaded.borrow_mut().insert(path.into(), loaded.clone());
        loaded
    }

    /// Ends a load, and returns the paths of its files.
    pub(super) fn finish(&mut self) -> Vec<Box<str>> {
        let loaded = std::mem::take(self.loaded.get_mut());
        self.versions.get_mut().retain(|path, _| loaded.contains_key(path));
        let invalid: Vec<_> = loaded.values().filter_map(|loaded| loaded.as_ref().err()?.digest()).collect();
        self.compiled.get_mut().retain(|digest, compiled| match compiled {
            Ok(api) => api.strong_count() > 0,
            Err(_) => invalid.contains(digest),
        });
        loaded.into_keys().collect()
    }

    fn load(&self, reader: &dyn FileReader, path: &str, version: Option<u64>) -> Loaded {
        if let DescriptionUse::Unchanged(digest) = reader.description_use(path) {
            return Ok(DescriptionFile { digest, api: None });
        }
        let last = self.versions.borrow().get(path).copied().flatten();
        if let Some((last_version, digest)) = last
            && version == Some(last_version)
            && let Some(known) = self.known(digest)
        {
            return known;
        }
        let contents =
            reader.read(path, BYTES_MAX).map_err(|error| DescriptionError::Unreadable(error.to_string()))?;
        let digest = Digest::of(&contents);
        self.known(digest).unwrap_or_else(|| {
            let api = compile(&contents, digest).map(Arc::new);
            self.compiled.borrow_mut().insert(digest, api.as_ref().map(Arc::downgrade).map_err(Clone::clone));
            Ok(DescriptionFile { digest, api: Some(api?) })
        })
    }

    fn known(&self, digest: Digest) -> Option<Loaded> {
        Some(match self.compiled.borrow().get(&digest)? {
            Ok(api) => Ok(DescriptionFile { digest, api: Some(api.upgrade()?) }),
            Err(error) => Err(error.clone()),
        })
    }
}

/// Returns the digest of a file that could be read.
pub(super) fn digest_of(loaded: &Loaded) -> Option<Digest> {
    loaded.as_ref().map_or_else(DescriptionError::digest, |file| Some(file.digest))
}

fn compile(contents: &[u8], digest: Digest) -> Result<CompiledApi, DescriptionError> {
    let invalid =
        |location: Location, message: String| DescriptionError::Invalid { digest, location, message };
    let text = decode(contents).map_err(|error| invalid(Location::Document, error.to_string()))?;
    let description = Description::read(text.as_bytes()).map_err(|error| {
        let location = error.place.as_ref().map_or(Location::Document, |place| Location::Text {
            line: place.line as u32,
            column: place.column as u32,
        });
        invalid(location, error.to_string())
    })?;
    Ok(CompiledApi { digest, description, validators: Default::default(), comparison: OnceLock::new() })
}
