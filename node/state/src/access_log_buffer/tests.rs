//! Tests when batches of access log lines are sent and dropped.

use std::time::Duration;

use graticule_node_base::outcome::{Outcome, Protocol, Role};
use tokio::sync::mpsc::channel;

use super::*;

const OUTCOME: Outcome = Outcome {
    role: Role::Edge,
    status: Some(200),
    reason: None,
    attempts: 1,
    bytes_up: 0,
    bytes_down: 0,
    complete: true,
    grpc_status: None,
    interruption: None,
    served_here: false,
    cache: None,
    head: None,
    total: Duration::ZERO,
};

fn entry(node: &str) -> Entry<'_> {
    Entry {
        ended_us: 0,
        node,
        outcome: &OUTCOME,
        protocol: Protocol::Http11,
        tenant: None,
        regions: [None, None],
        decision: "local",
        backend: None,
        accepted: None,
        first_byte: None,
        waf: None,
        purpose: None,
        personal: None,
    }
}

#[test]
fn lines_are_buffered_until_flush() {
    let (sender, mut receiver) = channel(1);
    let buffer = AccessLogBuffer::new(sender, Arc::default());
    buffer.write(&entry("a"));
    buffer.write(&entry("b"));
    assert!(receiver.try_recv().is_err(), "two lines do not wake the writer");
    buffer.flush();
    let Ok(LogMessage::Lines { text, count }) = receiver.try_recv() else { panic!("no lines") };
    assert_eq!((count, text.split_inclusive(|byte| *byte == b'\n').count()), (2, 2));
    buffer.flush();
    assert!(receiver.try_recv().is_err(), "nothing is no batch");
}

#[test]
fn full_batch_is_sent_and_lines_for_full_queue_are_counted() {
    let (sender, mut receiver) = channel(1);
    let drops = Arc::new(AtomicU64::new(0));
    let buffer = AccessLogBuffer::new(sender, Arc::clone(&drops));
    let mut written = 0;
    while drops.load(Ordering::Relaxed) == 0 {
        buffer.write(&entry("node"));
        written += 1;
        assert!(written < 10_000, "nothing is ever dropped");
    }
    let Ok(LogMessage::Lines { text, count }) = receiver.try_recv() else { panic!("no lines") };
    assert!(text.len() >= BATCH_BYTES && text.ends_with(b"\n"));
    assert_eq!(u64::from(count) + drops.load(Ordering::Relaxed), written, "each line is written or counted");
}

#[test]
fn memory_of_a_batch_is_reused_only_after_it_was_written() {
    let (sender, mut receiver) = channel(1);
    let buffer = AccessLogBuffer::new(sender, Arc::default());
    let mut batch_of = |node| {
        buffer.write(&entry(node));
        buffer.flush();
        let Ok(LogMessage::Lines { text, .. }) = receiver.try_recv() else { panic!("no lines") };
        text
    };
    let unwritten = batch_of("first");
    let written = batch_of("second").as_ptr();
    drop(batch_of("third"));
    let reused = batch_of("fourth");
    assert_eq!(reused.as_ptr(), written);
    for (text, node) in [(unwritten, "first"), (reused, "fourth")] {
        let text = String::from_utf8_lossy(&text);
        assert!(text.lines().count() == 1 && text.contains(node), "{text}");
    }
}

#[test]
fn remaining_lines_are_sent_on_drop() {
    let (sender, mut receiver) = channel(1);
    let buffer = AccessLogBuffer::new(sender, Arc::default());
    buffer.write(&entry("a"));
    drop(buffer);
    assert!(matches!(receiver.try_recv(), Ok(LogMessage::Lines { count: 1, .. })));
}
