//! Reports in a stream: each follows its length, in four bytes.

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_routing::budget::Report;
use quinn::{ReadExactError, RecvStream};

pub(super) fn encode(report: &Report) -> Bytes {
    let bytes = report.encode();
    [&(bytes.len() as u32).to_be_bytes(), bytes.as_slice()].concat().into()
}

/// Returns the next report, or `None` at the end of the stream.
pub(super) async fn read(stream: &mut RecvStream) -> Result<Option<Report>, BodyError> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length).await {
        Err(ReadExactError::FinishedEarly(0)) => return Ok(None),
        result => result?,
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > Report::BYTES_MAX {
        return Err(format!("a report of more than {} bytes", Report::BYTES_MAX).into());
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    if length > SMALL_BYTES_MAX {
        // Reading never yields while there is data, and several large reports would delay probes.
        tokio::task::yield_now().await;
    }
    Ok(Some(Report::decode(&bytes)?))
}

const SMALL_BYTES_MAX: usize = 512;
