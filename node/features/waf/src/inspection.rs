//! The inspection of one request, which takes several messages to an engine if its body has many fields or is streamed.

use bytes::Bytes;
use graticule_node_base::waf_outcome::{Verdict, WafOutcome, WafResult};
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Waf;
use graticule_node_waf_core::protocol::{self, Reply};
use graticule_node_waf_core::{
    Batch, BodyType, Contents, GrpcFrames, JsonDivision, RequestCopy, Scores, Upload, explain, is_encoded,
    judge,
};
use tokio::task::yield_now;

/// Whatever has a message scored.
pub trait Scorer {
    fn score(&self, message: Bytes) -> impl Future<Output = Result<Reply, WafResult>>;
}

/// Its steps fail as soon as the request cannot pass any more, except that detection goes on after a high score.
pub struct Inspection<S> {
    scorer: S,
    waf: Waf,
    head: RequestCopy,
    scores: Scores,
}

impl<S: Scorer> Inspection<S> {
    pub fn new(scorer: S, waf: Waf, head: RequestCopy) -> Self {
        Self { scorer, waf, head, scores: Scores::default() }
    }

    /// Inspects a request whose body is at hand. Of a file, the beginning that decides its [`Contents`] is enough, and
    /// of a text, more than is inspected.
    pub async fn whole(
        &mut self,
        body_type: BodyType,
        headers: &Headers,
        body: Bytes,
    ) -> Result<(), WafResult> {
        if !self.waf.inspects_body {
            return self.head_only().await;
        }
        let is_too_large = body.len() > self.waf.inspected_bytes_max() as usize;
        if is_too_large && (self.waf.body_bytes_max.is_some() || body_type == BodyType::Other) {
            return Err(WafResult::TooLarge);
        }
        if !body.is_empty() && is_encoded(headers) {
            return Err(WafResult::Encoded);
        }
        match body_type {
            BodyType::Multipart if !body.is_empty() => {
                let mut upload = Upload::new(headers, &self.waf)?;
                upload.push(&body)?;
                upload.finish()?;
                return self.parts(&mut upload).await;
            }
            BodyType::Grpc if GrpcFrames::new(&self.waf).check(&body, true).is_ok() => {
                return self.head_only().await;
            }
            BodyType::File => match Contents::of(&body) {
                Contents::Text if body.len() <= Waf::DEFAULT.inspected_bytes_max() as usize => {
                    self.head.hide_body_type();
                    return self.add(&self.head.with_batch(Batch::of_text(&body)?)).await;
                }
                Contents::Text | Contents::Binary => return self.head_only().await,
                Contents::Fields => {}
            },
            BodyType::Multipart | BodyType::Grpc | BodyType::Other => {}
        }
        if is_too_large { Err(WafResult::TooLarge) } else { self.fields(body).await }
    }

    /// Inspects the request without its body.
    pub async fn head_only(&mut self) -> Result<(), WafResult> {
        self.head.hide_body_type();
        self.add(&self.head.clone()).await
    }

    /// Inspects the parts of an upload that are complete.
    pub async fn parts(&mut self, upload: &mut Upload) -> Result<(), WafResult> {
        while let Some(batch) = upload.take_batch()? {
            self.add(&self.head.with_batch(batch)).await?;
        }
        if self.scores.is_empty() { self.head_only().await } else { Ok(()) }
    }

    /// Returns the outcome after a step with this result.
    pub fn outcome(&self, result: Result<(), WafResult>) -> WafOutcome {
        match result {
            Ok(()) => judge(&self.waf, self.scores.total()),
            Err(result) => {
                WafOutcome { result, verdict: (!self.scores.is_empty()).then(|| self.scores.total()) }
            }
        }
    }

    async fn fields(&mut self, mut body: Bytes) -> Result<(), WafResult> {
        if let Some(mut skipping) = self.head.skipping(&body, &self.waf.skip_fields) {
            body = loop {
                if let Some(skipped) = skipping.step() {
                    break skipped;
                }
                yield_now().await;
            };
        }
        let mut pieces = if self.head.is_json() { divide(&body).await? } else { Vec::new() };
        if pieces.is_empty() {
            pieces.push(body);
        }
        for piece in pieces {
            let copy = self.head.with_body(piece);
            if copy.is_too_complex() {
                return Err(WafResult::Unreadable);
            }
            self.add(&copy).await?;
        }
        Ok(())
    }

    async fn add(&mut self, copy: &RequestCopy) -> Result<(), WafResult> {
        let verdict = self.verdict(copy).await?;
        self.scores.add(verdict);
        if self.scores.needs_head() {
            let mut head = self.head.clone();
            head.hide_body_type();
            let alone = self.verdict(&head).await?;
            self.scores.set_head(alone.score);
        }
        match self.outcome(Ok(())).result {
            WafResult::Blocked => Err(WafResult::Blocked),
            _ => Ok(()),
        }
    }

    async fn verdict(&self, copy: &RequestCopy) -> Result<Verdict, WafResult> {
        match self.scorer.score(protocol::encode(copy, &self.waf)).await? {
            Reply::Scored(verdict, details) => {
                Ok(Verdict { matches: explain(copy, details.reports), ..verdict })
            }
            Reply::Unreadable => Err(WafResult::Unreadable),
        }
    }
}

/// Returns nothing if an engine can read the text as it is.
async fn divide(text: &[u8]) -> Result<Vec<Bytes>, WafResult> {
    let Some(mut division) = JsonDivision::new(text) else { return Ok(Vec::new()) };
    loop {
        if let Some(pieces) = division.step()? {
            return Ok(pieces);
        }
        yield_now().await;
    }
}
