//! Empties the skipped fields of a body in steps, between which a worker can serve other requests.

use bytes::Bytes;
use graticule_node_policy::policy::FieldKind;

use crate::copy::without_parameters;
use crate::json::Search;

/// The work on one body. No step reads more than the body once.
pub struct BodySkipping<'f> {
    body: Bytes,
    progress: Progress<'f>,
}

enum Progress<'f> {
    Json(Search<'f>),
    Form { names: Vec<&'f str>, read_bytes: usize, kept: Vec<u8> },
}

impl<'f> BodySkipping<'f> {
    pub(crate) fn new(body: Bytes, kind: FieldKind, names: Vec<&'f str>) -> Self {
        let progress = match kind {
            FieldKind::Json => Progress::Json(Search::new(names)),
            _ => Progress::Form { names, read_bytes: 0, kept: Vec::with_capacity(body.len()) },
        };
        Self { body, progress }
    }

    /// Does some of the work. Returns the new body at the end; one that cannot be parsed stays as it is.
    pub fn step(&mut self) -> Option<Bytes> {
        match &mut self.progress {
            Progress::Json(search) => {
                if search.advance(&self.body, STEP_BYTES).is_none() {
                    return Some(self.body.clone());
                }
                search.result(&self.body).map(Bytes::from)
            }
            Progress::Form { names, read_bytes, kept } => {
                let rest = &self.body[*read_bytes..];
                let separator = rest.iter().skip(STEP_BYTES).position(|byte| *byte == b'&');
                let end = separator.map_or(rest.len(), |at| STEP_BYTES + at + 1);
                kept.extend(without_parameters(&rest[..end], names));
                *read_bytes += end;
                (end == rest.len()).then(|| std::mem::take(kept).into())
            }
        }
    }
}

/// A step ends with the first parameter or JSON container that goes beyond this.
const STEP_BYTES: usize = 32 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the new body, and the number of steps.
    fn run(body: String, kind: FieldKind, name: &str) -> (Bytes, usize) {
        let mut skipping = BodySkipping::new(body.into(), kind, vec![name]);
        (1..100).find_map(|steps| Some((skipping.step()?, steps))).unwrap()
    }

    #[test]
    fn long_form_is_divided_between_parameters() {
        let (body, steps) = run("a=1&bb=22&".repeat(100_000), FieldKind::Form, "bb");
        assert_eq!((body, steps), ("a=1&bb=&".repeat(100_000).into(), 1_000_000_usize.div_ceil(STEP_BYTES)));
    }

    #[test]
    fn each_level_of_a_long_json_text_is_a_step_and_a_short_one_takes_only_one() {
        let text = |value: &str| format!(r#"{{"a":{{"b":{{"c":"{value}"}}}}}}"#);
        assert_eq!(run(text(&"x".repeat(100_000)), FieldKind::Json, "/a/b/c"), (text("").into(), 4));
        assert_eq!(run(text("x"), FieldKind::Json, "/a/b/c"), (text("").into(), 1));
    }
}
