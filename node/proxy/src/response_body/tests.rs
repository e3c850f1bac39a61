//! Tests of response bodies and their observers.

use std::cell::Cell;
use std::rc::Rc;

use graticule_node_link::testing::run;
use graticule_node_state::testing::{collect, frames};

use super::*;

impl DynBody for body::BoxedBody {}

impl ResponseBody {
    /// Wraps any body.
    pub(crate) fn test<B>(body: B) -> Self
    where
        B: Body<Data = Bytes, Error: Into<BodyError>> + 'static,
    {
        Self { kind: Kind::Boxed(Box::pin(body::boxed(body))), observer: None, input: None }
    }
}

#[test]
fn generated_body_has_a_known_length() {
    let body = ResponseBody::own(Bytes::from("four"));
    assert_eq!(body.size_hint().exact(), Some(4));
    assert!(!body.is_end_stream());
    assert!(ResponseBody::own(Bytes::new()).is_end_stream());
}

#[test]
fn observer_counts_bytes_and_is_dropped_with_the_body() {
    let seen = Rc::new(Cell::new((0, false, false)));
    let mut body = ResponseBody::own(Bytes::from("four"));
    body.watch(Box::new(Seeing(Rc::clone(&seen))));
    drop(body);
    assert_eq!(seen.get(), (0, false, true), "the body was dropped before its end");
    run(async {
        seen.take();
        let mut body = ResponseBody::own(Bytes::from("four"));
        body.watch(Box::new(Seeing(Rc::clone(&seen))));
        collect(&mut body).await.unwrap();
        assert_eq!(seen.get(), (4, true, false));
        drop(body);
        assert_eq!(seen.get(), (4, true, true));
    });
}

#[test]
fn truncated_body_does_not_report_its_end() {
    run(async {
        let seen = Rc::new(Cell::new((0, false, false)));
        let broken = vec![Ok(Frame::data(Bytes::from("two"))), Err(std::io::Error::other("broken"))];
        let mut body = ResponseBody::test(frames(broken));
        body.watch(Box::new(Seeing(Rc::clone(&seen))));
        collect(&mut body).await.unwrap_err();
        drop(body);
        assert_eq!(seen.get(), (3, false, true));
    });
}

#[test]
fn discarded_body_has_its_length_or_that_of_its_first_frames() {
    assert_eq!(ResponseBody::own(Bytes::from("four")).discard(), 4);
    for (count, bytes) in [(2, 6), (DISCARDED_FRAMES_MAX + 1, 3 * DISCARDED_FRAMES_MAX as u64)] {
        let sent = (0..count).map(|_| Ok::<_, std::io::Error>(Frame::data(Bytes::from("two")))).collect();
        assert_eq!(ResponseBody::test(frames(sent)).discard(), bytes);
    }
}

/// Records the number of bytes, whether the body has ended, and whether the observer was dropped.
#[derive(Debug)]
struct Seeing(Rc<Cell<(usize, bool, bool)>>);

impl BodyObserver for Seeing {
    fn passed(&mut self, bytes: usize) {
        let (passed, ended, gone) = self.0.get();
        self.0.set((passed + bytes, ended, gone));
    }

    fn ended(&mut self) {
        let (passed, _, gone) = self.0.get();
        self.0.set((passed, true, gone));
    }
}

impl Drop for Seeing {
    fn drop(&mut self) {
        let (passed, ended, _) = self.0.get();
        self.0.set((passed, ended, true));
    }
}
