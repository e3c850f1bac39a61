//! Waits for the signals that stop a program in the foreground.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{SignalKind, signal};

/// Installs handlers for `SIGTERM`, `SIGINT`, `SIGHUP` and the `further` signals, and returns a future that completes when one
/// of them arrives.
pub fn stop_signal(further: &[SignalKind]) -> io::Result<impl Future<Output = ()> + use<>> {
    let usual = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()];
    let mut signals = usual.iter().chain(further).copied().map(signal).collect::<io::Result<Vec<_>>>()?;
    Ok(poll_fn(move |cx| {
        let has_arrived = signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready());
        if has_arrived { Poll::Ready(()) } else { Poll::Pending }
    }))
}
