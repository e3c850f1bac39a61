//! Resolves `.` and `..` in every way that servers do (RFC 3986, section 5.2.4).

use graticule_node_base::Reason;

use super::segment::{Segment, form_of};

/// One way to resolve dot segments.
#[derive(Debug, Clone, Copy)]
struct Resolver {
    /// Whether `%2e` is a dot.
    decodes_dots: bool,
    /// Whether an encoded separator ends the segment that `..` removes.
    decodes_separators: bool,
    /// Whether empty segments are removed first.
    merges_slashes: bool,
}

struct Resolved<'a> {
    segments: Vec<Segment<'a>>,
    /// The number of leading segments that no `..` has removed; `None` without `..`.
    lowest: Option<usize>,
}

/// Calls `add` with the normalized form of each result, beginning with that of the most thorough servers, and with that
/// of each directory that `..` climbs to. Fails if it climbs above the root.
pub(super) fn for_each_form(
    segments: &[Segment<'_>],
    add: &mut impl FnMut(String) -> Result<(), Reason>,
) -> Result<(), Reason> {
    let choices = |matters: bool| if matters { &[true, false][..] } else { &[true] };
    let has_encoded_dots =
        segments.iter().any(|segment| segment.is_dots() && segment.text.iter().any(|dot| dot.is_encoded));
    for &decodes_dots in choices(has_encoded_dots) {
        for &decodes_separators in choices(segments.iter().any(|segment| segment.follows_escape)) {
            for &merges_slashes in choices(segments.iter().any(|segment| segment.text.is_empty())) {
                let resolved =
                    Resolver { decodes_dots, decodes_separators, merges_slashes }.resolve(segments)?;
                resolved.add_forms(add)?;
                // A server behind this one may resolve the rest.
                if resolved.segments.iter().any(Segment::is_dots) {
                    Resolver::THOROUGH.resolve(&resolved.segments)?.add_forms(add)?;
                }
            }
        }
    }
    Ok(())
}

impl Resolver {
    const THOROUGH: Self = Self { decodes_dots: true, decodes_separators: true, merges_slashes: true };

    fn resolve<'a>(self, segments: &[Segment<'a>]) -> Result<Resolved<'a>, Reason> {
        let mut retained: Vec<&[Segment<'a>]> = Vec::new();
        let mut lowest: Option<usize> = None;
        let mut is_directory = false;
        for unit in segments.chunk_by(|_, next| next.follows_escape && !self.decodes_separators) {
            is_directory = match unit {
                [segment] if self.counts_as_dots(segment) => {
                    if segment.text.len() == 2 {
                        retained.pop().ok_or(Reason::BadRequest)?;
                        lowest = Some(lowest.map_or(retained.len(), |lowest| lowest.min(retained.len())));
                    }
                    true
                }
                [segment] if segment.text.is_empty() && self.merges_slashes => true,
                _ => {
                    retained.push(unit);
                    false
                }
            };
        }
        let lowest = lowest.map(|units| retained[..units].iter().map(|unit| unit.len()).sum());
        let mut segments = retained.concat();
        segments.extend(is_directory.then_some(Segment::EMPTY));
        Ok(Resolved { segments, lowest })
    }

    fn counts_as_dots(self, segment: &Segment<'_>) -> bool {
        segment.is_dots() && (self.decodes_dots || segment.text.iter().all(|dot| !dot.is_encoded))
    }
}

impl Resolved<'_> {
    fn add_forms(&self, add: &mut impl FnMut(String) -> Result<(), Reason>) -> Result<(), Reason> {
        add(form_of(&self.segments))?;
        match self.lowest {
            Some(lowest) => add(form_of(&[&self.segments[..lowest], &[Segment::EMPTY]].concat())),
            None => Ok(()),
        }
    }
}
