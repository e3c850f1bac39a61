//! What an operator signs to give a recovery an identity, and a place in the order of recoveries.

use serde_json::{Value, json};

/// The operator's order to continue a history on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryOrder {
    /// The history that continues.
    pub history: u64,
    /// A random number.
    pub id: u64,
    /// When it was given, in milliseconds since 1970. Of two recoveries, the later one counts.
    pub time_ms: u64,
    /// The histories that were founded separately, and whose nodes are to follow this one.
    pub replaces: Vec<u64>,
}

impl RecoveryOrder {
    /// The maximum number of histories that one recovery replaces.
    pub const REPLACES_MAX: usize = 64;

    /// Returns the text that is signed. Random numbers are hexadecimal, as in the admin API.
    pub fn text(&self) -> String {
        let hex = |number: &u64| format!("{number:016x}");
        let replaces: Vec<_> = self.replaces.iter().map(hex).collect();
        json!({"history": hex(&self.history), "id": hex(&self.id), "time_ms": self.time_ms, "replaces": replaces})
            .to_string()
    }

    /// Parses a signed text.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let order: Value = serde_json::from_slice(text).ok().filter(|_| text.len() <= TEXT_BYTES_MAX)?;
        let hex = |value: &Value| u64::from_str_radix(value.as_str()?, 16).ok();
        Some(Self {
            history: hex(order.get("history")?)?,
            id: hex(order.get("id")?)?,
            time_ms: order.get("time_ms")?.as_u64()?,
            replaces: order.get("replaces")?.as_array()?.iter().map(hex).collect::<Option<_>>()?,
        })
    }
}

const TEXT_BYTES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_read_as_documented_and_as_written() {
        let text = br#"{"history": "ff", "id": "0a", "time_ms": 5, "replaces": ["10"], "later": true}"#;
        let order = RecoveryOrder { history: 255, id: 10, time_ms: 5, replaces: vec![16] };
        assert_eq!(RecoveryOrder::parse(text).as_ref(), Some(&order));
        let largest = RecoveryOrder { replaces: vec![u64::MAX; RecoveryOrder::REPLACES_MAX], ..order };
        assert_eq!(RecoveryOrder::parse(largest.text().as_bytes()), Some(largest));
    }

    #[test]
    fn incomplete_order_is_refused() {
        for text in ["", "[]", r#"{"history": "ff", "id": "0a", "replaces": []}"#] {
            assert_eq!(RecoveryOrder::parse(text.as_bytes()), None, "{text}");
        }
    }
}
