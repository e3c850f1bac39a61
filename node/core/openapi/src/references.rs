//! Checks that every reference of a description has a target in it.

use std::collections::BTreeSet;

use crate::document::{Document, reference};
use crate::invalid::{Fault, Invalid};
use crate::kind::Kind;
use crate::pointer;
use crate::tree::Json;

/// Checks all references, also those in extensions that others refer to. Each value is visited once.
pub(crate) fn check(document: &Document) -> Result<(), Invalid> {
    let mut walk = Walk { document, visited: BTreeSet::new(), targets: Vec::new(), references: Vec::new() };
    walk.visit(document.root(), Kind::Root, &mut String::new())?;
    while let Some((mut pointer, kind)) = walk.targets.pop() {
        if let Some(target) = document.get(&pointer) {
            walk.visit(target, kind, &mut pointer)?;
        }
    }
    let mut checked = BTreeSet::new();
    for text in walk.references {
        if checked.insert(text)
            && let Some(target) = document.target(text)
            && reference(document.resolve(target)).is_some()
        {
            let pointer = pointer::of_reference(text).unwrap_or_default();
            return Err(Invalid::new(pointer, Fault::EndlessReference(Fault::excerpt(text))));
        }
    }
    Ok(())
}

struct Walk<'d> {
    document: &'d Document,
    /// The addresses of objects and lists.
    visited: BTreeSet<usize>,
    /// The pointers of targets that remain to be visited.
    targets: Vec<(String, Kind)>,
    references: Vec<&'d str>,
}

impl<'d> Walk<'d> {
    fn visit(&mut self, value: &'d Json, kind: Kind, at: &mut String) -> Result<(), Invalid> {
        if !matches!(value, Json::Object(_) | Json::Array(_))
            || !self.visited.insert(std::ptr::from_ref(value).addr())
        {
            return Ok(());
        }
        let length = at.len();
        for (index, item) in value.items().iter().enumerate() {
            pointer::push(at, &index.to_string());
            self.visit(item, kind.item(), at)?;
            at.truncate(length);
        }
        for (key, member) in value.members() {
            pointer::push(at, key);
            match (key, member, kind.member(key)) {
                ("$ref", Json::String(text), _) => {
                    self.add(text, kind).map_err(|fault| Invalid::new(at.as_str(), fault))?;
                }
                (_, _, Some(kind)) => self.visit(member, kind, at)?,
                ("$ref", _, None) => return Err(Invalid::new(at.as_str(), Fault::Expected(REFERENCE))),
                _ => {}
            }
            at.truncate(length);
        }
        Ok(())
    }

    fn add(&mut self, text: &'d str, kind: Kind) -> Result<(), Fault> {
        if text.len() > REFERENCE_BYTES_MAX {
            return Err(Fault::Expected("a reference of at most 2048 bytes"));
        }
        let pointer =
            pointer::of_reference(text).ok_or_else(|| Fault::ForeignReference(Fault::excerpt(text)))?;
        if self.document.get(&pointer).is_none() {
            return Err(Fault::DanglingReference(Fault::excerpt(text)));
        }
        self.targets.push((pointer, kind));
        self.references.push(text);
        Ok(())
    }
}

const REFERENCE: &str = "a reference as a string; in YAML, one that begins with `#` needs quotes";
const REFERENCE_BYTES_MAX: usize = 2048;
