//! Remembers which requests of a tunnel may have reached a backend, so that the node can prove that the others have not.
//!
//! A request's id is its tunnel and the index of its stream. Like `GOAWAY` in HTTP/2, a watermark keeps only the highest index
//! that was forwarded. It counts only requests whose method is not idempotent. Sealing it refuses all that arrive later.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_mesh::framing::TunnelId;
use parking_lot::{Mutex, MutexGuard};
use quinn::{Connection, StreamId};

use super::shutdown_reason::ShutdownReason;

/// The watermarks of the request tunnels that all workers of this process have accepted. Requests never take its lock.
#[derive(Debug, Default)]
pub struct Watermarks(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    open: Vec<(Arc<Watermark>, Connection)>,
    /// The watermarks of the tunnels that have ended last, the oldest first.
    ended: VecDeque<Arc<Watermark>>,
}

#[derive(Debug)]
struct Watermark {
    id: Option<TunnelId>,
    /// The index after that of the highest forwarded stream, and the bit [`SEALED`].
    state: AtomicU64,
}

/// The watermark of a tunnel that is being served.
#[derive(Debug)]
pub struct OpenWatermark {
    watermark: Arc<Watermark>,
    all: Arc<Watermarks>,
}

impl Watermarks {
    /// Begins the watermark of a tunnel.
    pub fn open(self: &Arc<Self>, connection: &Connection) -> OpenWatermark {
        let watermark = Arc::new(Watermark { id: tunnel_id(connection), state: AtomicU64::new(0) });
        self.lock().open.push((Arc::clone(&watermark), connection.clone()));
        OpenWatermark { watermark, all: Arc::clone(self) }
    }

    /// Seals a tunnel, and returns the index from which its streams are unprocessed; `None` if the tunnel is unknown.
    pub fn seal(&self, id: TunnelId) -> Option<u64> {
        let entries = self.lock();
        let mut watermarks = entries.open.iter().map(|(watermark, _)| watermark).chain(&entries.ended);
        watermarks.find(|watermark| watermark.id == Some(id)).map(|watermark| watermark.seal())
    }

    /// Seals and closes all tunnels. Each edge is told which of its requests are unprocessed, because it cannot ask later.
    pub fn close_all(&self, reason: ShutdownReason) {
        for (watermark, connection) in &self.lock().open {
            reason.close_sealed(connection, watermark.seal());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }
}

impl Watermark {
    fn seal(&self) -> u64 {
        self.state.fetch_or(SEALED, Ordering::AcqRel) & !SEALED
    }
}

impl OpenWatermark {
    /// Records that the request on `stream` goes to a backend. Returns `false` if it must not, because the tunnel is sealed.
    #[inline]
    pub fn try_forward(&self, stream: StreamId) -> bool {
        // A sealed state is greater than every index, so it stays as it is.
        self.watermark.state.fetch_max(stream.index() + 1, Ordering::AcqRel) & SEALED == 0
    }
}

impl Drop for OpenWatermark {
    fn drop(&mut self) {
        let mut entries = self.all.lock();
        entries.open.retain(|(watermark, _)| !Arc::ptr_eq(watermark, &self.watermark));
        if entries.ended.len() == ENDED_TUNNELS_MAX {
            entries.ended.pop_front();
        }
        entries.ended.push_back(Arc::clone(&self.watermark));
    }
}

/// Returns the id of a connection, which is the same at both ends (RFC 8446, section 7.5); `None` before its handshake.
pub fn tunnel_id(connection: &Connection) -> Option<TunnelId> {
    let mut id = TunnelId(Default::default());
    connection.export_keying_material(&mut id.0, ID_LABEL, &[]).ok()?;
    Some(id)
}

const ID_LABEL: &[u8] = b"EXPORTER-graticule-tunnel-id";
/// Indexes of streams have 60 bits.
const SEALED: u64 = 1 << 63;
/// Edges ask within seconds. Forgetting a tunnel earlier is safe, because its requests then count as processed.
const ENDED_TUNNELS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use quinn::{Dir, Side};

    use super::*;
    use crate::testing::{pair, run};
    use crate::tunnel::congestion;

    fn stream(index: u64) -> StreamId {
        StreamId::new(Side::Client, Dir::Bi, index)
    }

    #[test]
    fn sealed_tunnel_forwards_nothing_and_always_gives_the_same_answer() {
        run(async {
            let pair = pair().await;
            let id = tunnel_id(&pair.edge.connection).unwrap();
            let watermarks = Arc::new(Watermarks::default());
            assert_eq!(watermarks.seal(id), None, "another process proves nothing");
            let watermark = watermarks.open(&pair.node.connection);
            assert!(watermark.try_forward(stream(4)) && watermark.try_forward(stream(2)));
            assert_eq!(watermarks.seal(id), Some(5));
            assert!(!watermark.try_forward(stream(5)) && !watermark.try_forward(stream(3)));
            drop(watermark);
            assert_eq!(watermarks.seal(id), Some(5));
        });
    }

    #[test]
    fn only_the_latest_ended_tunnels_are_remembered() {
        run(async {
            let [first, later] = [pair().await, pair().await];
            let id = tunnel_id(&first.edge.connection).unwrap();
            let watermarks = Arc::new(Watermarks::default());
            drop(watermarks.open(&first.node.connection));
            (1..ENDED_TUNNELS_MAX).for_each(|_| drop(watermarks.open(&later.node.connection)));
            assert_eq!(watermarks.seal(id), Some(0));
            drop(watermarks.open(&later.node.connection));
            assert_eq!(watermarks.seal(id), None);
        });
    }

    #[test]
    fn edge_is_told_although_a_download_fills_the_window() {
        run(async {
            let pair = pair().await;
            let watermarks = Arc::new(Watermarks::default());
            let _watermark = watermarks.open(&pair.node.connection);
            let (mut upload, _download) = pair.edge.connection.open_bi().await.unwrap();
            upload.write_all(b"request").await.unwrap();
            let (mut response, _request) = pair.node.connection.accept_bi().await.unwrap();
            let gauges = congestion::gauges(&pair.node.connection).unwrap();
            let sent = || pair.node.connection.stats().udp_tx.bytes;
            let full = sent() + gauges.window_bytes() / 2;
            assert!(response.write(&vec![0; 1 << 20]).await.unwrap() as u64 > gauges.window_bytes());
            while sent() < full {
                tokio::task::yield_now().await;
            }
            watermarks.close_all(ShutdownReason::Stopped);
            pair.edge.connection.closed().await;
            assert_eq!(ShutdownReason::unprocessed_from(&pair.edge.connection), Some(0));
        });
    }

    #[test]
    fn node_that_ends_tells_the_edge_what_is_unprocessed() {
        run(async {
            let pair = pair().await;
            let watermarks = Arc::new(Watermarks::default());
            let watermark = watermarks.open(&pair.node.connection);
            assert!(watermark.try_forward(stream(11)));
            watermarks.close_all(ShutdownReason::Left);
            assert!(!watermark.try_forward(stream(12)));
            let edge = &pair.edge.connection;
            edge.closed().await;
            assert_eq!(ShutdownReason::of(edge), Some(ShutdownReason::Left));
            assert_eq!(ShutdownReason::unprocessed_from(edge), Some(12));
        });
    }
}
