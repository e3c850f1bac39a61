//! Serves relayed requests that arrive through tunnels.

use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::{BodyError, Reason};
use graticule_node_http::headers::Headers;
use graticule_node_link::tunnel::{
    Backlog, FrameReader, FrameWriter, OpenWatermark, Reset, Session, StreamLimit, WatchedBody, Watermarks,
};
use graticule_node_mesh::framing::{
    BodyLength, ConnectionDecoder, RequestDecoder, RequestFrame, RequestHead, RequestProtocol,
    ResponseHeadRef, SealDecoder, StreamKind,
};
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::ticker::{Alarm, Ticker, Ticks};
use graticule_node_runtime::{pinned_in_place, task};
use http::StatusCode;
use http_body::{Body, Frame};
use quinn::{Connection, RecvStream, SendStream};

use super::connection::{ConnectionOffer, ConnectionReceiver};
use super::{TunnelBody, seal};
use crate::body::RequestBody;
use crate::informational::{
    InformationalChannel, InformationalReceiver, InformationalResponse, InformationalSender,
};
use crate::message::Response;
use crate::response_body::ResponseBody;
use crate::time_limit::within;

/// Serves relayed requests. Implemented by the part of the node that routes requests to backends.
pub trait RelayHandler: ConnectionReceiver {
    /// The result of [`RelayHandler::admit`], for [`RelayHandler::forward`].
    type Admission;

    /// Decides whether this node accepts a request from `edge`. Called before
    /// anything else is done with the request.
    fn admit(self: &Rc<Self>, head: &RequestHead, edge: &EdgeNode) -> Result<Self::Admission, Reason>;

    /// Returns the client that sent the request.
    fn client(&self, admission: &Self::Admission) -> ClientKey;

    /// Returns the watermarks of all tunnels that this process serves.
    fn watermarks(&self) -> &Arc<Watermarks>;

    /// Returns whether this node is about to close its tunnels.
    fn is_leaving(&self) -> bool;

    /// Sends an admitted request to a backend. The future is dropped if the edge cancels a request that is no write.
    fn forward(
        self: Rc<Self>,
        admission: Self::Admission,
        head: RequestHead,
        body: RequestBody,
        informational: Option<InformationalSender>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Reason>>;

    /// Returns whether it is a write to a primary, which stays in flight until its backend responds.
    fn is_write(&self, admission: &Self::Admission) -> bool;

    /// Returns whether informational responses of backends are passed on.
    fn passes_on_informational(&self, admission: &Self::Admission) -> bool;
}

/// The node at the other end of a tunnel.
#[derive(Debug)]
pub struct EdgeNode {
    pub address: IpAddr,
    /// The region in its certificate.
    pub region: Rc<RegionName>,
}

/// The state that the requests of one tunnel share.
struct ServedTunnel<S> {
    handler: Rc<S>,
    session: Rc<Session>,
    node: EdgeNode,
    watermark: OpenWatermark,
    /// Tracks the readers of request bodies.
    backlog: Backlog,
    /// Detects slow responses.
    ticker: Ticker,
}

/// Serves every request of one tunnel from `region` until its connection ends. `backlog` tracks the readers of their
/// bodies.
pub async fn serve_connection<S: RelayHandler>(
    connection: Connection,
    region: RegionName,
    handler: Rc<S>,
    backlog: Backlog,
) {
    let stream_limit = StreamLimit::default();
    let node = EdgeNode { address: connection.remote_address().ip(), region: Rc::new(region) };
    let ticker = Ticker::new(RESPONSE_TICK);
    let session = Session::start(connection.clone());
    let watermark = handler.watermarks().open(&connection);
    let edge = Rc::new(ServedTunnel { handler, session, node, watermark, backlog, ticker });
    while let Ok((sender, receiver)) = connection.accept_bi().await {
        let permit = stream_limit.take(&connection);
        // Boxed, because the runtime moves the future several times, and it has a few thousand bytes.
        let serving = pinned_in_place(|| serve(Rc::clone(&edge), sender, receiver));
        task::spawn_detached("relayed request", async move {
            if let Err(error) = serving.await {
                tracing::debug!(%error, "relayed request ended early");
            }
            drop(permit);
        });
    }
}

async fn serve<S: RelayHandler>(
    edge: Rc<ServedTunnel<S>>,
    sender: SendStream,
    receiver: RecvStream,
) -> Result<(), BodyError> {
    let handler = &edge.handler;
    let mut writer = FrameWriter::new(Rc::clone(&edge.session), sender, FrameWriter::buffer());
    let (head, reader) = within(HEAD_TIMEOUT, read_head(receiver)).await.ok_or(LATE_HEAD)??;
    let head = match head {
        Opening::Request(head) => head,
        Opening::Connection => return Box::pin(receive_connection(&edge, reader, writer)).await,
        Opening::Seal => return Box::pin(answer_seal(handler.watermarks(), reader, writer)).await,
    };
    let (admission, head, body) = match begin(&edge, &mut writer, head, reader).await? {
        Ok(admitted) => admitted,
        Err(reason) => return Ok(writer.refused(reason).await?),
    };
    let alarm = edge.ticker.alarm();
    alarm.set(Ticks::ONE);
    let mut slow = Some(alarm);
    let mut stopped = pin!(writer.stopped());
    let channel =
        handler.passes_on_informational(&admission).then(|| InformationalChannel::default().split());
    let (mut informational_receiver, informational) = channel.unzip();
    let tenant = head.tenant.clone();
    let is_write = handler.is_write(&admission);
    let mut forwarding = pin!(Rc::clone(handler).forward(admission, *head, body, informational));
    let response = loop {
        let written = tokio::select! {
            biased;
            head = next(&mut informational_receiver) => Some(writer.informational(head.status, &head.headers).await),
            response = &mut forwarding => break response,
            // Watched only during slow responses, which is cheaper and soon enough.
            () = &mut stopped, if slow.is_none() => None,
            () = due(slow.as_ref()) => {
                // The ticker runs only while there are alarms.
                slow = None;
                Some(writer.flush().await)
            }
        };
        if !matches!(written, Some(Ok(()))) {
            if is_write {
                drop(forwarding.await);
            }
            written.transpose()?;
            return Ok(());
        }
    };
    drop(slow);
    // Informational responses may have arrived together with the response.
    while let Some(head) = informational_receiver.as_mut().and_then(InformationalReceiver::take_next) {
        writer.informational(head.status, &head.headers).await?;
    }
    match response {
        Err(reason) => Ok(writer.refused(reason).await?),
        Ok(response) => {
            let (status, headers, mut body) = response.into_parts();
            tokio::select! {
                biased;
                sent = pass_on(writer, &tenant, status, &headers, &mut body) => sent?,
                () = &mut stopped => return Ok(()),
            }
            // Closing the tunnel would lose a response in transit, so the body, which counts as in
            // flight, is kept.
            if handler.is_leaving() {
                stopped.await;
            }
            Ok(())
        }
    }
}

/// Returns the next informational response. Never completes without `receiver`.
async fn next(receiver: &mut Option<InformationalReceiver>) -> Box<InformationalResponse> {
    match receiver {
        Some(receiver) => receiver.next().await,
        None => std::future::pending().await,
    }
}

async fn due(alarm: Option<&Alarm>) {
    match alarm {
        Some(alarm) => alarm.due().await,
        None => std::future::pending().await,
    }
}

/// The head is boxed, because it is moved several times.
type AdmittedRequest<A> = (A, Box<RequestHead>, RequestBody);

/// Sends `accepted`, or returns why the request is refused.
///
/// If the edge may repeat the request, `accepted` can leave together with the response. Otherwise it leaves
/// first, and the tunnel's watermark covers the request before a backend can have it.
async fn begin<S: RelayHandler>(
    edge: &ServedTunnel<S>,
    writer: &mut FrameWriter,
    head: Box<RequestHead>,
    reader: FrameReader<RequestProtocol>,
) -> Result<Result<AdmittedRequest<S::Admission>, Reason>, BodyError> {
    edge.session.received();
    let admission = match edge.handler.admit(&head, &edge.node) {
        Ok(admission) => admission,
        Err(reason) => return Ok(Err(reason)),
    };
    let is_idempotent = head.method.is_idempotent();
    if !is_idempotent && !edge.watermark.try_forward(writer.stream_id()) {
        return Ok(Err(Reason::TunnelLost));
    }
    if is_idempotent && !head.upgrade && head.body == BodyLength::None {
        writer.accepted_with_next();
    } else {
        writer.accepted().await?;
    }
    let length = if head.upgrade { BodyLength::Unknown } else { head.body };
    if length == BodyLength::None {
        return Ok(Ok((admission, head, RequestBody::default())));
    }
    let client = edge.handler.client(&admission);
    let reader =
        reader.watched_by(&edge.backlog, &edge.session, WatchedBody { client, length, is_response: false });
    let body = RequestBody::tunnel(Box::pin(TunnelBody::request(reader, length)), is_idempotent);
    Ok(Ok((admission, head, body)))
}

async fn receive_connection<S: RelayHandler>(
    edge: &ServedTunnel<S>,
    reader: FrameReader<RequestProtocol>,
    writer: FrameWriter,
) -> Result<(), BodyError> {
    let reader = reader.switch_to(ConnectionDecoder::of_opener());
    let reading =
        ConnectionOffer::read(reader, writer, &edge.session, &edge.backlog, Rc::clone(&edge.node.region));
    let (head, offer) = within(HEAD_TIMEOUT, reading).await.ok_or(LATE_HEAD)??;
    Rc::clone(&edge.handler).receive(&head, offer).await;
    Ok(())
}

async fn answer_seal(
    watermarks: &Watermarks,
    reader: FrameReader<RequestProtocol>,
    writer: FrameWriter,
) -> Result<(), BodyError> {
    let answering = seal::answer(watermarks, reader.switch_to(SealDecoder::default()), writer);
    within(HEAD_TIMEOUT, answering).await.ok_or(LATE_HEAD)?
}

/// What a stream carries.
enum Opening {
    Request(Box<RequestHead>),
    Connection,
    Seal,
}

/// Reads the kind of a stream, and the head if it is a request.
async fn read_head(receiver: RecvStream) -> Result<(Opening, FrameReader<RequestProtocol>), BodyError> {
    let (kind, mut reader) = FrameReader::begin(receiver, RequestDecoder::new()).await?;
    match kind {
        StreamKind::Request => {}
        StreamKind::Connection => return Ok((Opening::Connection, reader)),
        StreamKind::Seal => return Ok((Opening::Seal, reader)),
        _ => return Err(format!("a stream of kind {kind:?} cannot be served by a worker").into()),
    }
    match reader.next().await? {
        Some(RequestFrame::Head(head)) => Ok((Opening::Request(Box::new(head)), reader)),
        _ => Err("the stream ended before its head".into()),
    }
}

/// Sends a response. The part of its body that is already available leaves together with its head.
async fn pass_on(
    mut writer: FrameWriter,
    tenant: &TenantId,
    status: StatusCode,
    headers: &Headers,
    body: &mut ResponseBody,
) -> Result<(), BodyError> {
    let is_upgrade = status == StatusCode::SWITCHING_PROTOCOLS;
    let length = if is_upgrade || body.is_end_stream() {
        BodyLength::None
    } else {
        body.size_hint().exact().map_or(BodyLength::Unknown, BodyLength::Known)
    };
    let head = ResponseHeadRef { status, headers, body: length };
    if let Err(error) = writer.head(head) {
        tracing::warn!(%error, "backend response cannot be encoded for the tunnel");
        return Ok(writer.refused(Reason::BackendFailed).await?);
    }
    if is_upgrade {
        writer.set_length(BodyLength::Unknown);
    }
    loop {
        let Some(frame) = writer.next_frame(body).await? else { break };
        match frame.map(Frame::into_data) {
            Err(error) => {
                tracing::debug!(%error, "backend response ended early");
                writer.reset(Reset::UpstreamFailed);
                return Ok(());
            }
            Ok(Ok(chunk)) => writer.data(tenant, chunk).await?,
            Ok(Err(frame)) => {
                if let Ok(trailers) = frame.into_trailers() {
                    writer.trailers(&trailers);
                }
            }
        }
    }
    Ok(writer.finish().await?)
}

const LATE_HEAD: &str = "a stream was opened, but no head arrived in time";
/// How long a peer may take to send a request's head after it has opened the stream.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// A response that takes longer than this is slow, so `accepted` is sent before it. Edges suspect nodes
/// that send nothing for 150 ms.
const RESPONSE_TICK: Duration = Duration::from_millis(5);
