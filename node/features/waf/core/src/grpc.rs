//! Checks that a body consists of gRPC messages: each is a flag of 0 or 1, a length of four bytes, and that many bytes.

use graticule_node_base::waf_outcome::WafResult;
use graticule_node_policy::policy::Waf;

/// The position within a stream of messages.
#[derive(Debug)]
pub struct GrpcFrames {
    /// The bytes of the next prefix that have arrived.
    prefix_bytes: usize,
    length: u32,
    /// What is missing of the current message.
    left_bytes: usize,
    message_bytes_max: u32,
}

impl GrpcFrames {
    pub const PREFIX_BYTES: usize = 5;

    pub fn new(waf: &Waf) -> Self {
        Self {
            prefix_bytes: 0,
            length: 0,
            left_bytes: 0,
            message_bytes_max: waf.body_bytes_max.unwrap_or(u32::MAX),
        }
    }

    /// Checks the next bytes. If they are the last, they must end a message.
    pub fn check(&mut self, mut bytes: &[u8], is_last: bool) -> Result<(), WafResult> {
        loop {
            let skipped = self.left_bytes.min(bytes.len());
            self.left_bytes -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else { break };
            bytes = rest;
            match self.prefix_bytes {
                0 if byte > 1 => return Err(WafResult::Unreadable),
                0 => self.length = 0,
                _ => self.length = self.length << 8 | u32::from(byte),
            }
            self.prefix_bytes = (self.prefix_bytes + 1) % Self::PREFIX_BYTES;
            if self.prefix_bytes == 0 {
                if self.length > self.message_bytes_max {
                    return Err(WafResult::TooLarge);
                }
                self.left_bytes = self.length as usize;
            }
        }
        if is_last && self.prefix_bytes + self.left_bytes > 0 { Err(WafResult::Unreadable) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_messages_pass_however_they_are_split() {
        let waf = Waf { body_bytes_max: Some(300), ..Waf::DEFAULT };
        for (body, expected) in [
            (&b"\0\0\0\0\x02{}\x01\0\0\0\0\0\0\0\0\x01a"[..], Ok(())),
            (b"{\"a\":1}", Err(WafResult::Unreadable)),
            (b"\0\0\0\0\0&a=1", Err(WafResult::Unreadable)),
            (b"\0\0\0\0\x09&a=1", Err(WafResult::Unreadable)),
            (b"\0\0\0", Err(WafResult::Unreadable)),
            (b"\0\0\0\x02\0", Err(WafResult::TooLarge)),
        ] {
            for at in 0..=body.len() {
                let mut frames = GrpcFrames::new(&waf);
                let result = frames.check(&body[..at], false).and_then(|()| frames.check(&body[at..], true));
                assert_eq!(result, expected, "{body:?} {at}");
            }
        }
    }
}
