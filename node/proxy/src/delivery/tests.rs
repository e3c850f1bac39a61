//! The results of responses that end in every way.

use graticule_node_base::outcome::RequestResult::{
    Broken, Cancelled, GrpcError, Rejected, Succeeded, TimedOut,
};
use graticule_node_state::testing::channel;
use http::HeaderMap;

use super::*;

const WAIT: Duration = Duration::from_secs(5);

/// Returns the delivery for an endpoint that is known to be quick.
fn of_quick_endpoint() -> Delivery {
    Delivery { overdue_after: Some(Duration::from_millis(500)), ..Delivery::default() }
}

fn begun(mut delivery: Delivery, media_type: &str, frames: &[PolledFrame]) -> Delivery {
    let mut response = Response::new(channel().1);
    response.headers_mut().insert("content-type", media_type);
    delivery.begin(&response);
    for frame in frames {
        delivery.observe(frame);
    }
    delivery
}

fn data() -> PolledFrame {
    Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(b"x")))))
}

fn trailers(status: u16) -> PolledFrame {
    Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::from_iter([(
        GRPC_STATUS.parse().unwrap(),
        status.into(),
    )])))))
}

fn error(error: impl Into<BodyError>) -> PolledFrame {
    Poll::Ready(Some(Err(error.into())))
}

#[tokio::test(start_paused = true)]
async fn backend_is_blamed_for_its_own_faults_only() {
    let cases = [
        ("text/html", vec![data(), Poll::Ready(None)], Succeeded),
        ("text/html", vec![data(), error("reset")], Broken),
        ("text/html", vec![data(), Poll::Pending], TimedOut),
        // The client has stopped reading.
        ("text/html", vec![data()], Succeeded),
        ("text/html", vec![data(), error(ReadError::CutOff)], Cancelled),
        ("text/event-stream", vec![Poll::Pending], Succeeded),
        ("application/grpc", vec![Poll::Pending], TimedOut),
        ("application/grpc", vec![data(), Poll::Pending], Succeeded),
        ("application/grpc", vec![data(), trailers(0)], Succeeded),
        ("application/grpc", vec![trailers(5)], Rejected),
        ("application/grpc", vec![data(), trailers(13)], GrpcError),
    ];
    for (media_type, frames, expected) in cases {
        let delivery = begun(of_quick_endpoint(), media_type, &frames);
        tokio::time::advance(WAIT).await;
        assert_eq!(delivery.result_of_backend(|| WAIT), expected, "{media_type} {frames:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn client_times_out_only_at_an_endpoint_that_is_known_to_be_quicker() {
    assert_eq!(of_quick_endpoint().result_of_backend(|| WAIT), TimedOut);
    assert_eq!(of_quick_endpoint().result_of_backend(|| Duration::from_millis(20)), Cancelled);
    assert_eq!(Delivery::default().result_of_backend(|| WAIT), Cancelled);
    let long_poll = begun(Delivery::default(), "application/json", &[Poll::Pending]);
    tokio::time::advance(WAIT).await;
    assert_eq!(long_poll.result_of_backend(|| WAIT), Cancelled);
}

#[tokio::test(start_paused = true)]
async fn backend_is_not_blamed_for_an_upload_that_pauses_or_fails() {
    let upload = Traffic::default();
    let uploading = || Delivery { upload: Some(upload.clone()), ..of_quick_endpoint() };
    upload.count_up(None);
    assert_eq!(uploading().result_of_backend(|| WAIT), Cancelled);
    upload.fail_upload();
    assert_eq!(begun(uploading(), "text/html", &[error("reset")]).result_of_backend(|| WAIT), Cancelled);
}

#[test]
fn grpc_error_at_the_deadline_of_the_client_is_judged_like_its_departure() {
    for (timeout, age_ms, expected) in [("2m", 2, Cancelled), ("5S", 2, GrpcError), ("5S", 5_000, TimedOut)] {
        let delivery = Delivery { deadline: read_grpc_timeout(timeout.as_bytes()), ..of_quick_endpoint() };
        let call = begun(delivery, "application/grpc", &[trailers(4)]);
        assert_eq!(call.result_of_backend(|| Duration::from_millis(age_ms)), expected, "{timeout} {age_ms}");
    }
    assert_eq!(["", "S", "5", "-1S"].map(|text| read_grpc_timeout(text.as_bytes())), [None; 4]);
}
