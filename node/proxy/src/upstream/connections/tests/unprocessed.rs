//! Tests that requests are sent again, whatever their method, if an HTTP/2 backend reports that it has
//! not processed them.

use std::cell::RefCell;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

/// How the backend treats a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reply {
    /// Reads the whole request and sends a complete response.
    Complete,
    /// Sends a GOAWAY that declares the previous stream as the last one processed.
    GoAway,
    /// Sends a GOAWAY that declares this stream as possibly processed, and closes the connection.
    GoAwayAfter,
    Refuse,
    /// Responds without ending the stream, and resets it with `NO_ERROR`.
    BreakOff,
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

async fn read(connection: &mut DuplexStream) -> Option<Frame> {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.ok()?;
    let [high, middle, low, kind, flags, stream @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
    connection.read_exact(&mut payload).await.ok()?;
    Some(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
}

async fn write(connection: &mut DuplexStream, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    // The peer may have closed the connection.
    let _ = connection.write_all(&frame).await;
}

/// Starts a backend that treats each stream as `reply` decides by the stream's number on its connection,
/// from 0. Also returns the lengths of the bodies that it has read.
fn backend(net: &MemoryNet, reply: fn(u32) -> Reply) -> (SocketAddr, Rc<RefCell<Vec<usize>>>, task::Task) {
    let (address, mut incoming) = net.listen_in_memory();
    let bodies = Rc::<RefCell<Vec<usize>>>::default();
    let read = Rc::clone(&bodies);
    let serving = task::spawn("backend", async move {
        while let Some(connection) = incoming.recv().await {
            task::spawn_detached("served", serve(connection, reply, Rc::clone(&read)));
        }
    });
    (address, bodies, serving)
}

async fn serve(mut connection: DuplexStream, reply: fn(u32) -> Reply, bodies: Rc<RefCell<Vec<usize>>>) {
    connection.read_exact(&mut [0; 24]).await.unwrap();
    write(&mut connection, SETTINGS, 0, 0, &[]).await;
    let mut bytes = 0;
    // A further GOAWAY must not raise this (RFC 9113, section 6.8).
    let mut last_processed = None;
    while let Some(Frame { kind, flags, stream, payload }) = read(&mut connection).await {
        let here = reply(stream / 2);
        match (kind, here) {
            (SETTINGS, _) if flags == 0 => write(&mut connection, SETTINGS, 1, 0, &[]).await,
            (HEADERS, Reply::Refuse) => write(&mut connection, RESET, 0, stream, &7_u32.to_be_bytes()).await,
            (HEADERS, Reply::GoAway | Reply::GoAwayAfter) => {
                let last = if here == Reply::GoAway { stream.saturating_sub(2) } else { stream };
                let last = *last_processed.get_or_insert(last);
                write(&mut connection, GOAWAY, 0, 0, &[last.to_be_bytes(), [0; 4]].concat()).await;
                if here == Reply::GoAwayAfter {
                    return;
                }
            }
            (HEADERS, Reply::BreakOff) => {
                write(&mut connection, HEADERS, END_HEADERS, stream, b"\x88").await;
                write(&mut connection, DATA, 0, stream, b"half").await;
                write(&mut connection, RESET, 0, stream, &[0; 4]).await;
            }
            (DATA, Reply::Complete) if !payload.is_empty() => {
                bytes += payload.len();
                for stream in [0, stream] {
                    let more = (payload.len() as u32).to_be_bytes();
                    write(&mut connection, WINDOW_UPDATE, 0, stream, &more).await;
                }
            }
            _ => {}
        }
        if matches!(kind, HEADERS | DATA) && flags & END_STREAM != 0 && here == Reply::Complete {
            bodies.borrow_mut().push(std::mem::take(&mut bytes));
            // `:status: 200`, by its index in the static table.
            write(&mut connection, HEADERS, END_HEADERS | END_STREAM, stream, b"\x88").await;
        }
    }
}

/// Sends a POST with a body of this length. Returns the outcome, and the number of retries taken from
/// the budget.
async fn sent(
    connections: &Connections,
    address: SocketAddr,
    bytes: usize,
    pool: &Pool,
) -> (Result<StatusCode, Reason>, u64) {
    let one = OnePool::new(&[address], pool);
    let sent = send_to(connections, &one, 0, post(full(vec![7; bytes]))).await;
    (sent.map(|response| response.status()).map_err(|failure| failure.reason), one.budget.taken())
}

const OK: (Result<StatusCode, Reason>, u64) = (Ok(StatusCode::OK), 0);

#[tokio::test(flavor = "local", start_paused = true)]
async fn goaway_loses_no_request() {
    let net = Arc::new(MemoryNet::default());
    let reply = |stream| if stream < 3 { Reply::Complete } else { Reply::GoAway };
    let (address, bodies, _serving) = backend(&net, reply);
    let connections = Connections::new(&net.world(), links());
    // The last body is longer than what servers accept on a stream before they process the request.
    let lengths = [0, 1, 1_000, REPLAY_BYTES_MAX, REPLAY_BYTES_MAX + 1, 1_000_000];
    let once = Pool { retry: RetryRule { retries_max: 0, ..RetryRule::default() }, ..pool_of_http2() };
    for bytes in lengths.into_iter().cycle().take(30) {
        assert_eq!(sent(&connections, address, bytes, &once).await, OK, "{bytes}");
        assert_eq!(bodies.borrow_mut().pop(), Some(bytes));
    }
    assert_eq!(net.attempts.lock().unwrap().len(), 10);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn concurrent_unprocessed_requests_are_all_sent_again() {
    let net = Arc::new(MemoryNet::default());
    let reply = |stream| if stream < 30 { Reply::Complete } else { Reply::GoAway };
    let (address, bodies, _serving) = backend(&net, reply);
    let connections = Rc::new(Connections::new(&net.world(), links()));
    let sending: Vec<_> = (0..90)
        .map(|_| {
            let connections = Rc::clone(&connections);
            tokio::task::spawn_local(async move { sent(&connections, address, 10, &pool_of_http2()).await })
        })
        .collect();
    for sending in sending {
        assert_eq!(sending.await.unwrap(), OK);
    }
    assert_eq!(*bodies.borrow(), [10; 90]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn refused_stream_is_retried_on_another_connection() {
    let net = Arc::new(MemoryNet::default());
    let reply = |stream| if stream == 0 { Reply::Complete } else { Reply::Refuse };
    let (address, _, _serving) = backend(&net, reply);
    let connections = Connections::new(&net.world(), links());
    for _ in 0..5 {
        assert_eq!(sent(&connections, address, 100, &pool_of_http2()).await, OK);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn refused_streams_are_retried_a_few_times_without_using_retry_budget() {
    let net = Arc::new(MemoryNet::default());
    let (address, _, _serving) = backend(&net, |_| Reply::Refuse);
    let connections = Connections::new(&net.world(), links());
    assert_eq!(sent(&connections, address, 1, &pool_of_http2()).await, (Err(Reason::BackendUnreachable), 0));
    assert_eq!(net.attempts.lock().unwrap().len(), 5);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn possibly_processed_request_is_not_sent_again() {
    let net = Arc::new(MemoryNet::default());
    let (address, _, _serving) = backend(&net, |_| Reply::GoAwayAfter);
    let connections = Connections::new(&net.world(), links());
    assert_eq!(sent(&connections, address, 1, &pool_of_http2()).await, (Err(Reason::BackendFailed), 0));
    assert_eq!(net.attempts.lock().unwrap().len(), 1);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_reset_with_no_error_is_incomplete() {
    let net = Arc::new(MemoryNet::default());
    let (address, _, _serving) = backend(&net, |_| Reply::BreakOff);
    let connections = Connections::new(&net.world(), links());
    let response = send(&connections, &[address], &pool_of_http2(), 0, get()).await.unwrap();
    assert!(response.into_body().collect().await.is_err());
}
