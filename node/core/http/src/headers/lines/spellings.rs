//! Remembers how a sender has spelled the names of headers, for recipients that depend on upper and lower case.

use std::collections::BTreeMap;

use super::Headers;

impl Headers {
    /// Remembers the spelling of the names in the HTTP/1.1 head that these headers were read from.
    #[inline]
    pub fn keep_spellings(&mut self, head: &[u8]) {
        let names = head.split(|byte| *byte == b'\n').skip(1).map(|line| &line[..name_bytes(line)]);
        for name in names.filter(|name| name.iter().any(u8::is_ascii_uppercase)) {
            self.storage.spellings.extend_from_slice(name);
            self.storage.spellings.push(b'\n');
        }
    }

    /// Returns whether any spellings are remembered.
    #[inline]
    pub fn has_spellings(&self) -> bool {
        !self.storage.spellings.is_empty()
    }

    /// Gives the names in an HTTP/1.1 head their remembered spellings. Only the case of letters changes.
    pub fn restore_spellings(&self, head: &mut [u8]) {
        // Of several spellings, the first is used.
        let spellings = self.spellings().rsplit(|byte| *byte == b'\n');
        let by_name: BTreeMap<_, _> = spellings.map(|name| (name.to_ascii_lowercase(), name)).collect();
        for line in head.split_mut(|byte| *byte == b'\n').skip(1) {
            let (name, _) = line.split_at_mut(name_bytes(line));
            if let Some(spelling) = by_name.get(&*name) {
                name.copy_from_slice(spelling);
            }
        }
    }

    /// Forgets all spellings.
    #[inline]
    pub fn forget_spellings(&mut self) {
        self.set_spellings(&[]);
    }

    /// Returns the remembered names, each followed by a line feed.
    #[inline]
    pub fn spellings(&self) -> &[u8] {
        &self.storage.spellings
    }

    /// Replaces the remembered names. Any bytes are safe.
    #[inline]
    pub fn set_spellings(&mut self, spellings: &[u8]) {
        spellings.clone_into(&mut self.storage.spellings);
    }
}

/// Returns the length of the name that a line begins with; 0 if it continues the line before.
fn name_bytes(line: &[u8]) -> usize {
    line.iter().position(|byte| matches!(byte, b':' | b' ' | b'\t')).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(headers: &Headers, head: &str) -> String {
        let mut head = head.as_bytes().to_vec();
        headers.restore_spellings(&mut head);
        String::from_utf8(head).unwrap()
    }

    #[test]
    fn only_names_of_the_sender_change() {
        let mut headers = Headers::new();
        headers.keep_spellings(b"GET / HTTP/1.1\r\nSOAPAction: A\r\nX-a: 1\r\n X-B: 2\r\nx-A: 3\r\n\r\n");
        let written = "get / HTTP/1.1\r\nx-a: soapaction: 1\r\nx-b: 2\r\nsoapaction: a\r\n\r\n";
        let expected = "get / HTTP/1.1\r\nX-a: soapaction: 1\r\nx-b: 2\r\nSOAPAction: a\r\n\r\n";
        assert_eq!(restored(&headers.copy_with_room(), written), expected);
    }

    #[test]
    fn next_message_has_no_spellings() {
        Headers::new().keep_spellings(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        assert!(!Headers::with_capacity(1, 1).has_spellings());
    }
}
