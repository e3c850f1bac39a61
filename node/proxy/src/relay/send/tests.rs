//! Tests of requests through a real tunnel, sent by `send` and served by `serve_connection`.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use graticule_node_atomics::RetryBudget;
use graticule_node_base::BodyError;
use graticule_node_http::headers::Headers;
use graticule_node_link::testing::{Pair, backlog, eventually, fields, pair, run};
use graticule_node_link::tunnel::{Backlog, Watermarks};
use graticule_node_mesh::framing::{BodyLength, RequestHead};
use graticule_node_policy::policy::ClientCountry;
use graticule_node_routing::retry::{Attempt, Reach, Retries, Step, Target};
use graticule_node_state::testing::{Endless, channel, collect, frames, target};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method, Response};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, Full};

use super::*;
use crate::informational::InformationalSender;
use crate::message::as_http;
use crate::relay::{RelayHandler, serve_connection};
use crate::response_body::ResponseBody;

type Answer = Result<Response<ResponseBody>, Reason>;
type Forward = Box<dyn Fn(RequestHead, RequestBody) -> Pin<Box<dyn Future<Output = Answer>>>>;

/// Reads the whole body of a request.
async fn read(body: &RequestBody) -> Result<(Vec<u8>, Option<HeaderMap>), BodyError> {
    match body.reader(ReplayRetention::Nothing) {
        Some(mut reader) => collect(&mut reader).await,
        None => Ok((Vec::new(), None)),
    }
}

/// A serving node whose behaviour a test defines.
struct Script {
    admit: Result<(), Reason>,
    forward: Forward,
    forwarding: Cell<usize>,
    watermarks: Arc<Watermarks>,
}

/// Counts a request that is being forwarded.
struct Forwarding<'a>(&'a Cell<usize>);

impl Drop for Forwarding<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl crate::relay::ConnectionReceiver for Script {}

impl RelayHandler for Script {
    type Admission = ();

    fn admit(self: &Rc<Self>, _head: &RequestHead, _edge: &crate::relay::EdgeNode) -> Result<(), Reason> {
        self.admit
    }

    fn client(&self, (): &()) -> ClientKey {
        ClientKey::of(std::net::Ipv4Addr::LOCALHOST.into())
    }

    fn watermarks(&self) -> &Arc<Watermarks> {
        &self.watermarks
    }

    fn is_leaving(&self) -> bool {
        false
    }

    fn is_write(&self, (): &()) -> bool {
        false
    }

    fn passes_on_informational(&self, (): &()) -> bool {
        true
    }

    async fn forward(
        self: Rc<Self>,
        (): (),
        head: RequestHead,
        body: RequestBody,
        _heard: Option<InformationalSender>,
    ) -> Result<crate::message::Response<ResponseBody>, Reason> {
        self.forwarding.set(self.forwarding.get() + 1);
        let _forwarding = Forwarding(&self.forwarding);
        let (parts, body) = (self.forward)(head, body).await?.into_parts();
        Ok(crate::message::Response::from_parts(parts.status, Headers::from(&parts.headers), body))
    }
}

fn script<F: Future<Output = Answer> + 'static>(
    forward: impl Fn(RequestHead, RequestBody) -> F + 'static,
) -> Rc<Script> {
    let forward: Forward = Box::new(move |head, body| Box::pin(forward(head, body)));
    Rc::new(Script { admit: Ok(()), forward, forwarding: Cell::new(0), watermarks: Arc::default() })
}

/// An edge with a tunnel to a node that runs a script, or does not respond.
struct Edge {
    pair: Pair,
    tunnel: Rc<Tunnel>,
    suspected: Cell<usize>,
    may_leave: bool,
    works_once: bool,
    is_unanswered: Cell<bool>,
    _serving: Option<Task>,
}

impl Edge {
    async fn of(server: Option<Rc<Script>>) -> Self {
        Self::with(server, [(); 2].map(|()| backlog())).await
    }

    /// Creates an edge with these backlogs of the edge and of the node.
    async fn with(server: Option<Rc<Script>>, [backlog, at_node]: [Backlog; 2]) -> Self {
        let pair = pair().await;
        let node = target(0, "node-1", "eu", pair.node.endpoint.local_addr().unwrap());
        let tunnel = Rc::new(Tunnel::new(node, backlog));
        tunnel.set_connection(Some(pair.edge.connection.clone()));
        let connection = pair.node.connection.clone();
        let serving = server.map(|server| {
            task::spawn("serving", serve_connection(connection, "us".parse().unwrap(), server, at_node))
        });
        Self {
            pair,
            tunnel,
            suspected: Cell::new(0),
            may_leave: true,
            works_once: false,
            is_unanswered: Cell::new(false),
            _serving: serving,
        }
    }

    async fn send(
        &self,
        method: &Method,
        upload: &RequestBody,
    ) -> Result<Response<Box<TunnelBody>>, Failure> {
        self.send_with(method, upload, &fields(&[("x-a", "1")])).await
    }

    async fn send_with(
        &self,
        method: &Method,
        upload: &RequestBody,
        headers: &HeaderMap,
    ) -> Result<Response<Box<TunnelBody>>, Failure> {
        let headers = &Headers::from(headers);
        let tenant = "acme".parse().unwrap();
        let authority = Authority::from_static("acme.example:81");
        let target = PathAndQuery::from_static("/public//x?q=%41");
        let length = || upload.length().map_or(BodyLength::Unknown, BodyLength::Known);
        let head = RequestHeadRef {
            tenant: &tenant,
            tenant_version: 1,
            fleet_version: 1,
            client: ClientCountry::Unknown,
            method,
            authority: &authority,
            target: &target,
            headers,
            body: if upload.is_empty() { BodyLength::None } else { length() },
            upgrade: false,
            upgrade_body: &Bytes::new(),
        };
        let request = TunnelRequest {
            head,
            body: upload,
            may_leave: || self.may_leave,
            works_once: self.works_once,
            is_unanswered: &self.is_unanswered,
            open_timeout: OPEN_TIMEOUT,
            client: ClientKey::of(std::net::Ipv4Addr::LOCALHOST.into()),
            informational: None,
            cookies: None,
        };
        let suspect = |_| self.suspected.set(self.suspected.get() + 1);
        send(&World::system(), &self.tunnel, request, suspect).await.map(as_http)
    }
}

fn upload(body: impl Body<Data = Bytes, Error = io::Error> + Send + 'static) -> RequestBody {
    RequestBody::test(body, true)
}

fn of_bytes(bytes: usize) -> RequestBody {
    let full = Full::new(Bytes::from(vec![b'u'; bytes]));
    RequestBody::test(full, true)
}

fn nothing() -> RequestBody {
    RequestBody::default()
}

#[expect(clippy::unnecessary_wraps, reason = "the other frames of a body may be errors")]
fn chunk(bytes: usize) -> Result<Frame<Bytes>, io::Error> {
    Ok(Frame::data(Bytes::from(vec![b'u'; bytes])))
}

/// Returns whether a request that can be repeated is sent to another node after this failure.
fn is_sent_elsewhere(failure: Failure) -> bool {
    let attempt = Attempt { target: Target::Node, outcome: Err(failure), replay: Replay::Always };
    let budget = RetryBudget::new();
    Retries::default().handle_outcome(&attempt, Some(&budget), |_, _| Some(())) != Step::Stop
}

#[test]
fn head_is_relayed_unchanged() {
    run(async {
        let seen = Rc::new(RefCell::new(None));
        let seen_there = Rc::clone(&seen);
        let edge = Edge::of(Some(script(move |head, _| {
            seen_there.replace(Some(head));
            async {
                Ok(Response::builder()
                    .status(418)
                    .header("x-b", "2")
                    .body(ResponseBody::own("tea".into()))
                    .unwrap())
            }
        })))
        .await;
        let mut answer = edge.send(&Method::PUT, &nothing()).await.unwrap();
        assert_eq!(answer.status(), 418);
        assert_eq!(answer.headers(), &fields(&[("x-b", "2")]));
        assert_eq!(collect(answer.body_mut()).await.unwrap().0, b"tea");
        let head = seen.take().unwrap();
        assert_eq!((head.method, head.target.as_str()), (Method::PUT, "/public//x?q=%41"));
        assert_eq!((head.tenant.as_str(), head.authority.as_str()), ("acme", "acme.example:81"));
        assert_eq!(
            (head.client, HeaderMap::from(&head.headers)),
            (ClientCountry::Unknown, fields(&[("x-a", "1")]))
        );
        assert_eq!(head.body, BodyLength::None);
        assert_eq!(edge.suspected.get(), 0);
    });
}

#[test]
fn bodies_and_trailers_of_every_size_are_relayed_in_both_directions() {
    run(async {
        let edge = Edge::of(Some(script(|_, body| async move {
            let (data, trailers) = read(&body).await.map_err(|_| Reason::BackendFailed)?;
            let mut parts = vec![Ok(Frame::data(Bytes::from(data)))];
            parts.extend(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
            Ok(Response::new(ResponseBody::test(frames(parts))))
        })))
        .await;
        for size in [1, 2_048, 2_049, 70_000, 3_000_000] {
            let sum = Ok(Frame::trailers(fields(&[("x-sum", "9")])));
            let body = upload(frames(vec![chunk(size), chunk(1), sum]));
            let mut answer = edge.send(&Method::POST, &body).await.unwrap();
            let (data, trailers) = collect(answer.body_mut()).await.unwrap();
            assert_eq!((data.len(), trailers), (size + 1, Some(fields(&[("x-sum", "9")]))));
            assert!(data.iter().all(|byte| *byte == b'u'));

            let mut answer = edge.send(&Method::POST, &of_bytes(size)).await.unwrap();
            assert_eq!(collect(answer.body_mut()).await.unwrap(), (vec![b'u'; size], None));
        }
        drop(nothing());
        eventually("no request is in flight", || edge.tunnel.in_flight() == 0).await;
    });
}

#[test]
fn short_response_ends_with_its_data_unless_trailers_follow() {
    run(async {
        let edge = Edge::of(Some(script(|head, _| async move {
            let trailers = (head.method == Method::PUT).then(|| Ok(fields(&[("x-sum", "9")])));
            let body = Full::new(Bytes::from("tea")).with_trailers(std::future::ready(trailers));
            Ok(Response::new(ResponseBody::test(body)))
        })))
        .await;
        for (method, trailers) in [(Method::GET, None), (Method::PUT, Some(fields(&[("x-sum", "9")])))] {
            let mut body = edge.send(&method, &nothing()).await.unwrap().into_body();
            assert_eq!(body.size_hint().exact(), Some(3));
            assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "tea");
            assert_eq!(body.is_end_stream(), trailers.is_none());
            assert_eq!(collect(&mut body).await.unwrap(), (Vec::new(), trailers));
        }
    });
}

#[test]
fn known_lengths_of_bodies_are_relayed() {
    run(async {
        let edge = Edge::of(Some(script(|head, body| async move {
            let said = match head.body {
                BodyLength::None => "none".to_owned(),
                BodyLength::Known(length) => format!("{length} {:?}", body.length()),
                BodyLength::Unknown => format!("unknown {:?}", body.length()),
            };
            Ok(Response::new(ResponseBody::own(said.into())))
        })))
        .await;
        let unknown = upload(frames(vec![chunk(3)]));
        for (upload, said) in [(nothing(), "none"), (of_bytes(5), "5 Some(5)"), (unknown, "unknown None")] {
            let mut answer = edge.send(&Method::PUT, &upload).await.unwrap();
            assert_eq!(answer.body().size_hint().exact(), Some(said.len() as u64));
            assert_eq!(collect(answer.body_mut()).await.unwrap().0, said.as_bytes());
        }
    });
}

#[test]
fn response_to_head_keeps_its_content_length() {
    run(async {
        let edge = Edge::of(Some(script(|_, _| async {
            let empty = ResponseBody::own(Bytes::new());
            Ok(Response::builder().header("content-length", "512").body(empty).unwrap())
        })))
        .await;
        let mut answer = edge.send(&Method::HEAD, &nothing()).await.unwrap();
        assert_eq!(answer.headers()["content-length"], "512");
        assert_eq!(collect(answer.body_mut()).await.unwrap(), (Vec::new(), None));
    });
}

#[test]
fn client_disconnect_stops_the_serving_node() {
    run(async {
        let server = script(|_, _| std::future::pending());
        let edge = Edge::of(Some(Rc::clone(&server))).await;
        for upload in [nothing(), of_bytes(10), upload(channel().1)] {
            {
                let sending = edge.send(&Method::POST, &upload);
                tokio::select! {
                    _ = sending => panic!("there is no response"),
                    () = eventually("the request is forwarded", || server.forwarding.get() == 1) => {}
                }
            }
            eventually("forwarding ends", || server.forwarding.get() == 0).await;
            assert_eq!(edge.tunnel.in_flight(), 0);
        }
    });
}

/// An endless body that records when it is dropped.
struct Watched(Endless, Arc<Mutex<bool>>);

impl Body for Watched {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        Pin::new(&mut self.0).poll_frame(cx)
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        *self.1.lock().unwrap() = true;
    }
}

#[test]
fn slow_reader_pauses_the_backend_and_disconnect_drops_the_response() {
    run(async {
        let polled = Arc::new(Mutex::new(0));
        let dropped = Arc::new(Mutex::new(false));
        let polls = Arc::clone(&polled);
        let drops = Arc::clone(&dropped);
        let edge = Edge::of(Some(script(move |_, _| {
            let body = Watched(Endless(Arc::clone(&polls)), Arc::clone(&drops));
            async move { Ok(Response::new(ResponseBody::test(body))) }
        })))
        .await;
        let mut answer = edge.send(&Method::GET, &nothing()).await.unwrap();
        assert_eq!(answer.body_mut().frame().await.unwrap().unwrap().into_data().unwrap()[0], 7);
        let stopped = until_still(&polled).await;
        assert!(stopped * 16 * 1024 < 4 * 1024 * 1024, "{stopped} unread chunks");
        for _ in 0..4 * stopped {
            answer.body_mut().frame().await.unwrap().unwrap();
        }
        assert!(until_still(&polled).await > stopped, "it goes on with its reader");
        assert!(!*dropped.lock().unwrap());
        drop(answer);
        eventually("the backend's response is dropped", || *dropped.lock().unwrap()).await;
    });
}

/// Waits until the count has not changed for 200 ms, and returns it.
async fn until_still(count: &Mutex<usize>) -> usize {
    loop {
        let before = *count.lock().unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
        if *count.lock().unwrap() == before {
            return before;
        }
    }
}

#[test]
fn backend_that_stops_reading_pauses_the_client() {
    run(async {
        let edge = Edge::of(Some(script(|_, body| async move {
            std::future::pending::<()>().await;
            drop(body);
            Err(Reason::BackendFailed)
        })))
        .await;
        let polled = Arc::new(Mutex::new(0));
        let upload = upload(Endless(Arc::clone(&polled)));
        let sending = edge.send(&Method::PUT, &upload);
        tokio::select! {
            _ = sending => panic!("there is no response"),
            stopped = until_still(&polled) => {
                assert!(stopped > 4, "the window is used");
                assert!(stopped * 16 * 1024 < 4 * 1024 * 1024, "{stopped} unread chunks");
            }
        }
        assert!(!upload.is_whole());
    });
}

#[test]
fn early_response_ends_the_upload() {
    run(async {
        let edge = Edge::of(Some(script(|_, body| async move {
            body.reader(ReplayRetention::Nothing).unwrap().frame().await.unwrap().unwrap();
            Ok(Response::builder().status(413).body(ResponseBody::own("too much".into())).unwrap())
        })))
        .await;
        let polled = Arc::new(Mutex::new(0));
        let upload = upload(Endless(Arc::clone(&polled)));
        let mut answer = edge.send(&Method::POST, &upload).await.unwrap();
        assert_eq!(answer.status(), 413);
        assert_eq!(collect(answer.body_mut()).await.unwrap().0, b"too much");
        drop(answer);
        let sent = until_still(&polled).await;
        assert!(sent * 16 * 1024 < 4 * 1024 * 1024, "{sent} pieces after the answer");
        assert_eq!(edge.tunnel.in_flight(), 0);
    });
}

#[test]
fn truncated_response_is_an_error() {
    run(async {
        let edge = Edge::of(Some(script(|_, _| async {
            let broken = frames(vec![chunk(5_000), Err(io::ErrorKind::ConnectionReset.into())]);
            Ok(Response::new(ResponseBody::test(broken)))
        })))
        .await;
        // The reset can overtake the head and even `accepted`, but the request still counts as sent.
        match edge.send(&Method::POST, &nothing()).await {
            Err(failure) => assert_eq!(failure, Failure::sent(Reason::BackendFailed)),
            Ok(mut answer) => {
                collect(answer.body_mut()).await.unwrap_err();
                assert!(answer.body_mut().frame().await.is_none(), "after the error there is nothing");
            }
        }
    });
}

#[test]
fn lost_tunnel_truncates_the_response() {
    run(async {
        let (sender, body) = channel();
        let body = Cell::new(Some(body));
        let edge = Edge::of(Some(script(move |_, _| {
            let body = body.take().unwrap();
            async move { Ok(Response::new(ResponseBody::test(body))) }
        })))
        .await;
        sender.send(chunk(3)).await.unwrap();
        let mut answer = edge.send(&Method::GET, &nothing()).await.unwrap();
        answer.body_mut().frame().await.unwrap().unwrap();
        edge.pair.node.connection.close(0u32.into(), b"bye");
        answer.body_mut().frame().await.unwrap().unwrap_err();
    });
}

#[test]
fn truncated_request_body_is_an_error_at_the_serving_node() {
    run(async {
        let broken = Rc::new(RefCell::new(Vec::new()));
        let broken_there = Rc::clone(&broken);
        let server = script(move |_, body| {
            let broken = Rc::clone(&broken_there);
            async move {
                let collected = read(&body).await;
                broken.borrow_mut().push(collected.is_err());
                Err(Reason::BadRequest)
            }
        });
        let forwarding = Rc::clone(&server);
        let edge = Edge::of(Some(server)).await;
        let (sender, body) = channel();
        let upload = upload(body);
        let breaking = async {
            sender.send(chunk(5_000)).await.unwrap();
            eventually("the request is forwarded", || forwarding.forwarding.get() == 1).await;
            sender.send(Err(io::ErrorKind::ConnectionReset.into())).await.unwrap();
        };
        let (failure, ()) = tokio::join!(edge.send(&Method::PUT, &upload), breaking);
        let failure = failure.unwrap_err();
        assert_eq!(failure, Failure::sent(Reason::BadRequest));
        assert!(!is_sent_elsewhere(failure));
        assert!(!upload.is_whole());
        assert_eq!(*broken.borrow(), [true]);

        let early = upload_of_error();
        let failure = edge.send(&Method::PUT, &early).await.unwrap_err();
        assert!(matches!(failure.reach, Reach::NotSent | Reach::Sent));
        assert!(!early.is_whole(), "nor is it sent elsewhere");
        assert!(broken.borrow().iter().all(|broken| *broken));
    });
}

/// A body that fails at once: its stream may be reset before its head is read.
fn upload_of_error() -> RequestBody {
    upload(frames(vec![chunk(5_000), Err(io::ErrorKind::ConnectionReset.into())]))
}

#[test]
fn stream_of_another_kind_is_reset() {
    run(async {
        let edge = Edge::of(Some(script(|_, _| async { panic!("nothing is forwarded") }))).await;
        for opening in [&StreamKind::Exceptions.preface()[..], b"GET / HTTP/1.1\r\n\r\n", b""] {
            let (mut sender, mut receiver) = edge.pair.edge.connection.open_bi().await.unwrap();
            sender.write_all(opening).await.unwrap();
            sender.finish().unwrap();
            assert!(receiver.read_to_end(16).await.is_err(), "{opening:?} is reset");
        }
    });
}

mod acceptance;
mod at_most_once;
mod credit;
mod slow_readers;

const OPEN_TIMEOUT: Duration = Duration::from_millis(500);

#[tokio::test(flavor = "local")]
async fn forwarded_connections_leave_half_of_the_streams_to_requests() {
    let edge = Edge::of(None).await;
    let mut connections: Vec<_> = (0..8_192).map_while(|_| edge.tunnel.enter_connection()).collect();
    assert_eq!((connections.len(), edge.tunnel.in_flight()), (4_096, 0));
    connections.pop();
    assert!(edge.tunnel.enter_connection().is_some());
}
